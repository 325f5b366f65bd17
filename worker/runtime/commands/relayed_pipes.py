"""A container's command gets pipes, and the event loop a socket for each; a thread copies between them.

Linux holds a pipe's lock while a splice(2) waits at its other side, as uutils' `cat` does on a socket.
Whoever then reads, writes or closes that pipe waits too, even without blocking mode. So the loop never
touches a pipe that a container has. The command can't have the socket itself: it could not open
/dev/stdout.
"""

import _thread
import os
import select
import socket
from contextlib import suppress

_PIECE = 64 << 10
_FOR_ALL = 0o777
"""Whatever user the command has may open /dev/stdout."""


def from_command() -> tuple[int, int]:
    """Return a descriptor to read without blocking, and the pipe's end that the command writes to."""
    pipe, theirs = os.pipe()
    return _relayed(pipe, theirs, outward=True), theirs


def to_command() -> tuple[int, int]:
    """Return a descriptor to write without blocking, and the pipe's end that the command reads."""
    theirs, pipe = os.pipe()
    return _relayed(pipe, theirs, outward=False), theirs


def _relayed(pipe: int, theirs: int, *, outward: bool) -> int:
    opened = [pipe, theirs]
    try:
        os.fchmod(theirs, _FOR_ALL)
        ours, far = (end.detach() for end in socket.socketpair())
        opened += (ours, far)
        os.set_blocking(ours, False)
        ends = (pipe, far) if outward else (far, pipe)
        _thread.start_new_thread(_copy, ends)  # a Thread's start would keep the loop waiting until it runs
    except BaseException:
        for descriptor in opened:
            os.close(descriptor)
        raise
    return ours


def _copy(source: int, target: int) -> None:
    """Copy until the source ends or nobody reads the target; then close both."""
    watch = select.poll()
    watch.register(source, select.POLLIN)
    watch.register(target, 0)  # errors and hang-ups are always told
    try:
        with suppress(OSError):
            while target not in dict(watch.poll()) and (data := os.read(source, _PIECE)):
                while data:
                    data = data[os.write(target, data) :]
    finally:
        os.close(source)
        os.close(target)
