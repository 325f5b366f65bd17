"""The base struct of all specs, and the types that several of them use."""

from typing import Annotated

import msgspec

from cluster.spec.naming import engine_name

UNKNOWN_FIELDS = "~" * 31
"""Structs keep unknown fields under this name, never on the wire or the disk (`cluster.protocol.codec`).

Every encoding is searched for it. That is fast with a long name of a character that hardly occurs.
"""


class Spec(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    omit_defaults=True,
    repr_omit_defaults=True,
    rename=engine_name,
    gc=False,
):
    """Spec is the base of all structs that are encoded as Engine JSON.

    `unknown_fields` is the msgpack of the fields that a newer Shoal has stored in this struct.
    """

    unknown_fields: bytes = msgspec.field(default=b"", name=UNKNOWN_FIELDS)


Labels = dict[str, str]
AnyCase = Annotated[str, msgspec.Meta(extra={"case": "any"})]
"""Requests may write such a string in any case; it is kept in lower case (`cluster.api.field_case`)."""


class DriverConfig(Spec, frozen=True):
    """A driver config names a log or volume driver, with its options."""

    name: str = ""
    options: dict[str, str] | None = None
