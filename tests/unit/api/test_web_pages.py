"""Requests that a web page can make a browser send."""

from collections.abc import Mapping

import pytest
from aiohttp import ClientSession, UnixConnector, web
from aiohttp.test_utils import TestClient, TestServer

from cluster.errors import InvalidArgument
from worker.api.csrf import check_json, is_foreign, own_pages_only
from worker.api.http import errors_middleware

LOCAL = {"Host": "localhost:2375"}


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"User-Agent": "Docker-Client/28.2.2 (linux)", "Host": "docker"},
        {"User-Agent": "docker-sdk-python/7.1.0", "Host": "build.example.org:2375"},
        {"Origin": "http://localhost:2375", "Sec-Fetch-Site": "same-origin"},
        {"Sec-Fetch-Site": "none", "User-Agent": "Mozilla/5.0"},
        {"Host": "127.0.0.1:2375", "Origin": "http://127.0.0.1:2375"},
        {"Host": "[::1]:2375", "User-Agent": "Mozilla/5.0"},
    ],
)
def test_clients_and_own_pages_are_served(headers: Mapping[str, str]) -> None:
    assert not is_foreign({**LOCAL, **headers}, tls=False)


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "https://evil.example"},
        {"Origin": "null"},
        {"Origin": "http://localhost:8000"},
        {"Sec-Fetch-Site": "cross-site", "User-Agent": "Mozilla/5.0"},
        {"Host": "evil.example:2375", "User-Agent": "Mozilla/5.0"},
        {"Host": "evil.example:2375", "Origin": "http://evil.example:2375"},
    ],
)
def test_other_pages_are_refused(headers: Mapping[str, str]) -> None:
    assert is_foreign({**LOCAL, **headers}, tls=False)


def test_a_certificate_vouches_for_a_name() -> None:
    page = {"Host": "shoal.example.org:2376", "Origin": "https://shoal.example.org:2376"}
    assert not is_foreign(page, tls=True)
    assert is_foreign({**page, "Origin": "https://evil.example"}, tls=True)


@pytest.mark.parametrize("kind", ["application/json", "application/json; charset=utf-8", "Application/JSON"])
def test_json_is_taken(kind: str) -> None:
    check_json({"Content-Type": kind}, b"{}")


@pytest.mark.parametrize(
    "kind", ["text/plain", "application/x-www-form-urlencoded", "", "multipart/form-data"]
)
def test_what_pages_send_without_asking_is_refused(kind: str) -> None:
    check_json({"Content-Type": kind}, b"")  # as docker's client does where there is nothing to say
    with pytest.raises(InvalidArgument, match="must be 'application/json'"):
        check_json({"Content-Type": kind}, b"{}")


async def test_only_tcp_is_open_to_browsers(tmp_path) -> None:
    async def handler(_: web.Request) -> web.Response:
        return web.Response(text="OK")

    app = web.Application(middlewares=[errors_middleware, own_pages_only])
    app.router.add_get("/_ping", handler)
    runner = web.AppRunner(app)
    await runner.setup()
    path = str(tmp_path / "api.sock")
    tcp = web.TCPSite(runner, "127.0.0.1", 0)
    for site in (tcp, web.UnixSite(runner, path)):
        await site.start()
    port = tcp._server.sockets[0].getsockname()[1]
    page = {"Origin": "https://evil.example"}
    async with (
        ClientSession() as browser,
        browser.get(f"http://127.0.0.1:{port}/_ping", headers=page) as answer,
    ):
        assert answer.status == 403
        assert "web pages" in await answer.text()
    local = ClientSession(connector=UnixConnector(path))
    async with local as client, client.get("http://docker/_ping", headers=page) as answer:
        assert answer.status == 200
    await runner.cleanup()


LINK = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "document"}


@pytest.mark.parametrize(
    ("method", "path", "headers", "status"),
    [
        ("GET", "/ui/", LINK, 200),
        ("GET", "/ui", LINK, 200),
        ("GET", "/services", LINK, 403),
        ("GET", "/ui/api.js", LINK, 403),
        ("POST", "/ui/", LINK, 403),
        ("GET", "/ui/", LINK | {"Sec-Fetch-Dest": "iframe"}, 403),
        ("GET", "/ui/", LINK | {"Sec-Fetch-Mode": "no-cors"}, 403),
        ("GET", "/ui/", LINK | {"Host": "evil.example:2375"}, 403),
    ],
)
async def test_other_sites_may_link_to_the_page_and_to_nothing_else(
    method: str, path: str, headers: Mapping[str, str], status: int
) -> None:
    async def handler(_: web.Request) -> web.Response:
        return web.Response(text="OK")

    app = web.Application(middlewares=[errors_middleware, own_pages_only])
    app.router.add_route("*", path, handler)
    async with TestClient(TestServer(app)) as browser:
        assert (await browser.request(method, path, headers=headers)).status == status
