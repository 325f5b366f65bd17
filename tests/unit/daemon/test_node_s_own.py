"""What is a node's own is kept from users who are no admins: its loopback, and its volumes' passwords."""

from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.errors import Conflict, Forbidden
from cluster.rbac import UserRole
from cluster.values.addresses import is_node_local
from shoal.daemon.api import trace as trace_api
from tests.unit.daemon.api_client import asking
from worker.api.http import Handler, errors_middleware
from worker.api.volumes import volume_json
from worker.images.distribution.ssrf import outside_only
from worker.images.distribution.transport import HttpTransport
from worker.volumes.store import Volume


@pytest.mark.parametrize(
    "text", ["127.9.0.1", "::1", "0.0.0.0", "::", "::ffff:127.0.0.1", "169.254.0.7", "fe80::1%lo"]
)
def test_addresses_that_stay_on_the_node_or_its_link(text: str) -> None:
    assert is_node_local(text)


@pytest.mark.parametrize("text", ["10.0.0.1", "2001:db8::1", "web", ""])
def test_those_that_don_t(text: str) -> None:
    assert not is_node_local(text)


@pytest.fixture
async def port() -> AsyncIterator[int]:
    async def ok(_: web.Request) -> web.Response:
        return web.Response()

    app = web.Application()
    app.router.add_get("/v2/", ok)
    async with TestServer(app, host="127.0.0.1") as server:
        assert server.port is not None
        yield server.port


async def status(transport: HttpTransport, place: str) -> int:
    async with transport.request("GET", f"http://{place}/v2/", headers={}) as response:
        return response.status


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_no_registry_on_the_loopback_is_asked_for_a_user(port: int, host: str) -> None:
    place = f"{host}:{port}"
    transport, named = HttpTransport("test"), HttpTransport("test", named=[f"http://{place}/"])
    try:
        assert await status(transport, place) == 200  # its connection stays open
        with outside_only():
            with pytest.raises(Forbidden, match="takes the role admin"):
                await status(transport, place)
            assert await status(named, place) == 200
    finally:
        await transport.close()
        await named.close()


@pytest.mark.parametrize(
    ("role", "query", "walked"),
    [
        (UserRole.OPERATOR, "to=127.0.0.1:7001&probe=1", False),
        (UserRole.VIEWER, "to=[::1]:7001&probe=1", False),
        (UserRole.VIEWER, "to=127.0.0.1:7001", True),
        (UserRole.VIEWER, "to=web:80&probe=1", True),
        (UserRole.ADMIN, "to=127.0.0.1:7001&probe=1", True),
    ],
)
async def test_only_admins_probe_the_loopback(role: UserRole, query: str, walked: bool) -> None:
    async def trace(*_: str, probe: bool) -> None:
        raise Conflict("walked")

    @web.middleware
    async def as_user(request: web.Request, handler: Handler) -> web.StreamResponse:
        with asking(role):
            return await handler(request)

    app = web.Application(middlewares=[errors_middleware, as_user])
    fake: Any = SimpleNamespace(trace=trace)
    trace_api.routes(app, fake, fake)
    async with TestClient(TestServer(app)) as client:
        answer = await client.get(f"/shoal/network/trace?from=host&{query}")
        assert answer.status == (Conflict if walked else Forbidden).status


@pytest.mark.parametrize(
    ("options", "shown"),
    [
        ("addr=nas,username=u,password=se,,cret,vers=3", "addr=nas,username=u,password=********,vers=3"),
        ("pass=secret,password2=other", "pass=********,password2=********"),
        ("user=u%secret,ro", "user=u%********,ro"),
        ("addr=nas,ro", "addr=nas,ro"),
    ],
)
def test_only_admins_see_a_volume_s_password(options: str, shown: str) -> None:
    volume = Volume(name="share", options={"type": "cifs", "o": options})
    assert volume_json(volume)["Options"]["o"] == options
    with asking(UserRole.VIEWER):
        assert volume_json(volume)["Options"] == {"type": "cifs", "o": shown}
