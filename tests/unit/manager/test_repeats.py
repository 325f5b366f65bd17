"""A repeated write of a service skips the manager's router, and reaches the same handler."""

import asyncio
from contextlib import AsyncExitStack

import aiohttp
import pytest
from aiohttp import web

from cluster.errors import NotFound
from manager.api import repeats
from manager.api.app import errors
from manager.serving.guard import Bounds, Guard


class Served:
    """A server whose handler does what the body says, and one connection to it."""

    def __init__(self):
        self.routed = 0
        self.waiting, self.cancelled = asyncio.Event(), asyncio.Event()

    @web.middleware
    async def count(self, request, handler):
        self.routed += 1
        return await handler(request)

    async def handle(self, request):
        wish = await request.text()
        text = f"{request.method} {request.match_info.get('id')} {request.query.get('version')} {wish}"
        if wish == "refuse":
            raise NotFound("no such service")
        if wish == "wait":
            self.waiting.set()
            try:
                await asyncio.Future()
            finally:
                self.cancelled.set()
        if wish != "stream":
            return web.Response(text=text)
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(text.encode())
        return response

    async def ask(self, method, path, wish=""):
        async with self.session.request(method, f"http://manager/services/{path}", data=wish) as response:
            return response.status, await response.text()


@pytest.fixture
async def served(tmp_path):
    served, path = Served(), str(tmp_path / "s")
    app = web.Application(middlewares=[errors, served.count, repeats.offer])
    for route in ("create", "{id}/update", "{id}"):
        app.router.add_route("*", f"/services/{route}", served.handle)
    runner = Guard(Bounds()).runner(app, handler_cancellation=True)
    async with AsyncExitStack() as stack:
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.UnixSite(runner, path).start()
        connector = aiohttp.UnixConnector(path, limit=1)
        served.session = await stack.enter_async_context(aiohttp.ClientSession(connector=connector))
        yield served


async def test_each_repeat_has_its_own_id_query_and_body(served):
    for n, wish in enumerate(("a", "b", "stream", "c")):
        id = str(n) * 25
        assert await served.ask("POST", f"{id}/update?version={n}", wish) == (200, f"POST {id} {n} {wish}")
    assert served.routed == 1


async def test_another_route_or_a_name_is_routed(served):
    id = "a" * 25
    for method, path in (("POST", "create"), ("DELETE", id), ("DELETE", "web"), ("GET", id)):
        assert (await served.ask(method, path))[0] == 200
    assert served.routed == 4


async def test_a_refusal_is_the_same_and_the_connection_goes_on(served):
    first = await served.ask("POST", "create", "refuse")
    assert first[0] == 404
    assert await served.ask("POST", "create", "refuse") == first
    assert await served.ask("POST", "create", "a") == (200, "POST None None a")
    assert served.routed == 1


async def test_the_handler_ends_when_the_client_goes(served):
    await served.ask("POST", "create")
    asking = asyncio.ensure_future(served.ask("POST", "create", "wait"))
    await served.waiting.wait()
    asking.cancel()
    await served.cancelled.wait()
    assert served.routed == 1
