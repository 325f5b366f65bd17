"""The routes of a real node: shoald's, and those of its manager."""

import re
from typing import Any, cast

from aiohttp import web

from manager.api.app import engine_app
from manager.serving.guard import Bounds, Guard
from shoal.daemon.api import app as daemon_api
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.settings.config import DaemonConfig

_VERSION = "/v{"


class Anything:
    """Stands for parts of a node that are only held while routes are added, never asked."""

    def __getattr__(self, name: str) -> "Anything":
        return self

    def __call__(self, *_: object, **__: object) -> "Anything":
        return self

    def __truediv__(self, name: str) -> "Anything":
        return self


def manager_app() -> web.Application:
    """A manager's application."""
    return engine_app(cast(Any, Anything()))


def node_app() -> web.Application:
    """shoald's application."""
    part, swarm = cast(Any, Anything()), cast(Any, Anything())
    swarm.proxy = ManagerProxy()
    return daemon_api.node_app(
        swarm,
        part,
        part,
        part,
        Guard(Bounds()),
        clock=part,
        counts=part,
        tracer=part,
        web_page=DaemonConfig(data_root="/nowhere", exec_root="/nowhere").web_page,
        web_port=part,
        logins=part,
    )


def routes_of(app: web.Application) -> set[str]:
    """`METHOD /path` for each route without a version in its path; parameters have no names: `{}`."""
    found = set()
    for route in app.router.routes():
        path = route.resource.canonical if route.resource else ""
        if path == "/networks/":  # dockerd's second spelling of one operation
            path = "/networks"
        if not path.startswith((_VERSION, "/internal/")):
            found.add(f"{route.method} {plain(path)}")
    return found


def plain(path: str) -> str:
    """A path with its parameters unnamed: `/nodes/{}/update`."""
    return re.sub(r"\{[^}]*\}", "{}", path)
