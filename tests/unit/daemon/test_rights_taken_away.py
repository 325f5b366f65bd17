"""A node goes by the users that its session tells of, also for what is open already."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from aiohttp import web
from msgspec.structs import replace

from cluster.api import rules
from cluster.objects import User
from cluster.objects.user import Credential, with_removed
from cluster.protocol.messages import UsersChanged
from cluster.rbac import digest
from cluster.seams import SECOND, SystemClock
from manager.serving.guard import Bounds, Guard
from shoal.daemon.api.listeners import serve
from shoal.daemon.auth import streams
from shoal.daemon.auth.callers import Callers
from shoal.daemon.auth.users import KnownUsers
from shoal.daemon.settings.config import DaemonConfig, listeners
from tests.unit.daemon.callers import BEARER, TOKEN, Managers, ask
from tests.unit.daemon.listening import CertificateAuthority, free_port
from worker.api.http import add_route, errors_middleware
from worker.api.image.buildkit import SERVICE
from worker.api.shielded import while_client_waits
from worker.buildkit.connection import Service
from worker.http.hijack import Done, Hijacked
from worker.images.distribution.ssrf import OUTSIDE_ONLY

ANN = User(name="ann", role="deployer", stacks=("shop", "blog"), token=digest(TOKEN))
ADMIN = replace(ANN, role="admin", stacks=())
HTTP2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
EVENTS = f"GET /events HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {TOKEN}\r\n\r\n".encode()
EXEC = b"POST /exec/1/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
LOOKS_SECONDS = 0.2


class Clock(SystemClock):
    ahead = 0

    def now(self) -> int:
        return super().now() + self.ahead

    def monotonic(self) -> int:
        return super().monotonic() + self.ahead


class Node:
    """Serves an API with streams on a unix socket and by TLS. No manager answers its questions."""

    def __init__(self, root: Path, stack: AsyncExitStack) -> None:
        self.root, self.stack, self.clock = root, stack, Clock()
        self.managers = Managers()
        self.managers.away = True
        self.socket, self.port = f"{root}/a.sock", free_port()
        self.authority = CertificateAuthority(root, "ours")
        self.ended = asyncio.Event()
        self.users = self.restarted()

    def restarted(self) -> KnownUsers:
        store: Any = SimpleNamespace(root=self.root)
        proxy: Any = self.managers
        member: Any = SimpleNamespace(cluster_id="c1", node_id="n1", managers=())
        return KnownUsers(proxy, store, lambda: member, self.clock)

    def tell(self, *users: User, removed: tuple[str, ...] = ()) -> None:
        self.users.told(UsersChanged(users=with_removed(users, removed)))

    async def start(self) -> None:
        certificate, key = self.authority.issue("server")
        config = DaemonConfig(
            hosts=(f"unix://{self.socket}", f"tcp://127.0.0.1:{self.port}"),
            tlsverify=True,
            tlscacert=str(self.authority.file),
            tlscert=certificate,
            tlskey=key,
        )
        callers = Callers(self.users, listeners(config), ask_all=False)
        app = web.Application(middlewares=[errors_middleware, callers.known_only])
        app[SERVICE] = lambda: Service({})
        add_route(app, "GET", "/services", self.outside, rules.VIEWER)
        add_route(app, "POST", "/auth", self.outside, rules.with_registry(rules.VIEWER))
        add_route(
            app, "GET", "/distribution/{name:.+}/json", self.outside, rules.with_registry(rules.DEPLOYER)
        )
        add_route(app, "GET", "/events", self.events, rules.VIEWER)
        add_route(app, "POST", "/exec/{id}/start", self.shell, rules.ADMIN)
        add_route(app, "POST", "/shoal/users/{name}/token", self.renew, rules.ADMIN)
        await serve(app, config, self.stack, Guard(Bounds()), callers.unlimited)
        watching = asyncio.create_task(callers.streams.run())
        self.stack.push_async_callback(asyncio.wait, (watching,))
        self.stack.callback(watching.cancel)

    async def outside(self, _: web.Request) -> web.Response:
        return web.json_response(OUTSIDE_ONLY.get())

    async def events(self, request: web.Request) -> web.StreamResponse:
        await web.StreamResponse().prepare(request)
        try:
            return await asyncio.Future()
        finally:
            self.ended.set()

    @while_client_waits
    async def shell(self, request: web.Request) -> web.StreamResponse:
        try:
            async with Hijacked(request, {}) as connection:
                await connection.closed()
            return Done()
        finally:
            self.ended.set()

    async def renew(self, _: web.Request) -> web.Response:
        self.tell(replace(ADMIN, token=digest("shoal-new")))
        await asyncio.sleep(LOOKS_SECONDS)
        return web.json_response("shoal-new")

    def certified(self, name: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=str(self.authority.file))
        context.load_cert_chain(*self.authority.issue(name))
        return context

    async def open(self, said: bytes, name: str = "") -> tuple[bytes, asyncio.StreamReader]:
        """Return the first answer, and the connection: by TLS with a certificate for `name`, if any."""
        reader, writer = await (
            asyncio.open_connection("127.0.0.1", self.port, ssl=self.certified(name))
            if name
            else asyncio.open_unix_connection(self.socket)
        )
        self.stack.callback(lambda: writer.transport.abort())  # holds the writer, which closes when dropped
        writer.write(said)
        try:
            return await asyncio.wait_for(reader.read(4096), 5), reader
        except ConnectionError:
            return b"", reader


@pytest.fixture
async def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr(streams, "LOOK", SECOND // 100)
    async with AsyncExitStack() as stack:
        made = Node(tmp_path, stack)
        await made.start()
        yield made


async def ends(reader: asyncio.StreamReader, seconds: float = 5) -> bool:
    try:
        with suppress(ConnectionError):
            await asyncio.wait_for(reader.read(), seconds)
    except TimeoutError:
        return False
    return True


async def test_a_node_that_is_cut_off_knows_what_its_session_told(node: Node) -> None:
    node.tell(ADMIN)
    assert await ask(node.socket, BEARER) is False
    node.tell(User(name="dora", role="none"), removed=("ann",))
    assert (await ask(node.socket, BEARER))[0] == 401
    for name in ("ann", "dora"):
        assert (await ask(node.port, tls=node.certified(name)))[0] == 403
    later = node.restarted()
    assert [user.name for user in later.latest] == ["dora"]
    assert later.caller(Credential(name="ann")) == User(name="ann", role="none").caller("")


async def test_a_cluster_without_users_leaves_no_file(node: Node) -> None:
    node.tell()
    assert await ask(node.port, tls=node.certified("anybody")) is False
    assert await node.users.last_used() == {}
    assert not list(node.root.glob("users*"))


async def test_an_answer_that_was_under_way_brings_nobody_back(node: Node) -> None:
    async def overtaken(method: str, path: str, *, timeout: float) -> Any:
        assert path == "/internal/users?since=7&versioned"
        node.users.told(UsersChanged(version=8))
        return msgspec.to_builtins(UsersChanged(users=(ADMIN,), version=7))

    node.users.told(UsersChanged(users=(ADMIN,), version=7))
    node.managers.call = overtaken  # type: ignore[method-assign]
    assert await node.users.all() == ()


async def test_a_session_that_lags_behind_an_answer_brings_no_right_back(node: Node) -> None:
    viewer = replace(ADMIN, role="viewer")

    async def ahead(method: str, path: str, *, timeout: float) -> Any:
        return msgspec.to_builtins(UsersChanged(users=(viewer,), version=9))

    node.users.told(UsersChanged(version=7))
    node.managers.call = ahead  # type: ignore[method-assign]
    assert await node.users.all() == (viewer,)
    node.users.told(UsersChanged(users=(ADMIN,), version=8))
    assert node.users.latest == (viewer,)
    node.users.session_opened()
    node.users.told(UsersChanged(users=(ADMIN,), version=3))  # as after a restore
    assert node.users.latest == (ADMIN,)
    node.users.told(UsersChanged(version=4))
    assert node.users.latest == ()


@pytest.mark.parametrize(
    "after",
    [
        (),
        (replace(ANN, role="viewer"),),
        (replace(ANN, stacks=("shop",)),),
        (replace(ANN, token=digest("shoal-new")),),
    ],
    ids=["removed", "demoted", "loses a stack", "new token"],
)
async def test_a_stream_ends_with_its_rights(node: Node, after: tuple[User, ...]) -> None:
    node.tell(ANN)
    head, reader = await node.open(EVENTS)
    assert b" 200 " in head
    node.tell(replace(ANN, stacks=()), User(name="bob"))
    assert not await ends(reader, LOOKS_SECONDS), "more rights, and other users, end nothing"
    node.tell(*after)
    assert await ends(reader)
    await asyncio.wait_for(node.ended.wait(), 5)


async def test_a_token_expires_without_any_manager(node: Node) -> None:
    node.tell(replace(ANN, expires_at=node.clock.now() + 3600 * SECOND))
    head, reader = await node.open(EVENTS)
    assert b" 200 " in head
    node.clock.ahead = 3600 * SECOND
    assert await ends(reader)
    status, message = await ask(node.socket, BEARER)
    assert status == 401
    assert "expired at" in message
    assert "`shoal user token ann`" in message


async def test_without_a_session_a_stream_ends_by_asking(node: Node) -> None:
    node.managers.away, node.managers.users = False, msgspec.to_builtins([ANN])
    head, reader = await node.open(EVENTS)
    assert b" 200 " in head
    node.managers.users, node.clock.ahead = [], 3 * SECOND
    assert await ends(reader)


@pytest.mark.parametrize("said", [EXEC, HTTP2], ids=["hijacked", "HTTP/2"])
async def test_a_connection_that_has_left_http_ends_too(node: Node, said: bytes) -> None:
    node.tell(ADMIN)
    first, reader = await node.open(said, "ann")
    assert first
    assert not await ends(reader, LOOKS_SECONDS)
    node.tell(removed=("ann",))
    assert await ends(reader)
    if said == EXEC:
        await asyncio.wait_for(node.ended.wait(), 5)


async def test_http2_is_refused_to_a_user_who_never_asked_here(node: Node) -> None:
    node.tell(User(name="dora", role="none"))
    assert (await node.open(HTTP2, "dora"))[0] == b""


async def test_who_renews_the_own_token_gets_the_new_one(node: Node) -> None:
    node.tell(ADMIN)
    assert await ask(node.socket, BEARER, method="POST", path="/shoal/users/ann/token") == "shoal-new"


async def test_the_last_use_outlives_a_restart_and_costs_no_write_each_time(node: Node) -> None:
    node.tell(ANN, User(name="bob"))
    before = node.clock.now()
    await ask(node.socket, BEARER)
    first = await node.users.last_used()
    assert list(first) == ["ann"]
    assert first["ann"] >= before
    await ask(node.socket, BEARER)
    assert (await node.users.last_used())["ann"] > first["ann"]
    node.users = node.restarted()
    node.tell(ANN)
    assert await node.users.last_used() == first


@pytest.mark.parametrize(("method", "path"), [("POST", "/auth"), ("GET", "/distribution/a/b/json")])
async def test_only_admins_have_registries_on_the_node_asked(node: Node, method: str, path: str) -> None:
    node.tell(ANN)
    assert await ask(node.socket, BEARER, method=method, path=path) is True
    assert await ask(node.socket, method=method, path=path) is False
