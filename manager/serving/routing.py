"""The router finds the Engine API's routes regardless of the version in front of a path."""

from dataclasses import dataclass
from typing import Any, cast

from aiohttp import web

from cluster.api.request import split_version

FORWARD = "/forward"
"""A follower puts this before the path of a request that it forwards, and so before the version."""
_PRIVATE = "/internal/"
"""How paths begin that have no version."""


@dataclass(frozen=True, slots=True)
class _Asked:
    """What aiohttp reads of a request to find its route."""

    method: str
    path_safe: str

    @property
    def rel_url(self) -> "_Asked":
        return self


class _Router(web.UrlDispatcher):
    async def resolve(self, request: web.Request) -> Any:
        asked = request.rel_url.path_safe
        prefix = FORWARD if asked.startswith(f"{FORWARD}/") else ""
        version, path = split_version(asked.removeprefix(prefix))
        if version and not path.startswith(_PRIVATE):
            request = cast(web.Request, _Asked(request.method, prefix + path))
        return await super().resolve(request)


def ignore_versions(app: web.Application) -> None:
    """Find the route of `/v1.50/services` as that of `/services`.

    aiohttp finds a path by its fixed beginning. Where that is a parameter it tries one route after the other,
    which takes longer than all else that happens to a small request.
    """
    app.router.__class__ = _Router  # aiohttp offers no other way to choose the class
