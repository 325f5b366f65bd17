"""The limits for clients of the API, with the bounds of shoald and of the cluster port."""

import asyncio
import io
import resource
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.api.event_ring import OVERHEAD, EventRing, EventsLost, LoggedEvent
from cluster.errors import Unavailable
from cluster.protocol.log_search import weight
from cluster.protocol.messages import LogChunk, LogEnd, LogRequest
from manager.api.app import MAX_BODY, errors
from manager.dispatcher.queries.logs import LogBroker
from manager.manager import PORT, PORT_SHARE
from manager.serving.guard import MIB, Bounds, Guard
from shoal.client.engine.plain_http import BadAnswer, read_head
from shoal.daemon.api.bodies import json_bodies
from shoal.daemon.daemon import OPEN_FILES_SHARE
from tests.fakes.clock import ManualClock, settle
from tests.unit.api.manager import Api
from tests.unit.containers.tls import tls_context
from tests.unit.limits.loop_time import LoopTime, until
from worker.api.http import Handler, JSONStream
from worker.api.image.progress import tell
from worker.buildkit.progress import Progress

SHOALD = Bounds()
BOTH = pytest.mark.parametrize("bounds", [SHOALD, PORT], ids=["shoald", "port"])
GET = b"GET / HTTP/1.1\r\nHost: x\r\n"


def post(size: int) -> bytes:
    return b"POST /held HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % size


class Client(asyncio.Protocol):
    """A connection that keeps what it is sent."""

    transport: Any

    def __init__(self) -> None:
        self.received, self.closed = b"", False

    def data_received(self, data: bytes) -> None:
        self.received += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed = True

    async def status(self) -> int:
        await until(lambda: self.received)
        return int(self.received.split()[1])


class Server:
    """A guarded server. `/held` answers once `release` is set."""

    def __init__(self, folder: Path, stack: AsyncExitStack) -> None:
        self.path, self.stack = str(folder / "s"), stack
        self.held, self.release = 0, asyncio.Event()

    async def start(self, bounds: Bounds, tls: ssl.SSLContext | None = None, **handlers: Handler) -> None:
        self.guard = Guard(bounds)
        middlewares = [errors, json_bodies(self.guard)]
        app = web.Application(middlewares=middlewares, client_max_size=bounds.body_bytes)
        app.router.add_get("/", self._ok)
        app.router.add_route("*", "/held", self._held)
        app.add_routes(web.get(f"/{name}", handler) for name, handler in handlers.items())
        self.runner = self.guard.runner(app, handler_cancellation=True, shutdown_timeout=0)
        await self.runner.setup()
        self.stack.push_async_callback(self.runner.cleanup)
        self.stack.callback(self.release.set)
        await web.UnixSite(self.runner, self.path, ssl_context=tls).start()

    async def _ok(self, _: web.Request) -> web.Response:
        return web.Response()

    async def _held(self, _: web.Request) -> web.Response:
        self.held += 1
        await self.release.wait()
        return web.Response()

    async def send(self, data: bytes = b"", **options: Any) -> Client:
        transport, client = await asyncio.get_running_loop().create_unix_connection(
            Client, self.path, **options
        )
        self.stack.callback(transport.abort)
        client.transport = transport
        transport.write(data)
        await settle()
        return client


@pytest.fixture
async def server(tmp_path: Path, time: LoopTime) -> AsyncIterator[Server]:
    async with AsyncExitStack() as stack:
        yield Server(tmp_path, stack)


@pytest.mark.parametrize(
    ("bounds", "share", "count"), [(SHOALD, OPEN_FILES_SHARE, 10), (PORT, PORT_SHARE, 20)]
)
async def test_connections_get_their_share_of_the_open_files(
    server: Server, monkeypatch: pytest.MonkeyPatch, bounds: Bounds, share: float, count: int
) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1 << 20, 1 << 20))
    assert bounds.within(share) == bounds
    monkeypatch.setattr(resource, "getrlimit", lambda _: (40, 40))
    await server.start(bounds.within(share))
    assert [await (await server.send(GET + b"\r\n")).status() for _ in range(count)] == [200] * count
    refused = await server.send()
    assert await refused.status() == 503
    await until(lambda: refused.closed)


async def test_connections_without_a_certificate(server: Server, tmp_path: Path) -> None:
    await server.start(replace(PORT, anonymous=3), tls_context(tmp_path))
    context = ssl.create_default_context(cafile=tmp_path / "server.pem")
    context.check_hostname = False
    statuses = [
        await (await server.send(data, ssl=context, server_hostname="x")).status()
        for data in [GET + b"\r\n"] * 3 + [b""]
    ]
    assert statuses == [200, 200, 200, 503]


@BOTH
async def test_the_time_for_headers(server: Server, time: LoopTime, bounds: Bounds) -> None:
    await server.start(bounds)
    client = await server.send(GET)
    await time.ends_after(bounds.head_timeout, lambda: client.closed)
    assert await client.status() == 408


@BOTH
async def test_the_time_for_a_body(server: Server, time: LoopTime, bounds: Bounds) -> None:
    await server.start(bounds)
    client = await server.send(post(2) + b"{")
    await time.ends_after(bounds.body_timeout, lambda: client.received)
    assert await client.status() == 408
    await time.advance(3)  # aiohttp lingers, so that the answer can be read
    assert client.closed


@BOTH
async def test_the_time_of_an_idle_connection(server: Server, time: LoopTime, bounds: Bounds) -> None:
    await server.start(bounds)
    client = await server.send(GET + b"\r\n")
    assert await client.status() == 200
    await time.ends_after(bounds.idle_timeout, lambda: client.closed)


async def test_the_time_of_a_half_closed_connection(server: Server, time: LoopTime) -> None:
    await server.start(SHOALD)
    await web.TCPSite(server.runner, "127.0.0.1", 0).start()
    transport, client = await asyncio.get_running_loop().create_connection(
        Client, *server.runner.addresses[1]
    )
    transport.write(b"GET /held HTTP/1.1\r\nHost: x\r\n\r\n")
    transport.write_eof()
    await time.timer(0.5)
    await time.advance(30)
    assert server.guard.connections
    await time.advance(0.5)
    await until(lambda: client.closed)
    assert not client.received


@pytest.mark.parametrize(("beyond", "status"), [(0, 200), (1, 431)])
async def test_the_size_of_headers(server: Server, beyond: int, status: int) -> None:
    await server.start(SHOALD)
    begin, end = GET + b"A: " + b"a" * (MIB // 2) + b"\r\nB: ", b"\r\n\r\n"
    client = await server.send(begin + b"b" * (MIB + (64 << 10) + beyond - len(begin + end)) + end)
    assert await client.status() == status


@pytest.mark.parametrize(("count", "status"), [(128, 200), (129, 400)])
async def test_the_number_of_headers(server: Server, count: int, status: int) -> None:
    await server.start(SHOALD)
    client = await server.send(GET + b"".join(b"X-%d: x\r\n" % n for n in range(count - 1)) + b"\r\n")
    assert await client.status() == status


async def test_unfinished_headers_together(server: Server) -> None:
    await server.start(SHOALD)
    clients = [await server.send((GET + b"A: ").ljust(MIB, b"a")) for _ in range(32)]
    await until(lambda: server.guard.heads == 32 * MIB)
    assert await (await server.send(b"G")).status() == 503
    assert not any(each.received for each in clients)


@pytest.mark.parametrize(("bounds", "size"), [(SHOALD, 8 * MIB), (PORT, 4 * MIB)])
async def test_the_size_of_a_body(server: Server, bounds: Bounds, size: int) -> None:
    await server.start(bounds)
    server.release.set()
    chunked = b"POST /held HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n"
    for length, status in ((size, 200), (size + 1, 413)):
        for request in (post(length) + bytes(length), chunked % (length, bytes(length))):
            assert await (await server.send(request)).status() == status


@pytest.mark.parametrize(("beyond", "status"), [(0, 201), (1, 413)])
async def test_the_size_of_a_body_at_a_manager(api: Api, beyond: int, status: int) -> None:
    body = b'{"Name": "a", "Data": "YQ=="}'.ljust(MAX_BODY + beyond)
    async with api.client.post("/configs/create", data=io.BytesIO(body)) as answer:
        assert answer.status == status


async def test_large_bodies_together(server: Server, time: LoopTime) -> None:
    await server.start(SHOALD)
    for _ in range(8):
        await server.send(post(8 * MIB) + bytes(8 * MIB))
    await until(lambda: server.held == 8)
    waiting = await server.send(post((64 << 10) + 1) + bytes((64 << 10) + 1))
    await server.send(post(64 << 10) + bytes(64 << 10))
    await until(lambda: server.held == 9)
    await time.ends_after(60, lambda: waiting.received)
    assert await waiting.status() == 503


def test_the_head_that_the_command_reads() -> None:
    def head(count: int, size: int) -> io.BytesIO:
        lines = ((b"%d: " % number).ljust(size - 2, b"x") + b"\r\n" for number in range(count))
        return io.BytesIO(b"HTTP/1.1 200 OK\r\n" + b"".join(lines) + b"\r\n")

    assert len(read_head(head(100, 64 << 10)).headers) == 100
    with pytest.raises(BadAnswer, match="more than 100 headers"):
        read_head(head(101, 10))
    with pytest.raises(BadAnswer, match="longer than 64 KiB"):
        read_head(head(1, (64 << 10) + 1))


@pytest.mark.parametrize(("count", "size"), [(4096, OVERHEAD), (4, MIB)])
async def test_events_for_a_client_that_does_not_read(count: int, size: int) -> None:
    ring, event = EventRing(0, "too slow"), LoggedEvent("", "", "", "", {}, 0, 0, bytes(size - OVERHEAD))
    ring.add(*[event] * count)
    assert len([each async for each in ring.read(0, follow=False)]) == count
    ring.add(event)
    with pytest.raises(EventsLost, match="too slow"):
        await anext(ring.read(0, follow=False))


@pytest.mark.parametrize("count", [8, 9])
async def test_service_logs_for_a_client_that_does_not_read(count: int) -> None:
    broker, session = LogBroker(), Mock(id="s")
    chunks = broker.read(LogRequest(request=0, task_ids=()), {"n": ("one", ["t"])}, lambda _: session)
    first = asyncio.ensure_future(anext(chunks))
    await settle()
    chunk = LogChunk(request=1, task_id="t", stream=1, timestamp=0, data=bytes(MIB - weight(b"")))
    for _ in range(count):
        broker.chunk(session, chunk)
    broker.ended(session, LogEnd(request=1))
    assert [await first] + [await anext(chunks) for _ in range(7)] == [chunk] * 8
    if count == 8:
        assert await anext(chunks, None) is None
    else:
        with pytest.raises(Unavailable, match="the reader is too slow"):
            await anext(chunks)


async def test_progress_for_a_client_that_does_not_read() -> None:
    async def pull(progress: Any) -> None:
        for number in range(300):
            progress({"progressDetail": {"current": number}})
        progress({"status": "done"})

    async def handler(request: web.Request) -> web.StreamResponse:
        return await tell(request, pull)

    app = web.Application()
    app.router.add_get("/", handler)
    async with TestClient(TestServer(app)) as client:
        lines = (await (await client.get("/")).text()).splitlines()
    assert len(lines) == 256 + 1
    assert "done" in lines[-1]


async def test_a_stream_waits_for_a_client_that_does_not_read(server: Server) -> None:
    transports, sent = [], [0]

    async def endless(request: web.Request) -> web.StreamResponse:
        transports.append(request.transport)
        stream = JSONStream(request)
        while True:
            await stream.send("x" * 1000)
            sent[0] += 1

    await server.start(SHOALD, endless=endless)
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(server.path)
        client.send(b"GET /endless HTTP/1.1\r\nHost: x\r\n\r\n")
        await until(lambda: transports and transports[0].get_write_buffer_size() > 64 << 10)
        await settle(200)
        before = sent[0]
        await settle(200)
        assert sent[0] == before
        assert transports[0].get_write_buffer_size() <= (128 << 10) + 1100


@pytest.mark.parametrize("beyond", [0, 1])
async def test_the_output_of_a_build_step(beyond: int) -> None:
    progress = Progress(ManualClock())
    progress.vertex("RUN yes").log(1, bytes(2 * MIB + beyond))
    progress.end()
    output = b"".join([each.message async for status in progress.follow() for each in status.logs])
    assert (output.count(0), b"log limit 2MiB reached" in output) == (2 * MIB, beyond)
