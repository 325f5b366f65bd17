"""Clients that speak HTTP/2 from their first byte, on a server that others speak HTTP/1.1 with."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from grpclib.client import Channel
from grpclib.const import Cardinality, Handler
from grpclib.exceptions import StreamTerminatedError
from h2.errors import ErrorCodes

from manager.serving.guard import Bounds, Guard
from worker.api.http2 import Http2
from worker.buildkit.connection import Grpc, Service
from worker.buildkit.messages import wire
from worker.buildkit.sessions import Sessions, relay

CHECK = "/grpc.health.v1.Health/Check"
SECRET = "/moby.buildkit.secrets.v1.Secrets/GetSecret"
SESSION = "/moby.buildkit.v1.Control/Session"

SETTINGS = b"\0\0\0\4\0\0\0\0\0"
"""An empty frame of settings."""


class Server:
    """What the requests are about."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.gone = asyncio.Event()
        self.answered = 0
        self.sessions = Sessions()

    async def start(self, stack: AsyncExitStack) -> None:
        app = web.Application(client_max_size=64 << 20)
        app.router.add_route("*", "/{path:echo.*}", self.echo)
        app.router.add_get("/endless", self.endless)
        guard = Guard(Bounds())
        runner = guard.runner(app, handler_cancellation=True, shutdown_timeout=0.1)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        assert runner.server is not None
        methods = {
            CHECK: Handler(self.check, Cardinality.UNARY_UNARY, wire.Check, wire.Health),
            SESSION: Handler(self.sessions.serve_within, Cardinality.STREAM_STREAM, wire.Bytes, wire.Bytes),
        }
        http2 = Http2(runner.server, Service(methods))
        stack.push_async_callback(http2.finish)
        guard.http2 = http2.take_over
        await web.UnixSite(runner, str(self.path)).start()

    async def check(self, stream: Any) -> None:
        await stream.recv_message()
        await stream.send_message(wire.Health(status=1))

    async def echo(self, request: web.Request) -> web.Response:
        self.answered += 1
        body = await request.read()
        about = (
            f"{request.method} {request.path_qs} {request.host} {request.headers.get('x-own')} {len(body)}"
        )
        return web.Response(status=203, text=about, headers={"X-Again": "yes"})

    async def endless(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        try:
            while True:
                await response.write(b"more\n")
                await asyncio.sleep(0.001)
        finally:
            self.gone.set()


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    async with AsyncExitStack() as stack:
        server = Server(tmp_path / "api.sock")
        await server.start(stack)
        yield server


class Client:
    """One connection of HTTP/2."""

    def __init__(self, protocol: Any) -> None:
        self._protocol = protocol

    async def begin(
        self, method: str, path: str, *headers: tuple[str, str], body: bytes | None = None
    ) -> Any:
        stream = self._protocol.processor.connection.create_stream()
        about = [(":method", method), (":scheme", "http"), (":path", path), (":authority", "engine")]
        release = await stream.send_request(
            [*about, *headers], end_stream=body is None, _processor=self._protocol.processor
        )
        assert release is not None
        if body is not None:
            await stream.send_data(body, end_stream=True)
        return stream

    async def ask(self, method: str, path: str, *headers: tuple[str, str], body: bytes | None = None) -> Any:
        stream = await self.begin(method, path, *headers, body=body)
        answer = dict(await stream.recv_headers())
        return answer, await stream.recv_data(int(answer["content-length"]))


@pytest.fixture
async def client(server: Server) -> AsyncIterator[Client]:
    async with Channel(path=str(server.path)) as channel:
        yield Client(await channel.__connect__())


async def test_a_request_is_answered_as_over_http_1(server: Server, client: Client) -> None:
    own = ("x-own", "a, b")
    answer, text = await client.ask("GET", "/echo/%2F?a=%20b&c", own)
    assert text == b"GET /echo/%2F?a=%20b&c engine a, b 0"
    assert (answer[":status"], answer["x-again"]) == ("203", "yes")
    async with (
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(server.path))) as http,
        http.get("http://engine/echo", headers=[own]) as before,
    ):
        assert await before.text() == "GET /echo engine a, b 0"


async def test_bodies_come_whole(client: Client) -> None:
    large = bytes(3 << 20)
    _, text = await client.ask("POST", "/echo", body=large)
    assert text.endswith(f" {len(large)}".encode())
    _, text = await client.ask("POST", "/echo", ("content-length", "5"), body=b"12345")
    assert text.endswith(b" 5")
    _, text = await client.ask("DELETE", "/echo")
    assert text.startswith(b"DELETE")


async def test_requests_run_side_by_side_and_end_with_their_client(server: Server, client: Client) -> None:
    endless = await client.begin("GET", "/endless")
    await endless.recv_headers()
    assert await endless.recv_data(10) == b"more\nmore\n"
    await client.ask("GET", "/echo")
    await endless.reset(ErrorCodes.CANCEL)
    await asyncio.wait_for(server.gone.wait(), 10)


async def test_a_path_with_a_line_end_makes_no_second_request(server: Server, client: Client) -> None:
    stream = await client.begin("GET", "/echo HTTP/1.1\r\nx-own: forged\r\n\r\n")
    with pytest.raises((StreamTerminatedError, TimeoutError)):
        async with asyncio.timeout(1):
            await stream.recv_headers()
    assert server.answered == 0


@pytest.mark.parametrize(
    ("pieces", "answer"),
    [
        ((b"PRI * HTTP/2.0\r\n\r\nSM", b"\r\n\r\n" + SETTINGS), SETTINGS[3:5]),
        ((b"P", b"OST /echo HTTP/1.1\r\nHost: h\r\n\r\n"), b"P/"),
    ],
)
async def test_the_first_bytes_may_come_in_pieces(
    server: Server, pieces: tuple[bytes, bytes], answer: bytes
) -> None:
    reader, writer = await asyncio.open_unix_connection(str(server.path))
    for piece in pieces:
        writer.write(piece)
        await writer.drain()
        await asyncio.sleep(0.05)
    assert (await reader.readexactly(5))[3:5] == answer
    writer.close()


async def test_grpc_and_a_session_within_a_call(server: Server) -> None:
    async def secret(stream: Any) -> None:
        wanted = await stream.recv_message()
        await stream.send_message(wire.Secret(data=b"of " + wanted.id.encode()))

    ours, theirs = socket.socketpair()
    own = Grpc(Service({SECRET: Handler(secret, Cardinality.UNARY_UNARY, wire.WantSecret, wire.Secret)}))
    await asyncio.get_running_loop().connect_accepted_socket(own._protocol_factory, theirs)
    reader, writer = await asyncio.open_connection(sock=ours)
    about = {"x-docker-expose-session-uuid": "s1", "x-docker-expose-session-grpc-method": SECRET}
    async with Channel(path=str(server.path)) as channel:
        async with channel.request(CHECK, Cardinality.UNARY_UNARY, wire.Check, wire.Health) as stream:
            await stream.send_message(wire.Check(), end=True)
            answer = await stream.recv_message()
            assert answer is not None
            assert answer.status == 1
        many = Cardinality.STREAM_STREAM
        async with channel.request(SESSION, many, wire.Bytes, wire.Bytes, metadata=about) as stream:
            await stream.send_request()
            relaying = asyncio.create_task(relay(stream, reader, writer))
            session = await server.sessions.get("s1")
            assert await session.secret("mine") == b"of mine"
            relaying.cancel()
            await stream.cancel()
    writer.close()
    async with asyncio.timeout(10):
        while server.sessions._sessions:
            await asyncio.sleep(0.01)
