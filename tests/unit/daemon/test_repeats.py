"""Every request of a connection passes shoald's checks, however much it resembles the one before."""

import asyncio
import getpass
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from aiohttp import web

from cluster.rbac import CALLER, caller_in, digest
from cluster.seams import SystemClock, system_random
from cluster.telemetry.tracing import Tracer
from manager.serving.guard import Bounds, Guard
from shoal.daemon.api.app import node_app
from shoal.daemon.auth.callers import Callers
from shoal.daemon.auth.users import KnownUsers
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.metrics.counts import Counts
from tests.compatibility.routes import Anything
from tests.unit.daemon.callers import TOKEN, Managers

IDS = [letter * 25 for letter in "abcd"]
JSON = "Content-Type: application/json\r\n"


def create(name: str, headers: str = JSON, **fields: object) -> bytes:
    return post("/v1.52/services/create", json.dumps({"Name": name, **fields}), headers)


def post(path: str, body: str, headers: str = JSON) -> bytes:
    return f"POST {path} HTTP/1.1\r\nHost: n\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}".encode()


def delete(path: str) -> bytes:
    return f"DELETE /v1.52{path} HTTP/1.1\r\nHost: n\r\n\r\n".encode()


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: Any


class Node:
    """shoald's real application, a manager that echoes, and one client's connection."""

    def __init__(self, root: Path, stack: AsyncExitStack) -> None:
        self._root, self._stack = root, stack
        self.proxy, self.counts, self.managers = ManagerProxy(), Counts(), Managers()
        self.forwarded: list[tuple[str, str, dict[str, str], bytes]] = []
        self.judged = 0
        """So many requests have passed through the middlewares."""
        self.answer: Callable[[web.Request], Awaitable[web.StreamResponse]] = self.echo

    async def start(self) -> None:
        manager = web.Application()
        manager.router.add_route("*", "/{path:.*}", self._manage)
        await self._listen(web.AppRunner(manager, handler_cancellation=True), "manager")
        self.proxy.attach(str(self._root / "manager"))
        self._stack.push_async_callback(self.proxy.detach)
        part: Any = Anything()
        swarm: Any = Anything()
        swarm.proxy, clock, guard = self.proxy, SystemClock(), Guard(Bounds())
        member: Any = SimpleNamespace(cluster_id="c1", node_id="n1", managers=())
        managers: Any = self.managers
        store: Any = SimpleNamespace(root=self._root)
        callers = Callers(
            KnownUsers(managers, store, lambda: member, clock), (), ask_all=False, told=self._count
        )
        tracer = Tracer(clock, system_random(), None)
        parts = {"clock": clock, "counts": self.counts, "tracer": tracer}
        app = node_app(swarm, part, part, callers, guard, web_page=False, **parts)
        self.runner = await self._listen(guard.runner(app, handler_cancellation=True), "node")
        self.reader, self.writer = await asyncio.open_unix_connection(self._root / "node")
        self._stack.callback(self.writer.close)

    async def _listen(self, runner: web.AppRunner, name: str) -> web.AppRunner:
        await runner.setup()
        self._stack.push_async_callback(runner.cleanup)
        await web.UnixSite(runner, str(self._root / name)).start()
        return runner

    def _count(self, *_: object) -> None:
        self.judged += 1

    async def _manage(self, request: web.Request) -> web.StreamResponse:
        self.forwarded.append((request.method, request.raw_path, dict(request.headers), await request.read()))
        return await self.answer(request)

    async def echo(self, request: web.Request) -> web.StreamResponse:
        return web.json_response({"ID": await request.text()}, status=201, headers={"Shoal-Write": "done"})

    async def ask(self, request: bytes) -> Answer:
        self.writer.write(request)
        return await self.read()

    async def read(self) -> Answer:
        first, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines if not line.startswith("Date"))
        body = await self.reader.readexactly(int(headers["Content-Length"]))
        return Answer(int(first.split()[1]), headers, json.loads(body))

    def counted(self, status: int) -> float | None:
        labels = {"method": "POST", "route": "/services/create", "status": str(status)}
        return self.counts.registry.get_sample_value("shoal_api_requests_total", labels)


@pytest.fixture
async def unstarted(tmp_path: Path) -> AsyncIterator[Node]:
    async with AsyncExitStack() as stack:
        yield Node(tmp_path, stack)


@pytest.fixture
async def node(unstarted: Node) -> Node:
    """The connection has created one service."""
    await unstarted.start()
    assert (await unstarted.ask(create("first"))).status == 201
    return unstarted


async def test_a_repeat_is_forwarded_answered_and_counted_as_the_first(unstarted: Node) -> None:
    node = unstarted
    await node.start()
    request = create("a", f"{JSON}{CALLER}: somebody\r\nX-Registry-Auth: e30=\r\n")
    assert await node.ask(request) == await node.ask(request)
    assert node.forwarded[0] == node.forwarded[1]
    assert caller_in(node.forwarded[1][2][CALLER]).name == getpass.getuser()
    assert (node.judged, node.counted(201)) == (2, 2)


async def test_ids_versions_and_bodies_may_differ(node: Node) -> None:
    assert (await node.ask(create("a longer name"))).body == {"ID": '{"Name": "a longer name"}'}
    for id in IDS:
        await node.ask(delete(f"/services/{id}"))
    for version, id in enumerate(IDS):
        await node.ask(post(f"/services/{id}/update?version={version}", "{}"))
    assert node.forwarded[5][:2] == ("DELETE", f"/v1.52/services/{IDS[3]}")
    assert node.forwarded[-1][1] == f"/services/{IDS[3]}/update?version=3"
    assert node.judged == len(node.forwarded) == 10


@pytest.mark.parametrize(
    ("other", "status"),
    [
        (create("a", "Content-Type: text/plain\r\n"), 400),
        (create("a", f"{JSON}Authorization: Bearer {TOKEN}\r\n"), 401),
        (create("a", TaskTemplate={"ContainerSpec": {"ReadOnlyy": True}}), 400),
        (create("a").replace(b"v1.52", b"v9.99"), 400),
        (create("a").replace(b"/create", b"/other"), 405),
        (b"no HTTP\r\n\r\n", 400),
    ],
)
async def test_what_is_refused_is_refused_after_a_write_too(node: Node, other: bytes, status: int) -> None:
    assert (await node.ask(other)).status == status
    assert len(node.forwarded) == 1


async def test_an_empty_body_vouches_for_no_content_type(node: Node) -> None:
    assert (await node.ask(post("/v1.52/services/create", "", ""))).status == 201
    assert (await node.ask(create("a", ""))).status == 400


async def test_a_repeat_is_warned_of_fields_without_effect(node: Node) -> None:
    answer = await node.ask(create("a", Colour="red"))
    assert "Colour" in answer.headers["Shoal-Warning"]
    assert "Colour" in answer.body["Warnings"][0]


async def test_a_token_is_checked_each_time(node: Node) -> None:
    node.managers.users = [{"name": "ann", "role": "admin", "token": digest(TOKEN)}]
    for _ in range(3):
        assert (await node.ask(create("a", f"{JSON}Authorization: Bearer {TOKEN}\r\n"))).status == 201
    assert node.judged == 4


async def test_a_repeat_whose_manager_goes_is_not_sent_again(node: Node) -> None:
    async def stop(request: web.Request) -> web.StreamResponse:
        await node.proxy.detach()
        await asyncio.Event().wait()
        raise AssertionError

    node.answer = stop
    answer = await node.ask(create("a"))
    assert (answer.status, len(node.forwarded), node.counted(503)) == (503, 2, 1)
    assert "does not answer" in answer.body["message"]
    assert "not a swarm manager" in (await node.ask(create("a"))).body["message"]
