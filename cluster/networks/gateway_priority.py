"""A service's network has its gateway priority as a driver option, as the Engine API has no field for it."""

from collections.abc import Mapping

from cluster.errors import InvalidArgument
from cluster.values.quantities import whole

GW_PRIORITY = "shoal.gw-priority"


def gateway_priority(options: Mapping[str, str] | None) -> int:
    """Return the priority in an endpoint's driver options, or 0. Raises InvalidArgument."""
    text = (options or {}).get(GW_PRIORITY, "0")
    number = whole(text.removeprefix("-"))
    if number is None:
        raise InvalidArgument(f"invalid value {text!r} of {GW_PRIORITY}: write a whole number")
    return -number if text.startswith("-") else number
