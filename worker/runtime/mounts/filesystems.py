"""Mounts the file systems of volumes: `--opt type=nfs --opt o=addr=… --opt device=…`.

Mounted on the volume's directory when a container first needs it, and left there until the last one is gone.
"""

import socket
import threading
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

from cluster.errors import ShoalError
from cluster.values.addresses import is_ip
from worker import syscalls
from worker.runtime.mounts.mountinfo import is_mount_point

_FLAGS = {
    "ro": 0x1, "nosuid": 0x2, "nodev": 0x4, "noexec": 0x8, "sync": 0x10, "remount": 0x20, "mand": 0x40,
    "dirsync": 0x80, "noatime": 0x400, "nodiratime": 0x800, "bind": 0x1000, "rbind": 0x5000,
    "relatime": 1 << 21, "strictatime": 1 << 24,
}  # fmt: skip
_UNSET = {
    "rw": 0x1, "suid": 0x2, "dev": 0x4, "exec": 0x8, "async": 0x10, "nomand": 0x40, "atime": 0x400,
    "diratime": 0x800, "norelatime": 1 << 21, "nostrictatime": 1 << 24, "defaults": 0,
}  # fmt: skip
_PROPAGATION = {
    "private": 1 << 18, "rprivate": 1 << 18 | 0x4000, "slave": 1 << 19, "rslave": 1 << 19 | 0x4000,
    "shared": 1 << 20, "rshared": 1 << 20 | 0x4000,
}  # fmt: skip
_SECRET = ("password=", "pass=")
_REMOTE = ("nfs", "cifs", "smb3")
_ADDRESS_OPTIONS = {"addr", "ip"}
_locks: dict[Path, threading.Lock] = defaultdict(threading.Lock)
"""Two containers that start at once must not mount the same volume twice."""
_mounted: dict[Path, Mapping[str, str]] = {}
"""While a volume changes its device, containers of both versions may start."""


class VolumeUnavailable(ShoalError):
    """The file system behind a volume can't be mounted."""


def mount_volume(name: str, path: Path, options: Mapping[str, str]) -> None:
    """Mount what the options name, unless it is mounted already. May block, for as long as a server does.

    Raises VolumeUnavailable.
    """
    kind, device = options.get("type", ""), options.get("device", "")
    with _locks[path]:
        if is_mount_point(path) and _mounted.get(path, options) == options:
            return
        flags, data, propagation = parse_options(options.get("o", ""))
        try:
            unmount_volume(path)
            _mounted[path] = options
            syscalls.mount(device, str(path), kind, flags, _resolved(kind, device, data))
            if flags & syscalls.MS_BIND and flags & ~(syscalls.MS_BIND | syscalls.MS_REC):
                # Flags of a bind mount are looked at only when it is mounted again.
                syscalls.mount("", str(path), "", flags | _FLAGS["remount"])
            if propagation:
                syscalls.mount("", str(path), "", propagation)
        except OSError as error:
            advice = ""
            if flags & syscalls.MS_BIND and isinstance(error, FileNotFoundError):
                advice = f". Create or mount the folder {device} on node {socket.gethostname()}"
            raise VolumeUnavailable(
                f"error while mounting volume '{name}': failed to mount local volume: mount "
                f"{device}:{path}, data: {_redacted(data)}: {error.strerror}{advice}"
            ) from error


def unmount_volume(path: Path) -> None:
    """Unmount a volume's file system, if any. Raises OSError, and leaves what is still mounted alone."""
    while is_mount_point(path) and syscalls.unmount(str(path)):
        pass
    _mounted.pop(path, None)


def parse_options(text: str) -> tuple[int, str, int]:
    """Split mount(8) options into flags, data for the file system, and propagation flags."""
    flags = propagation = 0
    data = []
    for word in filter(None, text.split(",")):
        if word in _FLAGS:
            flags |= _FLAGS[word]
        elif word in _UNSET:
            flags &= ~_UNSET[word]
        elif word in _PROPAGATION:
            propagation |= _PROPAGATION[word]
        else:
            data.append(word)
    return flags, ",".join(data), propagation


def _resolved(kind: str, device: str, data: str) -> str:
    """For NFS and CIFS: the kernel wants the server's address as an option, and knows no names. So one that
    is given there is looked up, else that of the server in `nas.example:/export` or `//nas.example/share`.

    Raises OSError for a name that nobody knows.
    """
    if not kind.startswith(_REMOTE):
        return data
    parts = data.split(",") if data else []
    given = {word.partition("=")[0] for word in parts}
    server = _server(device)
    if server and given.isdisjoint(_ADDRESS_OPTIONS):
        parts.append(f"addr={_address(server)}")
    return ",".join(
        f"addr={_address(word.removeprefix('addr='))}" if word.startswith("addr=") else word for word in parts
    )


def _server(device: str) -> str:
    """The server that a device names; "" if it names none."""
    if device.startswith(("//", "\\\\")):
        return device[2:].replace("\\", "/").partition("/")[0]
    host, colon, _ = device.partition(":/")
    return host.strip("[]") if colon else ""


def _address(host: str) -> str:
    """A host's address, rather of IPv4, as dockerd takes it. Raises OSError."""
    if is_ip(host):
        return host
    answers = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return str(min(answers, key=lambda each: each[0] != socket.AF_INET)[4][0])


def _redacted(data: str) -> str:
    options = [
        word.partition("=")[0] + "=****" if word.startswith(_SECRET) else word for word in data.split(",")
    ]
    return ",".join(options)
