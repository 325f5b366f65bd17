"""These are the messages of `shoal compose pull`."""

from typing import Annotated

import msgspec


class WantedPulls(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """`Images` maps each tag to the caller's X-Registry-Auth for it, which may be empty and is not stored."""

    images: Annotated[dict[str, str], msgspec.Meta(max_length=1000)] = {}


class Pulled(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A tag has a `Digest` or an `Error`. `Newer`: a deployed service has another image of this name."""

    image: str
    digest: str = ""
    newer: bool = False
    error: str = ""
