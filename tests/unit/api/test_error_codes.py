"""An error's code goes from the manager through shoald to the client, whatever its message."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from cluster.errors import ErrorCode, InvalidArgument, ShoalError
from manager.api.app import errors
from shoal.client.engine.errors import EngineError, NotAManager, OlderEngine, StaleVersion
from shoal.client.engine.requests import Engine
from shoal.daemon.manager.proxy import ManagerProxy
from worker.api.http import add_route, answer, errors_middleware


@pytest.fixture
async def proxy(tmp_path: Path) -> AsyncIterator[ManagerProxy]:
    """Serve a manager that refuses all with the code in the path, and a shoald that forwards or calls it."""

    async def refuse(request: web.Request) -> web.Response:
        raise InvalidArgument("reworded").coded(request.match_info["code"])

    async def call(request: web.Request) -> web.Response:
        return answer(await proxy.call("POST", f"/refuse/{request.match_info['code']}"))

    async def ping(_: web.Request) -> web.Response:
        return web.Response(text="OK")

    proxy = ManagerProxy()
    manager, shoald = web.Application(middlewares=[errors]), web.Application(middlewares=[errors_middleware])
    add_route(manager, "POST", "/refuse/{code}", refuse)
    add_route(shoald, "GET", "/_ping", ping)
    add_route(shoald, "POST", "/call/{code}", call)
    add_route(shoald, "POST", "/refuse/{code}", proxy.forward)
    add_route(shoald, "POST", "/shoal/later", proxy.forward)
    runners = {"manager": web.AppRunner(manager), "shoald": web.AppRunner(shoald)}
    for name, runner in runners.items():
        await runner.setup()
        await web.UnixSite(runner, str(tmp_path / name)).start()
    proxy.attach(str(tmp_path / "manager"))
    yield proxy
    await proxy.detach()
    for runner in runners.values():
        await runner.cleanup()


async def refusal(tmp_path: Path, path: str) -> ShoalError:
    with pytest.raises(EngineError) as caught:
        await asyncio.to_thread(Engine(f"unix://{tmp_path / 'shoald'}").post, path)
    return caught.value


@pytest.mark.parametrize("way", ["refuse", "call"])
async def test_a_managers_code_reaches_the_client(proxy: ManagerProxy, tmp_path: Path, way: str) -> None:
    error = await refusal(tmp_path, f"/{way}/{ErrorCode.OUT_OF_SEQUENCE}")
    assert (type(error), error.status, str(error)) == (StaleVersion, 400, "reworded")
    assert (await refusal(tmp_path, f"/{way}/of-a-later-release")).error_code == "of-a-later-release"


async def test_a_route_that_the_manager_lacks(proxy: ManagerProxy, tmp_path: Path) -> None:
    error = await refusal(tmp_path, "/shoal/later")
    assert (type(error), error.error_code) == (OlderEngine, ErrorCode.NO_ROUTE)


@pytest.mark.parametrize("way", ["refuse", "call"])
async def test_a_node_without_a_manager(proxy: ManagerProxy, tmp_path: Path, way: str) -> None:
    await proxy.detach("reworded")
    assert type(await refusal(tmp_path, f"/{way}/other")) is NotAManager
