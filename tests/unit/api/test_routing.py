"""A path with a version in front leads where it leads without."""

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from manager.serving.routing import ignore_versions


async def _told(request: web.Request) -> web.Response:
    return web.Response(text=f"{request.path} {request.match_info.get('id', '')}")


async def test_versions_make_no_difference() -> None:
    app = web.Application()
    for prefix in ("", r"/v{api:\d{1,3}\.\d{1,3}}"):
        app.router.add_get(prefix + "/things/{id:.+}", _told)
        app.router.add_post(prefix + "/things/create", _told)
    ignore_versions(app)
    async with TestClient(TestServer(app)) as client:
        for version in ("", "/v1.50"):
            async with client.get(f"{version}/things/a/b%2Fc") as answer:
                assert await answer.text() == f"{version}/things/a/b/c a/b/c"
            async with client.post(f"{version}/things/create") as answer:
                assert await answer.text() == f"{version}/things/create "
            async with client.delete(f"{version}/things/a") as answer:
                assert (answer.status, answer.headers["Allow"]) == (405, "GET,HEAD")
            async with client.get(f"{version}/nothing") as answer:
                assert answer.status == 404
        async with client.get("/v1.x/things/a") as answer:
            assert answer.status == 404
