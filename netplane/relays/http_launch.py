"""Starts HAProxy without privileges. The daemon passes it the open ports, and files in memory:
its configuration and the keys are never on disk."""

import contextlib
import logging
import os
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from cluster.children import ending_of, python
from cluster.errors import Unavailable
from cluster.system.programs import require
from netplane.errors import NetworkError

log = logging.getLogger("shoal.netplane")

PROGRAM = "haproxy"
MISSING = f"there is no program {PROGRAM}: install the package of that name"
USER = 65522
"""HAProxy runs as this user and group, from a range that no distribution assigns (65520-65533)."""
_FOLDERS = "/usr/local/sbin:/usr/sbin:/sbin"
_FILES = 24_000  # two for each connection, and some
# By default glibc returns freed buffers to the kernel at once, and the next request faults them in again.
_ALLOCATOR = {"MALLOC_TRIM_THRESHOLD_": str(8 << 20)}


def program() -> str | None:
    """Return HAProxy's path, or None if it is not installed."""
    return shutil.which(PROGRAM, path=f"{os.environ.get('PATH', os.defpath)}:{_FOLDERS}")


def usable(path: str | None) -> str:
    """Return the path that `program` found. Raises NetworkError if there is none, or HAProxy is too old."""
    if path is None:
        raise NetworkError(MISSING)
    try:
        require(PROGRAM, path)
    except Unavailable as error:
        raise NetworkError(str(error)) from error
    return path


def marked(mark: str) -> Iterator[int]:
    """Yield the processes with this word in their command line."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if mark.encode() in process.joinpath("cmdline").read_bytes().split(b"\0"):
                yield int(process.name)


def start(path: str, mark: str, handed: Mapping[str, int], files: Iterable[str]) -> int:
    """Start HAProxy with these descriptors, by the names that its configuration has for them."""
    environment = {name: str(number) for name, number in handed.items()}
    environment |= {name: path_of(handed[name]) for name in files}
    command = python("netplane.relays.unprivileged", str(USER), str(_FILES), path)
    child = subprocess.Popen(
        [*command, "-db", "-L", mark, "-f", environment["CONFIGURATION"]],
        env=environment | _ALLOCATOR,
        pass_fds=tuple(handed.values()),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=handed["SAID"],
        start_new_session=True,
    )
    threading.Thread(target=_reap, args=(child,), name="reaper", daemon=True).start()
    return child.pid


def _reap(child: subprocess.Popen[bytes]) -> None:
    if status := child.wait():
        log.warning("HAProxy has ended with %s", ending_of(status), extra={"pid": child.pid})


def complaint(said: int) -> str:
    """Return why HAProxy ended, from the file that has its standard error."""
    lines = os.pread(said, 1 << 22, 0).decode(errors="replace").splitlines()
    return next((line.partition(" : ")[2] for line in lines if "[ALERT]" in line), "")


def bound(family: socket.AddressFamily, port: int) -> socket.socket:
    """Return a socket that is bound to the port on all addresses. Raises OSError."""
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(("", port))
    except OSError:
        sock.close()
        raise
    return sock


def control(path: Path) -> socket.socket:
    """Return a socket for root alone, at which the process takes commands."""
    path.unlink(missing_ok=True)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.bind(str(path))
        path.chmod(0o600)
        sock.listen(8)
    except OSError:
        sock.close()
        raise
    return sock


def path_of(descriptor: int) -> str:
    """Return the path by which a process opens a descriptor that it was handed."""
    return f"/proc/self/fd/{descriptor}"


def all_in_memory(texts: Mapping[str, str], stack: contextlib.ExitStack) -> dict[str, int]:
    """Return descriptors of files with these texts, by their names; the stack closes them."""
    descriptors = {}
    for name, text in texts.items():
        descriptors[name] = _in_memory(name, text)
        stack.callback(os.close, descriptors[name])
    return descriptors


def _in_memory(name: str, text: str) -> int:
    descriptor = os.memfd_create(name)
    with open(descriptor, "w", encoding="utf-8", closefd=False) as file:
        file.write(text)
    return descriptor
