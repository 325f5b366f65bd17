"""A thread reads a large request body, straight from the socket where it can.

docker sends an archive in chunks of 32 KiB (RFC 9112, 7.1). aiohttp copies each one several times, and takes
a turn of the event loop for it. So from the end of one chunk on, the thread reads whole chunks itself. At the
first bytes that are not a plain chunk, such as the last one, it gives the socket back. aiohttp sees a body
with fewer chunks, and remains the only judge of a body's end and of its faults.
"""

import asyncio
import os
import re
import select
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from typing import IO, TypeVar

from aiohttp import hdrs, web

from cluster.cancellation import whole

_T = TypeVar("_T")
_BUFFER = 256 << 10
_SIZE_LINE = re.compile(rb"\r\n([1-9a-fA-F][0-9a-fA-F]{0,7})\r\n")
"""The end of a chunk, and the size of the next one."""
_SIZE_LINE_BEGUN = re.compile(rb"(\r(\n([1-9a-fA-F][0-9a-fA-F]{0,7}\r?)?)?)?")
_MAX_PIECES = 1024
"""IOV_MAX: what one writev(2) takes."""


async def read_in_thread(request: web.BaseRequest, work: Callable[["Upload"], _T]) -> _T:
    """Run `work` in a thread of its own, and return its result. If the caller is cancelled, the upload fails,
    and the thread is waited for."""
    with ExitStack() as stack:
        source = _Source(request, stack)
        thread = stack.enter_context(ThreadPoolExecutor(1, "upload"))
        working = asyncio.get_running_loop().run_in_executor(thread, work, Upload(source.pieces))
        try:
            return await asyncio.shield(working)
        finally:
            await whole(source.end(working))


async def write_body(request: web.BaseRequest, file: IO[bytes], limit: int) -> int:
    """Write up to `limit` bytes of a request's body to a file, and return their number."""

    def work(upload: Upload) -> int:
        size = 0
        while written := upload.pour(file.fileno(), limit - size):
            size += written
        return size

    return await read_in_thread(request, work)


class Upload:
    """A request's body. Its methods block, and raise what `request.content` does."""

    def __init__(self, more: Callable[[], list[memoryview]]) -> None:
        self._more = more
        self._pieces: deque[memoryview] = deque()

    def read(self, size: int) -> bytes:
        """Return up to `size` bytes; none at the end."""
        return b"".join(self._take(size))

    def peek(self, size: int) -> bytes:
        """Return the next `size` bytes, or all that are left, and keep them to be read."""
        data = b""
        while len(data) < size and (more := self.read(size - len(data))):
            data += more
        if data:
            self._pieces.appendleft(memoryview(data))
        return data

    def pour(self, file: int, size: int) -> int:
        """Write up to `size` bytes to a file, and return their number; 0 at the end."""
        pieces = self._take(size)
        length, written = sum(map(len, pieces)), os.writev(file, pieces)
        rest = memoryview(b"".join(pieces))[written:] if written < length else b""
        while rest:
            rest = rest[os.write(file, rest) :]
        return length

    def _take(self, size: int) -> list[memoryview]:
        """The pieces are good until the next call."""
        if not self._pieces and size:
            self._pieces.extend(self._more())
        taken: list[memoryview] = []
        while size and self._pieces and len(taken) < _MAX_PIECES:
            piece = self._pieces.popleft()
            if len(piece) > size:
                self._pieces.appendleft(piece[size:])
                piece = piece[:size]
            taken.append(piece)
            size -= len(piece)
        return taken


class Chunks:
    """Finds the content of plain chunks. It begins where a chunk's content has ended."""

    def __init__(self) -> None:
        self.left = 0
        """Bytes that the current chunk still has."""

    def split(self, data: memoryview) -> tuple[list[memoryview], bytes]:
        """Return the content in `data`, and the rest, which begins where a chunk's content has ended."""
        pieces, at = [], 0
        while at < len(data):
            if self.left:
                pieces.append(piece := data[at : at + self.left])
                self.left -= len(piece)
                at += len(piece)
            elif line := _SIZE_LINE.match(data, at):
                self.left, at = int(line[1], 16), line.end()
            else:
                break
        return pieces, bytes(data[at:])


class _Source:
    """Gives the thread the body, from aiohttp or from the socket, which has one reader at a time."""

    def __init__(self, request: web.BaseRequest, stack: ExitStack) -> None:
        self._content, self._http, self._loop = request.content, request.protocol, asyncio.get_running_loop()
        self._chunks: Chunks | None = None
        """Set while the thread has the socket."""
        self._rest = b""
        """What the thread has received and not parsed."""
        self._buffer = memoryview(bytearray(_BUFFER))
        self._reading: asyncio.Task[object] | None = None
        self._ended = False
        self._end = os.eventfd(0)
        stack.callback(os.close, self._end)
        self._socket = -1
        self._poll = select.poll()
        if (descriptor := _plain_socket(request)) is not None:
            self._socket = os.dup(descriptor)  # the transport may close its own at any time
            stack.callback(os.close, self._socket)
            self._poll.register(self._socket, select.POLLIN)
            self._poll.register(self._end, select.POLLIN)

    async def end(self, working: "asyncio.Future[_T]") -> None:
        """Make the thread's reads fail, wait for it, and leave what is unread to aiohttp."""
        self._ended = True
        os.eventfd_write(self._end, 1)
        if self._reading is not None:
            self._reading.cancel()
        await asyncio.gather(working, return_exceptions=True)
        self._give_back()

    # --- in the thread ----------------------------------------------------------------------------------

    def pieces(self) -> list[memoryview]:
        """Return the next part of the body, which is good until the next call; nothing at the end."""
        while True:
            if self._chunks is not None and (pieces := self._from_socket(self._chunks)):
                return pieces
            if data := asyncio.run_coroutine_threadsafe(self._from_aiohttp(), self._loop).result():
                return [memoryview(data)]
            if self._chunks is None:
                return []

    def _from_socket(self, chunks: Chunks) -> list[memoryview]:
        """Return nothing if it is aiohttp's turn."""
        pieces, self._rest = chunks.split(memoryview(self._rest))
        while not pieces and _SIZE_LINE_BEGUN.fullmatch(self._rest):
            kept = len(self._rest)
            self._buffer[:kept] = self._rest
            if not (count := self._receive(self._buffer[kept:])):
                break
            pieces, self._rest = chunks.split(self._buffer[: kept + count])
        return pieces

    def _receive(self, buffer: memoryview) -> int:
        """Return the number of bytes received; 0 at the end of the connection or the request."""
        while not self._ended:
            try:
                return os.readv(self._socket, [buffer])
            except BlockingIOError:
                self._poll.poll()
            except OSError:
                break  # aiohttp will meet the connection's end
        return 0

    # --- in the event loop, while the thread waits ------------------------------------------------------

    async def _from_aiohttp(self) -> bytes:
        if self._ended:
            raise ConnectionResetError("the request has ended")
        self._reading = asyncio.current_task()
        if self._give_back():
            await self._content.readexactly(1)
        data = self._parsed()
        if self._socket >= 0 and not self._content.is_eof():
            data += self._take_over()
        return data if data or self._chunks is not None else await self._content.readany()

    def _parsed(self) -> bytes:
        return b"".join(iter(self._content.read_nowait, b""))

    def _take_over(self) -> bytes:
        """Pass what has arrived to aiohttp, up to what looks like a chunk's end. If it is one, the thread has
        the socket from there on. Return the content before that."""
        received = b""
        with suppress(OSError):  # nothing yet, or the connection's end
            received = os.read(self._socket, _BUFFER // 2)
        if (line := _SIZE_LINE.search(received)) is None or (transport := self._http.transport) is None:
            self._http.data_received(received)
            return self._parsed()
        last = line.start() + 1
        self._http.data_received(received[:last])
        data, before = self._parsed(), self._last_chunk_end()
        self._http.data_received(received[last : last + 1])
        if self._last_chunk_end() == before:
            self._http.data_received(received[last + 1 :])
        else:
            data += self._parsed()
            transport.pause_reading()
            self._chunks, self._rest = Chunks(), received[line.start() :]
        return data

    def _last_chunk_end(self) -> int:
        ends = self._content._http_chunk_splits
        return ends[-1] if ends else 0

    def _give_back(self) -> bool:
        """If the thread has the socket, bring aiohttp to the same place in a chunk, and return True. That
        takes one byte of content, which is not the body's."""
        if self._chunks is None:
            return False
        left, self._chunks = self._chunks.left, None
        if self._http.transport is not None:
            self._http.transport.resume_reading()
            self._http.data_received(b"%x\r\n-%b" % (left + 1, self._rest))
        return True


def _plain_socket(request: web.BaseRequest) -> int | None:
    """Return the connection's descriptor, if the body's chunks can be read from it as they are."""
    transport, headers = request.transport, request.headers
    if transport is None or transport.is_closing() or transport.get_extra_info("ssl_object") is not None:
        return None
    if headers.get(hdrs.TRANSFER_ENCODING) != "chunked" or hdrs.CONTENT_ENCODING in headers:
        return None
    sock = transport.get_extra_info("socket")
    return None if sock is None else int(sock.fileno())
