"""Parses a query's platforms, OCI JSON objects, as dockerd does since API version 1.48."""

from collections.abc import Sequence

import msgspec
from aiohttp import web

from cluster.api import field_case
from cluster.api.request import api_version
from cluster.errors import InvalidArgument, NotFound
from worker.images.oci.manifest import Platform, platform_of, provides
from worker.images.store import ImageStore

PLATFORMS = (1, 48)
"""From this API version on, most image requests may name a platform."""
_SEVERAL = (1, 52)


def asked_platforms(request: web.Request, name: str = "platform") -> tuple[Platform, ...]:
    """Return the query's platforms. Raises InvalidArgument for a bad one, or several before 1.52."""
    texts = [text for text in request.query.getall(name, []) if text]
    if len(texts) > 1 and api_version(request) < _SEVERAL:
        raise InvalidArgument(
            "multiple platform parameters are not supported in this API version; "
            "use API version 1.52 or later"
        )
    return tuple(_parsed(text) for text in texts)


def check_provided(images: ImageStore, names: Sequence[str], wanted: Sequence[Platform]) -> None:
    """Raise NotFound if an image provides none of the `wanted` platforms; an empty list accepts all."""
    for name in names if wanted else ():
        here = platform_of(images.document(images.get(name).id))
        if not any(provides(each, here) for each in wanted):
            raise NotFound(
                f"image with reference {name} was found but does not provide the specified platform "
                f"({', '.join(map(str, wanted))}): this node has it for {here}"
            )


def _parsed(text: str) -> Platform:
    try:
        platform = field_case.read(text, Platform)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise InvalidArgument(f"failed to parse platform: {error}") from error
    if platform is None or not (platform.os and platform.architecture):
        raise InvalidArgument("both OS and Architecture must be provided")
    return platform
