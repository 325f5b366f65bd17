"""Starts conmon and the OCI runtime cheaply, with posix_spawn and waitpid in a few threads.

Every thread of the pool has a working directory of its own (unshare(CLONE_FS)), because conmon drops a file
named `oom` in the directory it was started in, and posix_spawn can't set one.
"""

import contextlib
import ctypes
import fcntl
import os
import shutil
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from cluster.errors import ShoalError, Unavailable
from cluster.libc import libc
from cluster.protocol.codec import UNREADABLE
from cluster.system.programs import RUNTIMES, Ability, require
from worker.runtime.sealed import runnable
from worker.syscalls import CLONE_FS, unshare

_SYNC_FD, _START_FD = 3, 4
_ACTIONS_SIZE = 256  # more than any C library's posix_spawn_file_actions_t
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ENVIRONMENT = {"PATH": PATH}


class RuntimeFailed(ShoalError):
    """conmon or the OCI runtime refused; the message is theirs."""


def find(name: str) -> str | None:
    """Return the absolute path of a program; None if it is missing."""
    return shutil.which(name, path=f"{PATH}:{os.environ.get('PATH', '')}")


def find_program(name: str) -> str:
    """Return the absolute path of a program. Raises Unavailable, with advice, if it is missing or too
    old."""
    path = find(name)
    if path is None:
        package = Path(name).name
        raise Unavailable(f"{name} is not installed on this node: install the package {package}")
    require(Path(name).name, path)
    return path


def lacking(name: str) -> str:
    """Say why a program can't be used, and what to do; "" if it can."""
    try:
        find_program(name)
    except Unavailable as error:
        return str(error)
    return ""


class OCIProgram(msgspec.Struct, frozen=True):
    """An OCI runtime has a path, and arguments that precede each command."""

    path: str
    arguments: tuple[str, ...] = ()

    def require(self, ability: Ability = Ability.WORK) -> None:
        """Raise Unavailable unless the runtime, as it is installed now, has this ability."""
        require(RUNTIMES[0], self.path, ability)  # it is judged as what it says that it is


@dataclass(frozen=True)
class Programs:
    """Programs holds the absolute paths of conmon and the OCI runtime, and its state directory."""

    conmon: str
    runtime: OCIProgram
    state: Path
    own_state: Path | None = None
    """One container has this state directory instead."""

    @property
    def root(self) -> Path:
        """Return the state directory that the OCI runtime is given."""
        return self.own_state or self.state

    def command(self, *arguments: str) -> list[str]:
        """Return a command line of the OCI runtime."""
        return [self.runtime.path, "--root", str(self.root), *self.runtime.arguments, *arguments]

    @property
    def null(self) -> Path:
        """Return a read-only /dev/null for containers with a user namespace: crun before 1.24 gives the
        host's own to their root, who could then lock everybody else out of it."""
        return self.state.with_name("null")


def thread_pool(workers: int) -> ThreadPoolExecutor:
    """Return a thread pool whose threads have their own working directories, for `start_conmon`."""
    return ThreadPoolExecutor(workers, "container", initializer=lambda: unshare(CLONE_FS))


def _high(descriptor: int) -> int:
    """Move a descriptor out of the way of the numbers that the child will use."""
    moved = fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, 10)
    os.close(descriptor)
    return moved


def _spawn(
    path: str,
    arguments: Sequence[str],
    environment: Mapping[str, str],
    file_actions: Sequence[tuple[Any, ...]],
) -> int:
    """Do as os.posix_spawn, which holds the interpreter's lock until the child has its program. On a busy
    machine the child first waits for a processor, and all of the daemon would wait with it."""
    sys.audit("os.posix_spawn", path, arguments, environment)
    variables = [f"{name}={value}" for name, value in environment.items()]
    pid, actions = ctypes.c_int(), ctypes.create_string_buffer(_ACTIONS_SIZE)
    _check(libc.posix_spawn_file_actions_init(actions), path)
    try:
        for kind, *given in file_actions:
            if kind == os.POSIX_SPAWN_OPEN:
                number, name, flags, mode = given
                failure = libc.posix_spawn_file_actions_addopen(actions, number, name.encode(), flags, mode)
            else:
                failure = libc.posix_spawn_file_actions_adddup2(actions, *given)
            _check(failure, path)
        strings = _strings(arguments), _strings(variables)
        _check(libc.posix_spawn(ctypes.byref(pid), os.fsencode(path), actions, None, *strings), path)
    finally:
        libc.posix_spawn_file_actions_destroy(actions)
    return pid.value


def _strings(texts: Sequence[str]) -> "ctypes.Array[ctypes.c_char_p]":
    joined = os.fsencode("\0".join(texts))
    parts = joined.split(b"\0") if texts else []
    if len(parts) != len(texts):
        raise ValueError("embedded null byte")
    return (ctypes.c_char_p * (len(parts) + 1))(*parts)


def _check(failure: int, path: str) -> None:
    if failure:
        raise OSError(failure, os.strerror(failure), path)


def read_all(descriptor: int) -> bytes:
    """Read to the end of a pipe, and close it."""
    with os.fdopen(descriptor, "rb", buffering=0) as pipe:
        return pipe.readall()


def run(arguments: list[str], environment: Mapping[str, str] = ENVIRONMENT) -> tuple[int, str]:
    """Run a program to its end, and return its exit code and its stderr."""
    read_end, write_end = os.pipe()
    try:
        write_end = _high(write_end)
        pid = _spawn(
            runnable(arguments[0]),
            arguments,
            environment,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
                (os.POSIX_SPAWN_DUP2, write_end, 2),
            ],
        )
    except OSError:
        os.close(read_end)
        raise
    finally:
        os.close(write_end)
    errors = read_all(read_end)
    _, status = os.waitpid(pid, 0)
    return os.waitstatus_to_exitcode(status), errors.decode(errors="replace").strip()


def must_run(arguments: list[str]) -> None:
    """Run a program that has to succeed."""
    code, errors = run(arguments)
    if code != 0:
        raise RuntimeFailed(explain(errors) or f"{Path(arguments[0]).name} ended with status {code}")


_REASONS = ("No such file or directory", "Permission denied")


def explain(message: str) -> str:
    """Return the OCI runtime's message without time stamp and program name, errno texts in Go's spelling.

    The docker command makes its exit status of these words.
    """
    lines = [line for line in message.splitlines() if line.strip()]
    text = lines[-1] if lines else ""
    if text.startswith("{"):  # runc's JSON log
        try:
            text = str(msgspec.json.decode(text).get("msg", text))
        except (*UNREADABLE, AttributeError):
            return text
    # crun puts a time stamp before its message.
    head, colon, rest = text.partition(": ")
    if colon and head[:4].isdigit() and head.endswith("Z"):
        text = rest
    for reason in _REASONS:
        text = text.replace(reason, reason.lower())
    return text.strip()


def in_dockers_words(message: str) -> str:
    """Prefix crun's error for a command that can't run with the words that Docker clients look for."""
    if "executable file" in message:
        return f"executable file not found in $PATH: {message}"
    if start_exit_code(message) == 126 and "permission denied" not in message:
        return f"permission denied: {message}"
    return message


def start_exit_code(message: str) -> int:
    """Return Docker's exit code for a failed start: 127 not found, 126 not executable, else 128."""
    message = message.lower()
    if "executable file" in message or "no such file or directory" in message:
        return 127
    if any(phrase in message for phrase in ("permission denied", "is a directory", "open executable")):
        return 126
    return 128


class _Started(msgspec.Struct):
    data: int
    message: str = ""


def start_conmon(
    programs: Programs,
    bundle: Path,
    options: Sequence[str],
    environment: Mapping[str, str] = ENVIRONMENT,
    streams: str = "",
) -> int:
    """Start conmon, which creates the container, and return the pid of its first process, which waits for
    `start`. `streams` are shell redirections for the container's standard streams. Call this in a thread of
    `thread_pool`."""
    runtime = [runnable(programs.runtime.path), *programs.command()[1:]]
    if streams:
        runtime = ["/bin/sh", "-c", f'exec "$0" "$@" {streams}', *runtime]
    os.chdir(bundle)
    sync_read, sync_write = os.pipe()
    start_read, start_write = os.pipe()
    opened = [sync_read, start_write]
    inherited = [_high(sync_write), _high(start_read)]
    try:
        pid = _spawn(
            programs.conmon,
            [
                *("conmon", "--api-version", "1", "-r", runtime[0], "-b", str(bundle)),
                *(f"--runtime-arg={each}" for each in runtime[1:]),
                *options,
            ],
            {**environment, "_OCI_SYNCPIPE": str(_SYNC_FD), "_OCI_STARTPIPE": str(_START_FD)},
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
                (os.POSIX_SPAWN_OPEN, 2, "conmon.err", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600),
                (os.POSIX_SPAWN_DUP2, inherited[0], _SYNC_FD),
                (os.POSIX_SPAWN_DUP2, inherited[1], _START_FD),
            ],
        )
        while inherited:
            os.close(inherited.pop())
        with contextlib.suppress(BrokenPipeError):  # it ended at once, and says why below
            os.write(start_write, b"\0")
        os.close(opened.pop())
        os.waitpid(pid, 0)  # the first conmon only forks the real one
        answer = _read_line(sync_read)
    finally:
        for descriptor in inherited + opened:
            os.close(descriptor)
        os.chdir("/")
    if not answer:
        errors = (bundle / "conmon.err").read_text(errors="replace").strip()
        raise RuntimeFailed(f"conmon ended without starting the container: {errors or 'it gave no reason'}")
    started = msgspec.json.decode(answer, type=_Started)
    if started.data <= 0:
        raise RuntimeFailed(explain(started.message) or "the OCI runtime could not create the container")
    return started.data


def start_created(programs: Programs, id: str, *, hooks: bool) -> None:
    """Let a created container's first process go on. It waits for a byte in a FIFO; without hooks, crun's
    `start` does no more than write that. Other runtimes have nobody who reads there, and are started."""
    fifo = programs.root / id / "exec.fifo"
    try:
        waiting = None if hooks else os.open(fifo, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        waiting = None
    if waiting is None:
        must_run(programs.command("start", id))
        return
    try:
        fifo.unlink()  # by this `crun exec` sees that it runs
        os.write(waiting, b"\0")
    except OSError as error:
        raise RuntimeFailed(
            f"the container's first process could not be started: {error.strerror}"
        ) from error
    finally:
        os.close(waiting)


def _read_line(descriptor: int) -> bytes:
    line = b""
    while not line.endswith(b"\n"):
        part = os.read(descriptor, 65536)
        if not part:
            break
        line += part
    return line
