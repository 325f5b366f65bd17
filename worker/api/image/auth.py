"""`/auth` checks credentials with a registry for `docker login`. The client stores them, not the node."""

import base64

import msgspec
from aiohttp import web

from cluster.api.request import body
from cluster.api.rules import VIEWER, with_registry
from cluster.errors import InvalidArgument
from worker.api.http import add_route, answer
from worker.engine import Engine
from worker.images.distribution.auth import RegistryAuth


class Login(msgspec.Struct, frozen=True):
    """A Login is the Engine API's AuthConfig."""

    username: str = ""
    password: str = ""
    auth: str = ""
    identitytoken: str = ""
    registrytoken: str = ""
    serveraddress: str = ""


def routes(app: web.Application, engine: Engine) -> None:
    """Register the route of `/auth`."""

    async def login(request: web.Request) -> web.Response:
        given = await body(request, Login)
        auth = RegistryAuth.decode(base64.urlsafe_b64encode(msgspec.json.encode(given)).decode())
        if auth is None:
            raise InvalidArgument("no credentials given: username and password are needed")
        await engine.images.login(given.serveraddress, auth)
        return answer({"Status": "Login Succeeded", "IdentityToken": ""})

    add_route(app, "POST", "/auth", login, with_registry(VIEWER))
