"""These functions look at the programs behind a task's sockets. They block, so they run in a thread, which is
in the task's network namespace."""

import os
import socket
import struct
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple

_DAEMONS_START_WITHIN_SECONDS = 10
_ANSWER_SECONDS = 0.5
_ACCEPTS_CONNECTIONS = b"00010000"
"""A listening socket has these flags in /proc/net/unix."""
_POSTGRES_LOGIN = b"user\0postgres\0application_name\0shoal\0\0"


class _Greeting(NamedTuple):
    question: bytes
    while_starting: bytes


_GREETINGS = {
    # The start-up message of protocol 3.0, as pg_isready sends it, and the error `cannot_connect_now`.
    5432: _Greeting(struct.pack("!IHH", 8 + len(_POSTGRES_LOGIN), 3, 0) + _POSTGRES_LOGIN, b"\0C57P03\0"),
    6379: _Greeting(b"PING\r\n", b"-LOADING"),
}
"""PostgreSQL and Redis accept connections while they read their data, and turn each client away."""


def turns_clients_away(address: str, port: int) -> bool:
    """Connect to a port, and return whether its server says that it is still starting. Other servers than
    those of `_GREETINGS` are sent nothing."""
    with suppress(OSError), socket.create_connection((address, port), _ANSWER_SECONDS) as connection:
        if greeting := _GREETINGS.get(port):
            connection.sendall(greeting.question)
            return greeting.while_starting in connection.recv(1024)
    return False


def listens_below(folders: Collection[str]) -> bool:
    """Return whether a Unix socket listens in one of the container's folders."""
    for line in Path("/proc/thread-self/net/unix").read_bytes().splitlines() if folders else ():
        match line.split(maxsplit=7):
            case [_, _, _, flags, _, _, _, path] if flags == _ACCEPTS_CONNECTIONS:
                if any(map(PurePosixPath(os.fsdecode(path)).is_relative_to, folders)):
                    return True
    return False


class _Process(NamedTuple):
    pid: int
    parent: int
    session: int
    started_seconds: float


def foreign_sockets(main_pid: int, inodes: Collection[int]) -> set[int]:
    """Return those sockets that the container's own program does not hold: an exec's, or the host's."""
    foreign = {f"socket:[{inode}]": inode for inode in inodes}
    for pid in _own_processes(main_pid):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(FileNotFoundError):
                    foreign.pop(str(descriptor.readlink()), None)
                if not foreign:
                    return set()
    return set(foreign.values())


def _own_processes(main_pid: int) -> Iterator[int]:
    """Yield the container's first process and its descendants."""
    yield main_pid  # it usually has the socket, which spares the search
    processes = {each.pid: each for each in _processes()}
    if (main := processes.get(main_pid)) is None:
        return
    children = defaultdict(list)
    for each in processes.values():
        children[each.parent].append(each)
    # The first process also adopts what an exec leaves running. That starts late, in another session.
    late = main.started_seconds + _DAEMONS_START_WITHIN_SECONDS
    left = [
        each for each in children[main_pid] if each.session == main.session or each.started_seconds < late
    ]
    while left:
        process = left.pop()
        yield process.pid
        left += children.pop(process.pid, ())


def _processes() -> Iterator[_Process]:
    ticks = os.sysconf("SC_CLK_TCK")
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):  # it has ended
            fields = (
                (path / "stat").read_bytes().rpartition(b")")[2].split()
            )  # proc_pid_stat(5), from field 3
            yield _Process(int(path.name), int(fields[1]), int(fields[3]), int(fields[19]) / ticks)
