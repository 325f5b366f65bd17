"""A thread reads request bodies from the socket, and aiohttp goes on with the connection."""

import asyncio
import hashlib
import random
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from aiohttp import web

from cluster.files import exactly
from worker.http.upload import Chunks, Upload, read_in_thread, write_body

HEAD = b"PUT /%b HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
LAST = b"0\r\n\r\n"
TRAPS = (b"\r\n8000\r\n", b"\r\n0\r\n\r\n", b"\n", b"\r")


def chunked(pieces: Iterable[bytes]) -> bytes:
    return b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces)


def some_pieces(rng: random.Random, count: int) -> list[bytes]:
    """Some have what looks like the end of a chunk in them."""
    sizes = (1, 2, 500, 32 << 10, 300 << 10)
    return [
        rng.randbytes(rng.choice(sizes)) + rng.choice((b"", *TRAPS)) * rng.randrange(3) for _ in range(count)
    ]


@dataclass
class Served:
    """A connection, and how each of its requests has ended."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    ends: asyncio.Queue[object] = field(default_factory=asyncio.Queue)
    parsed: int = 0
    """Bytes of the last body that went through aiohttp."""
    halfway: asyncio.Event = field(default_factory=asyncio.Event)
    handler: "asyncio.Task[object] | None" = None


@asynccontextmanager
async def serving(folder: Path) -> AsyncIterator[Served]:
    loop = asyncio.get_running_loop()

    def digest(upload: Upload) -> bytes:
        state = hashlib.sha256(exactly(upload.read, 1 << 20))
        loop.call_soon_threadsafe(served.halfway.set)
        upload.peek(2)
        while piece := upload.read(70_000):
            state.update(piece)
        return state.digest()

    async def handle(request: web.BaseRequest) -> web.Response:
        served.handler = asyncio.current_task()
        try:
            if request.path == "/digest":
                end: object = await read_in_thread(request, digest)
            else:
                with (folder / "body").open("wb") as file:
                    end = await write_body(request, file, int(request.path[1:]))
        except (OSError, web.RequestPayloadError, asyncio.CancelledError) as error:
            end = error
        served.parsed = request.content.total_bytes
        served.ends.put_nowait(end)
        return web.Response(status=204)

    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    served = Served(*await asyncio.open_connection(*runner.addresses[0]))
    try:
        yield served
    finally:
        served.writer.transport.abort()
        await runner.cleanup()


@pytest.mark.parametrize("seed", range(20))
def test_chunks_are_found_however_they_arrive(seed: int) -> None:
    rng = random.Random(seed)
    pieces = some_pieces(rng, 10)
    stream, chunks, content, rest = b"\r\n" + chunked(pieces) + LAST, Chunks(), b"", b""
    while stream:
        size = rng.choice((1, 3, 7, 40_000))
        parts, rest = chunks.split(memoryview(rest + stream[:size]))
        content, stream = content + b"".join(parts), stream[size:]
    assert (content, rest, chunks.left) == (b"".join(pieces), b"\r\n" + LAST, 0)


@pytest.mark.parametrize("seed", range(5))
async def test_bodies_arrive_whole_one_after_the_other(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    first, second, third = (some_pieces(rng, 40) for _ in range(3))
    unusual = b"003\r\none\r\n3;name=value\r\ntwo\r\n"
    async with serving(tmp_path) as served:
        served.writer.write(HEAD % b"digest" + chunked(first) + unusual + chunked(second) + LAST)
        served.writer.write(HEAD % b"999999999" + chunked(third) + b"0\r\nTrailer: x\r\n\r\n")
        served.writer.write(b"PUT /digest HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n\r\n1\r\nx\r\n0")
        assert await served.ends.get() == hashlib.sha256(b"".join([*first, b"onetwo", *second])).digest()
        assert await served.ends.get() == sum(map(len, third))
        assert (tmp_path / "body").read_bytes() == b"".join(third)
        assert await served.ends.get() == hashlib.sha256(b"\r\n1\r\nx\r\n0").digest()


async def test_most_of_a_large_body_passes_aiohttp_by(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        served.writer.write(HEAD % b"999999999" + chunked([bytes(32 << 10)] * 1024) + LAST)
        assert await served.ends.get() == 32 << 20
        assert served.parsed < 16 << 20


async def test_the_unread_rest_of_a_body_is_never_taken_for_a_request(tmp_path: Path) -> None:
    inside = (LAST + HEAD % b"1" + chunked([b"x"]) + LAST) * 500
    async with serving(tmp_path) as served:
        served.writer.write(HEAD % b"3000001" + chunked([inside] * 120) + LAST)
        served.writer.write(HEAD % b"9" + chunked([b"next"]) + LAST)
        assert [await served.ends.get(), await served.ends.get()] == [3000001, 4]


@pytest.mark.parametrize("end", [b"", b"\r\n", b"\r\n80", b"\r\n8000\r\nabc", b"0\r\n\r\n", b"\r\nzz\r\n"])
async def test_a_body_that_is_cut_short_or_damaged_fails(tmp_path: Path, end: bytes) -> None:
    async with serving(tmp_path) as served:
        served.writer.write(HEAD % b"digest" + chunked([bytes(32 << 10)] * 100)[:-2] + end)
        await served.halfway.wait()
        served.writer.write_eof()
        assert isinstance(await served.ends.get(), Exception)


@pytest.mark.parametrize("framing", [b"Transfer-Encoding: chunked", b"Content-Length: 999999999"])
async def test_a_cancelled_request_does_not_wait_for_a_silent_client(tmp_path: Path, framing: bytes) -> None:
    async with serving(tmp_path) as served:
        served.writer.write(b"PUT /digest HTTP/1.1\r\nHost: x\r\n%b\r\n\r\n" % framing)
        served.writer.write(chunked([bytes(32 << 10)] * 33))
        await served.halfway.wait()
        assert served.handler is not None
        served.handler.cancel()
        assert isinstance(await served.ends.get(), asyncio.CancelledError)
