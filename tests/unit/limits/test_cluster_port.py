"""The limits of the managers' cluster port, of writes, and of tunnels into tasks."""

import asyncio
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.errors import InvalidArgument
from cluster.objects import Task
from cluster.protocol.tunnels import Opened, TunnelRequest
from cluster.rbac import CALLER, Caller, UserRole
from cluster.validation.tunnel import check_tunnel
from manager.dispatcher.channel import ChannelClosed
from manager.manager import Manager
from manager.raft import RaftLimits
from manager.raft.errors import Overloaded
from manager.raft.peers import wire
from manager.rpc import server, tunnels
from manager.serving import handshakes, port
from manager.serving.rate_limit import Sources
from manager.store import WatchLagged
from shoal.client.engine.tunnel import Channel, Tunnel
from shoal.commands.tasks.forward import Forward, Route
from tests.fakes.clock import settle
from tests.fakes.raft import TlsCluster
from tests.unit.api.manager import Api, LoneManager
from tests.unit.containers.tls import tls_context
from tests.unit.limits.loop_time import LoopTime, until
from worker.agent import transport
from worker.agent.session import SessionClosed

Connect = Callable[[], tuple[socket.socket, socket.socket]]


@pytest.fixture
async def connect() -> AsyncIterator[Connect]:
    """Return both ends of a new TCP connection, the client's first."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))

        def connect() -> tuple[socket.socket, socket.socket]:
            client = stack.enter_context(socket.create_connection(listener.getsockname()))
            accepted = stack.enter_context(listener.accept()[0])
            accepted.setblocking(False)
            return client, accepted

        yield connect
        await settle()


def closed(client: socket.socket) -> bool:
    try:
        return not client.recv(1, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False
    except ConnectionResetError:
        return True


def test_connections_from_one_address() -> None:
    sources = Sources()
    assert [sum(sources.admit("192.0.2.1", second) for _ in range(200)) for second in (0, 1)] == [100, 50]
    assert all(sources.admit("127.0.0.1", 0) for _ in range(200))


async def test_connections_before_their_hello(time: LoopTime, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port, "MAX_WAITING", 3)
    listener = port.ClusterPort("127.0.0.1", 0, Mock(), Mock())
    await listener.start()
    with ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(listener.address)) for _ in range(4)]
        await until(lambda: closed(clients[0]))
        await time.ends_after(3, lambda: any(map(closed, clients[1:])))
        await until(lambda: all(map(closed, clients)))
    await listener.stop()


async def test_handshakes_for_http(
    time: LoopTime, connect: Connect, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handshakes, "MAX_LINE", 2)
    manager, begun = Mock(_tls=tls_context(tmp_path), _port_runner=Mock(server=asyncio.Protocol)), []

    async def shake(sock: socket.socket) -> None:
        begun.append(sock)
        await Manager._handshake(manager, sock)

    queue, pairs = handshakes.Handshakes(shake), [connect() for _ in range(64 + 3)]
    for _, accepted in pairs:
        queue.take(accepted)
    await settle()
    assert len(begun) == 64
    assert [number for number, (_, accepted) in enumerate(pairs) if accepted.fileno() < 0] == [64]
    await time.ends_after(0.5, lambda: len(begun) == 66)
    await time.ends_after(5 - time.now, lambda: closed(pairs[0][0]))
    queue.close()


async def test_handshakes_for_raft(connect: Connect, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Raft has a thread and a clock of its own, so only one limit at a time is within reach."""
    cluster = TlsCluster(tmp_path)
    raft = (await cluster.join("n1")).live
    try:
        monkeypatch.setattr("manager.raft.peers.network.HANDSHAKE_TIMEOUT", 0.01)
        silent, accepted = connect()
        raft.accept(accepted)
        await until(lambda: closed(silent))
        monkeypatch.setattr("manager.raft.peers.network.HANDSHAKE_TIMEOUT", 3600)
        pairs = [connect() for _ in range(128 + 1)]
        for _, accepted in pairs:
            raft.accept(accepted)
        await until(lambda: closed(pairs[0][0]))
        assert not any(closed(client) for client, _ in pairs[1:])
    finally:
        await cluster.stop()


async def test_a_frame_from_an_agent(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes, ended = [], asyncio.Event()

    async def serve(_: object, channel: Any) -> None:
        with suppress(ChannelClosed):
            while True:
                sizes.append(len(await channel.receive_frame()))
        ended.set()

    manager: Any = LoneManager()
    manager.sessions = lambda: Mock(serve=serve)
    monkeypatch.setattr(server._Handlers, "_node", Mock())
    monkeypatch.setattr(server, "identity", Mock())
    monkeypatch.setattr(server, "MAX_FRAME", 1000)
    async with (
        TestClient(TestServer(server.port_app(manager))) as client,
        client.ws_connect("/session") as agent,
    ):
        for size in (999, 1001):
            await agent.send_bytes(bytes(size))
        await ended.wait()
    assert sizes == [999]


async def test_a_frame_from_a_manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def session(request: web.Request) -> web.WebSocketResponse:
        agent = web.WebSocketResponse()
        await agent.prepare(request)
        await agent.send_bytes(bytes(999))
        await agent.receive()
        await agent.send_bytes(bytes(1001))
        await agent.receive()
        return agent

    monkeypatch.setattr(transport, "MAX_FRAME", 1000)
    subject = {"organizationalUnitName": "swarm-manager", "organizationName": "c"}
    monkeypatch.setattr(transport, "peer_subject", lambda _: subject)
    app = web.Application()
    app.router.add_get("/session", session)
    manager = TestServer(app)
    await manager.start_server(ssl=tls_context(tmp_path))
    context = ssl.create_default_context(cafile=tmp_path / "server.pem")
    context.check_hostname = False
    channel = await transport.TLSConnector(lambda: context, lambda: "c").connect(f"127.0.0.1:{manager.port}")
    try:
        assert len(await channel._frame()) == 999
        await channel._socket.send_bytes(b"")
        with pytest.raises(SessionClosed):
            await channel._frame()
    finally:
        await channel.close()
        await manager.close()


def test_a_frame_of_raft() -> None:
    assert wire.FrameReader().feed(struct.pack("<I", 24 << 20)) == []
    with pytest.raises(wire.BadFrame):
        wire.FrameReader().feed(struct.pack("<I", (24 << 20) + 1))


@pytest.mark.parametrize("limits", [RaftLimits(max_pending=3), RaftLimits(max_pending_bytes=29)])
async def test_writes_under_way(tmp_path: Path, limits: RaftLimits) -> None:
    cluster = TlsCluster(tmp_path, limits)
    raft = (await cluster.join("n1")).live
    try:
        *taken, refused = await asyncio.gather(
            *(raft.propose(bytes(10)) for _ in range(4)), return_exceptions=True
        )
        assert (taken, type(refused)) == ([1, 2, 3], Overloaded)
        assert "too many writes" in str(refused)
        assert await raft.propose(b"later") == 4
    finally:
        await cluster.stop()


async def test_one_write_of_the_most_changes(api: Api) -> None:
    await api.put(*(Task(id=f"t{number}") for number in range(200)))
    assert api.manager.store.view().count(Task) == 200


async def test_commits_that_a_watch_may_be_behind(api: Api) -> None:
    store = api.manager.store
    (_, prompt), (_, late) = store.watch(Task), store.watch(Task)
    for number in range(4096):
        await api.put(Task(id=f"c{number}"))
    assert len(prompt.pending()) == 4096
    await api.put(Task(id="more"))
    with pytest.raises(WatchLagged):
        late.pending()


@pytest.mark.parametrize("letter", ["x", "é"])
@pytest.mark.parametrize("field", ["Command", "Entrypoint", "Env"])
async def test_the_command_of_a_one_off(api: Api, field: str, letter: str) -> None:
    def body(size: int) -> dict[str, list[str]]:
        return {field: ["A=" + letter * (size // len(letter.encode()))]}

    await api.service()
    await api.ok("POST", "/shoal/services/web/run", body((256 << 10) - 8))
    status, answer = await api("POST", "/shoal/services/web/run", body(256 << 10))
    assert status == 400
    assert "longer than 256 KiB" in answer["message"]
    assert api.manager.store.view().count(Task) == 1


@pytest.mark.parametrize("letter", ["x", "é"])
def test_the_command_of_a_tunnel(letter: str) -> None:
    half = letter * ((128 << 10) // len(letter.encode()))
    check_tunnel(TunnelRequest("exec", "web", command=(half,), env=(f"A={half[16:]}",)))
    with pytest.raises(InvalidArgument, match="longer than 256 KiB"):
        check_tunnel(TunnelRequest("exec", "web", command=(half,), env=(f"A={half}",)))


async def test_the_open_tunnels_of_a_user(monkeypatch: pytest.MonkeyPatch) -> None:
    async def splice(client: web.WebSocketResponse, _: object) -> None:
        await client.receive()

    monkeypatch.setattr(tunnels.Tunnels, "_reach", AsyncMock())
    monkeypatch.setattr(tunnels, "splice", splice)
    app = web.Application()
    app.router.add_get("/", tunnels.Tunnels(LoneManager(), AsyncMock()).from_client)
    async with TestClient(TestServer(app)) as client:

        async def refusal(name: str, role: UserRole) -> str:
            tunnel = await client.ws_connect("/", headers={CALLER: Caller(name, role).header()})
            await tunnel.send_bytes(msgspec.json.encode(TunnelRequest("exec", "web")))
            error = msgspec.json.decode(await tunnel.receive_bytes(), type=Opened).error
            if role is UserRole.ADMIN or error:
                await tunnel.close()
            return error

        assert not any([await refusal("ann", UserRole.OPERATOR) for _ in range(64)])
        assert await refusal("ann", UserRole.OPERATOR) == "ann has 64 tunnels open here: close some first"
        assert not await refusal("bob", UserRole.OPERATOR)
        assert not await refusal("ann", UserRole.ADMIN)


def test_forwarded_connections_in_one_tunnel(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Channel, "send", Mock())
    monkeypatch.setattr(Channel, "receive", Mock())
    monkeypatch.setattr(Tunnel, "_read", Mock())
    with ExitStack() as stack:
        engine = Mock(
            upgrade=Mock(side_effect=lambda *_: (stack.enter_context(socket.socket(socket.AF_UNIX)), {}))
        )
        route = Route(engine, Forward("127.0.0.1", 0, "web", 80))
        numbers = [route.connect().number for _ in range(129)]
    assert (numbers, engine.upgrade.call_count) == ([*range(1, 129), 1], 2)
