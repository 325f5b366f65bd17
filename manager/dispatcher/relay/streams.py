"""Multiplexes agents' frames on one connection between two managers. Each agent's frames stay in
order, and no agent blocks the others.

Frames are sent in batches. In each stream a side may be only a window of frames ahead of the other's reader,
so that an agent that does not read fills only its own share.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Protocol

import msgspec

from cluster.cancellation import cancel_and_wait
from cluster.errors import ShoalError
from cluster.protocol.codec import UNREADABLE
from cluster.seams import MILLISECOND, Clock

WINDOW = 16
"""At most this many frames of a stream may be in flight."""
PAUSE = 5 * MILLISECOND
"""The writer pauses this long after a batch, while the next gathers. The first batch is sent at once."""
LATER = 200 * MILLISECOND
"""Heartbeats, which are most of an idle cluster's traffic, wait at most this long for a batch."""
BATCH = 1 << 20
"""A batch is full at this many bytes of frames."""


class StreamClosed(ShoalError):
    """The stream is closed: nothing can be sent or received any more."""


class Wire(Protocol):
    """A wire is a connection between two managers."""

    async def send(self, data: bytes) -> None:
        """Send one message; waits while the other side is slow. Raises StreamClosed."""

    async def receive(self) -> bytes:
        """Return the next message. Raises StreamClosed."""

    async def close(self) -> None:
        """Close the connection; safe to repeat."""


class Opening(msgspec.Struct, frozen=True):
    """This identifies a new stream's agent by its certificate (DER) and its source address."""

    certificate: bytes
    address: str = ""


class _Piece(msgspec.Struct, frozen=True, omit_defaults=True):
    stream: int
    frame: bytes = b""
    read: int = 0
    """So many of the other side's frames were taken."""
    opening: Opening | None = None
    ends: bool = False


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[_Piece]).decode


class Stream:
    """A stream carries one agent's frames in both directions."""

    def __init__(self, put: Callable[..., None], number: int) -> None:
        self._put = put
        self._number = number
        self._frames: deque[bytes] = deque()
        self._news = asyncio.Event()
        self._writable = asyncio.Event()
        self._under_way = 0
        self._taken = 0
        self._ended = False
        self.lost = False
        """This is True if the stream ended because the connection between the managers did."""

    async def send(self, frame: bytes, *, hurry: bool = True) -> None:
        """Send one frame; waits while the other side does not take them. Raises StreamClosed."""
        while self._under_way >= WINDOW and not self._ended:
            self._writable.clear()
            await self._writable.wait()
        if self._ended:
            raise StreamClosed("the session was closed at the other manager")
        self._under_way += 1
        self._put(_Piece(self._number, frame), hurry=hurry)

    async def receive(self) -> bytes:
        """Return the next frame. Raises StreamClosed after the last one."""
        while not self._frames:
            if self._ended:
                raise StreamClosed("the session was closed at the other manager")
            self._news.clear()
            await self._news.wait()
        self._taken += 1
        if self._taken >= WINDOW // 2 and not self._ended:
            self._put(_Piece(self._number, read=self._taken))
            self._taken = 0
        return self._frames.popleft()

    def take(self, piece: _Piece) -> None:
        """Handle a frame or a window update from the other side."""
        if piece.frame:
            self._frames.append(piece.frame)
            self._news.set()
        if piece.read:
            self._under_way -= piece.read
            self._writable.set()

    def end(self, *, lost: bool = False) -> None:
        """End the stream, and wake its reader and writer."""
        self.lost = self.lost or (lost and not self._ended)
        self._ended = True
        self._news.set()
        self._writable.set()


class Streams:
    """This class multiplexes one connection's streams. Frames flow only while `run` is running.

    accept: is called for each stream that the other side opens; None if that opens none.
    """

    def __init__(
        self, wire: Wire, clock: Clock, accept: Callable[[Opening, Stream], None] | None = None
    ) -> None:
        self._wire = wire
        self._clock = clock
        self._accept = accept
        self._streams: dict[int, Stream] = {}
        self._last = 0
        self._outgoing: deque[_Piece] = deque()
        self._news = asyncio.Event()
        self._over = asyncio.Event()

    def __len__(self) -> int:
        return len(self._streams)

    def open(self, opening: Opening) -> Stream:
        """Begin a stream. Raises StreamClosed."""
        if self._over.is_set():
            raise StreamClosed("the connection to the leader is lost")
        self._last += 1
        stream = self._streams[self._last] = Stream(self._put, self._last)
        self._put(_Piece(self._last, opening=opening))
        return stream

    def close(self, stream: Stream) -> None:
        """End a stream after what was sent; safe to repeat."""
        if self._streams.pop(stream._number, None) is not None:
            self._put(_Piece(stream._number, ends=True))
        stream.end()

    async def run(self) -> None:
        """Send and receive until the connection ends, or this is cancelled; then all streams are lost."""
        tasks = [
            asyncio.create_task(work) for work in (self._write(), self._hurry(), self._read(), self._lost())
        ]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self.lose()
            results = await cancel_and_wait(*tasks)
            await self._wire.close()
        for result in results:
            if isinstance(result, Exception) and not isinstance(result, StreamClosed):
                raise result

    def lose(self) -> None:
        """End all streams as lost. The other side notices by itself, and ends no stream before that."""
        self._over.set()
        streams, self._streams = self._streams, {}
        for stream in streams.values():
            stream.end(lost=True)

    async def _lost(self) -> None:
        await self._over.wait()

    def _put(self, piece: _Piece, *, hurry: bool = True) -> None:
        if not self._over.is_set():
            self._outgoing.append(piece)
            if hurry:
                self._news.set()

    async def _hurry(self) -> None:
        while True:
            await self._clock.sleep(LATER)
            if self._outgoing:
                self._news.set()

    async def _write(self) -> None:
        while True:
            await self._news.wait()
            size, batch = 0, []
            while self._outgoing and size < BATCH:
                batch.append(self._outgoing.popleft())
                size += len(batch[-1].frame)
            if self._outgoing:
                await self._wire.send(_encode(batch))
                continue
            self._news.clear()
            await self._wire.send(_encode(batch))
            await self._clock.sleep(PAUSE)

    async def _read(self) -> None:
        while True:
            try:
                pieces = _decode(await self._wire.receive())
            except UNREADABLE as error:
                raise StreamClosed(f"the other manager sent an unreadable message: {error}") from error
            for piece in pieces:
                self._take(piece)

    def _take(self, piece: _Piece) -> None:
        if piece.opening is not None and self._accept is not None:
            stream = self._streams[piece.stream] = Stream(self._put, piece.stream)
            self._accept(piece.opening, stream)
        existing = self._streams.get(piece.stream)
        if existing is None:  # closed here already
            return
        existing.take(piece)
        if piece.ends:
            del self._streams[piece.stream]
            existing.end()
