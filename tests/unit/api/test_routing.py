"""A path with a version in front leads where it leads without."""

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from manager.serving.routing import ignore_versions


async def _told(request: web.Request) -> web.Response:
    return web.Response(text=f"{request.path} {request.match_info.get('id', '')}")


async def test_versions_make_no_difference() -> None:
    app = web.Application()
    forwarded = web.Application()
    for each in (app, forwarded):
        each.router.add_get("/things/{id:.+}", _told)
        each.router.add_post("/things/create", _told)
    ignore_versions(forwarded)
    app.add_subapp("/forward", forwarded)
    ignore_versions(app)
    async with TestClient(TestServer(app)) as client:
        for version in ("", "/v1.50", "/forward", "/forward/v1.50"):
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
