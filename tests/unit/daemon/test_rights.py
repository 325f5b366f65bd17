"""Each route of a node's API × each role."""

from collections.abc import AsyncIterator
from contextlib import suppress

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.errors import Forbidden
from cluster.rbac import Caller, UserRole
from manager.serving.routing import ignore_versions
from shoal.daemon.routes import check
from tests.compatibility.routes import node_app, routes_of
from worker.api import http
from worker.api.http import Handler

VIEWED, DEPLOYED, OPERATED, ADMINISTERED = (
    UserRole.VIEWER,
    UserRole.DEPLOYER,
    UserRole.OPERATOR,
    UserRole.ADMIN,
)
SPOT_CHECKS = {
    "GET /_ping": UserRole.NONE,
    "GET /services": VIEWED,
    "GET /containers/{}/logs": VIEWED,
    "POST /services/create": DEPLOYED,
    "POST /nodes/{}/update": OPERATED,
    "POST /containers/{}/restart": OPERATED,
    "POST /containers/create": ADMINISTERED,
    "POST /containers/{}/exec": ADMINISTERED,
    "GET /containers/{}/archive": ADMINISTERED,
    "GET /swarm/unlockkey": ADMINISTERED,
    "POST /shoal/users/create": ADMINISTERED,
}
RULES = node_app()[http.RULES]


def test_each_route_has_its_rule() -> None:
    assert routes_of(node_app()) | {"GET /networks/"} == set(RULES)
    assert {route: RULES[route].role for route in SPOT_CHECKS} == SPOT_CHECKS


def test_what_changes_something_takes_more_than_a_look() -> None:
    """But for what changes nothing although it is a POST, what the leader allows by a user's right, and a
    user's own login."""
    own_login = {"POST /shoal/web/links", "POST /shoal/web/session", "DELETE /shoal/web/session"}
    harmless = {"POST /auth", "POST /containers/{}/wait", "POST /shoal/stacks/{}/verdict"}
    by_right = {"POST /shoal/tunnel", "POST /shoal/services/{}/run", "DELETE /shoal/runs/{}"}
    for route, rule in RULES.items():
        if not route.startswith(("GET ", "HEAD ")) and route not in harmless | by_right | own_login:
            assert rule.role > VIEWED, route


async def _undeclared(_: web.Request) -> web.Response:
    return web.Response()


@pytest.fixture
async def client() -> AsyncIterator[TestClient[web.Request, web.Application]]:
    """A node whose handlers only say that they were reached."""

    @web.middleware
    async def only_rights(request: web.Request, handler: Handler) -> web.StreamResponse:
        role, stacks = request.headers["Role"], request.headers.get("Stacks", "")
        try:
            check(request, Caller("ann", int(role), tuple(filter(None, [stacks]))))
        except Forbidden as error:
            return web.Response(status=403, text=str(error))
        return web.Response(text=f"{handler} would be reached")

    served = node_app()
    app = web.Application(middlewares=[only_rights])
    ignore_versions(app)  # as the served application does
    app[http.RULES] = served[http.RULES]
    app.router.add_get("/undeclared", _undeclared)
    for route in served.router.routes():
        if route.resource is not None:
            with suppress(RuntimeError):  # aiohttp adds HEAD by itself
                app.router.add_route(route.method, route.resource.canonical, route.handler)
    async with TestClient(TestServer(app)) as client:
        yield client


async def test_the_table_holds_for_every_route_and_role(
    client: TestClient[web.Request, web.Application],
) -> None:
    for route in sorted(routes_of(node_app())):
        method, path = route.split()
        rule = RULES[route]
        for prefix in ("", "/v1.44"):
            for role in UserRole:
                for stacks in ("", "shop"):
                    may = role >= rule.role and not (stacks and rule.everywhere and role < ADMINISTERED)
                    found = await _status(client, method, prefix + path.replace("{}", "x"), role, stacks)
                    assert found == (200 if may else 403), (route, role, stacks)


async def _status(
    client: TestClient[web.Request, web.Application], method: str, path: str, role: int, stacks: str
) -> int:
    headers = {"Role": str(int(role)), "Stacks": stacks}
    async with client.request(method, path, headers=headers) as answer:
        return answer.status


async def test_an_import_under_any_name_is_an_administrator_s(
    client: TestClient[web.Request, web.Application],
) -> None:
    assert await _status(client, "POST", "/images/create?fromImage=busybox", OPERATED, "") == 200
    assert await _status(client, "POST", "/images/create?fromSrc=-&repo=busybox", OPERATED, "") == 403


async def test_a_route_without_a_rule_answers_nobody(
    client: TestClient[web.Request, web.Application],
) -> None:
    assert {await _status(client, "GET", "/undeclared", role, "") for role in UserRole} == {403}
