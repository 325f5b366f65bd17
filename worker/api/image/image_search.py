"""`GET /images/search` searches a registry."""

import msgspec
from aiohttp import web

from cluster.api.request import parse_filters
from cluster.api.rules import NODE_VIEWER, with_registry
from cluster.errors import InvalidArgument
from cluster.values.quantities import whole
from worker.api.http import add_route, answer
from worker.engine import Engine
from worker.images.distribution.auth import RegistryAuth
from worker.images.distribution.search import DEFAULT_LIMIT

_FILTERS = {"is-automated", "is-official", "stars"}


def routes(app: web.Application, engine: Engine) -> None:
    """Register the image search route."""

    async def search(request: web.Request) -> web.Response:
        wanted, limit = parse_filters(request, _FILTERS), _number("limit", request.query.get("limit") or "0")
        official = wanted.boolean("is-official")
        stars = max((_number("stars", text) for text in wanted.get("stars", ())), default=0)
        if wanted.boolean("is-automated"):
            return answer([])  # as in dockerd, nothing is automated any more, whatever an index says
        auth = RegistryAuth.of_client(request.headers.get("X-Registry-Auth", ""))
        results = await engine.images.search(request.query.get("term", ""), limit or DEFAULT_LIMIT, auth)
        return answer(
            [
                msgspec.structs.asdict(each) | {"is_automated": False}
                for each in results
                if each.star_count >= stars and official in (None, each.is_official)
            ]
        )

    add_route(app, "GET", "/images/search", search, with_registry(NODE_VIEWER))


def _number(name: str, text: str) -> int:
    number = whole(text)
    if number is None:
        raise InvalidArgument(f"invalid {name} {text!r}: it must be a whole number, not below 0")
    return number
