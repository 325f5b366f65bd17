"""Find the part of a service, network, secret or config that is to blame when the whole is refused."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from cluster.errors import ShoalError

Place = tuple[str | int, ...]
"""Keys and numbers of items, from the outside in."""
Make = Callable[[Any], object]  # type: ignore[explicit-any]
"""Makes something of a value, or refuses it with a ShoalError."""


def refusal(make: Make, value: object) -> str:
    """Return the message with which `make` refuses a value; "" if it accepts it."""
    try:
        make(value)
    except ShoalError as error:
        return str(error)
    return ""


def blame(make: Make, value: object) -> Iterator[tuple[Place, str]]:
    """Yield the place and the message of each mistake within a value.

    Each part of a refused mapping or list is tried alone. If that brings the same refusal, the parts are to
    blame, and within them their parts; if not, it is the way in which they go together.
    """
    message = refusal(make, value)
    if not message:
        return
    parts: list[tuple[str | int, object, Make]] = []
    if isinstance(value, dict):
        parts = [(key, part, partial(_inside, make, key)) for key, part in value.items()]
    elif isinstance(value, list):
        parts = [(number, part, lambda inner: make([inner])) for number, part in enumerate(value)]
    mistakes = [((key, *place), inner) for key, part, alone in parts for place, inner in blame(alone, part)]
    if any(inner == message for _, inner in mistakes):
        yield from mistakes
    else:
        yield (), message


def _inside(make: Make, key: str, value: object) -> object:
    return make({key: value})
