"""A tunnel carries these frames between a client and a task's node; managers pass them on unread.

A frame has a kind, a channel and a payload. A command or a copy uses channel 0, and each forwarded connection
has a channel of its own. Data needs credit: a side may have sent `WINDOW` bytes on a channel that the other
has not yet consumed. So both sides can always read on, and a signal or a hang-up never waits behind data.
"""

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from cluster.errors import InvalidArgument

MAX_PAYLOAD = 128 << 10
WINDOW = 1 << 20
MAX_CHANNELS = 128
"""A tunnel carries so many connections at once; a client with more opens another tunnel."""
_HEADER = struct.Struct(">BII")


class Kind(IntEnum):
    """These are the kinds of frames. A side passes over those that it does not know."""

    DATA = 1
    STDERR = 2
    END = 3
    """The sender has no more data, and reads on."""
    CREDIT = 4
    """The sender has consumed so many bytes."""
    OPEN = 5
    """The client begins a channel, 0 first. The node answers the same when it is connected or attached."""
    CLOSE = 6
    """The channel is given up; the payload says why."""
    RESIZE = 7
    """The payload has the terminal's height and width, two bytes each."""
    SIGNAL = 8
    """The payload is a signal's name, as `SIGINT`: numbers differ between systems."""
    EXIT = 9
    """The work is complete; the payload is the exit code."""
    RETIRED = 10
    """The task is about to stop: new connections belong to another one."""
    FOUND = 11
    """The payload says what a copy's path is: `d` (directory), `f` (other) or `-` (missing), and its name."""
    DELIVERED = 12
    """The node has handed all input, and its end, to a one-off."""


class Frame(NamedTuple):
    """A frame is one message of a tunnel. Numbers in a payload are four bytes, the highest first."""

    kind: int
    channel: int = 0
    payload: bytes = b""

    def encoded(self) -> bytes:
        """Return the frame's bytes."""
        return _HEADER.pack(self.kind, self.channel, len(self.payload)) + self.payload


class FrameParser:
    """This parser splits a byte stream into frames."""

    def __init__(self) -> None:
        self._data = bytearray()

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Yield the frames that these bytes complete. Raises InvalidArgument for one that is too long."""
        self._data += data
        while len(self._data) >= _HEADER.size:
            kind, channel, size = _HEADER.unpack_from(self._data)
            if size > MAX_PAYLOAD:
                raise InvalidArgument(f"a frame of {size} bytes is longer than the limit of {MAX_PAYLOAD}")
            end = _HEADER.size + size
            if len(self._data) < end:
                return
            payload = bytes(self._data[_HEADER.size : end])
            del self._data[:end]
            yield Frame(kind, channel, payload)
