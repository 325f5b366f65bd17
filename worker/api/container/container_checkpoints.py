"""`/containers/{id}/checkpoints` creates, lists and removes checkpoints; a start restores one."""

import msgspec
from aiohttp import web

from cluster.api.request import body
from cluster.api.rules import ADMIN, NODE_VIEWER
from worker.api.http import add_route, answer
from worker.containers.containers import Containers


class _Wanted(msgspec.Struct, frozen=True):
    """The body of a POST."""

    name: str = msgspec.field(default="", name="CheckpointID")
    folder: str = msgspec.field(default="", name="CheckpointDir")
    exit: bool = msgspec.field(default=False, name="Exit")


def routes(app: web.Application, containers: Containers) -> None:
    """Register the checkpoint routes."""

    async def create(request: web.Request) -> web.Response:
        wanted = await body(request, _Wanted)
        container = request.match_info["name"]
        await containers.checkpoint(container, wanted.name, wanted.folder, leave_running=not wanted.exit)
        return web.Response(status=201)

    async def index(request: web.Request) -> web.Response:
        names = containers.checkpoints(request.match_info["name"], request.query.get("dir", ""))
        return answer([{"Name": name} for name in names])

    async def remove(request: web.Request) -> web.Response:
        container, name = request.match_info["name"], request.match_info["checkpoint"]
        await containers.remove_checkpoint(container, name, request.query.get("dir", ""))
        return web.Response(status=204)

    add_route(app, "POST", "/containers/{name:.+}/checkpoints", create, ADMIN)
    add_route(app, "GET", "/containers/{name:.+}/checkpoints", index, NODE_VIEWER)
    add_route(app, "DELETE", "/containers/{name:.+}/checkpoints/{checkpoint}", remove, ADMIN)
