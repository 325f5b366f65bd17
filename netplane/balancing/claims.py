"""Tracks which service claims a virtual IP or a published port. It does no I/O.

When a resource passes from one service to another, this node may learn of the new owner first. While both
claim it, the later claim wins; if that is dropped, the earlier one applies again.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Generic, TypeVar

S = TypeVar("S")
K = TypeVar("K")
V = TypeVar("V")


class Claims(Generic[S, K, V]):
    """This table records which services (S) claim which resources (K), each with a value (V)."""

    def __init__(self) -> None:
        self._of_service: dict[S, Mapping[K, V]] = {}
        self._of_thing: dict[K, dict[S, V]] = {}
        """The latest claim comes last."""

    @property
    def services(self) -> Collection[S]:
        """Return the services that claim a resource."""
        return self._of_service.keys()

    def follow(self, service: S, now: Mapping[K, V]) -> Iterable[K]:
        """Replace a service's claims, and return the resources whose claim changed."""
        before = self._of_service.pop(service, {})
        if now:
            self._of_service[service] = now
        for thing in before.keys() - now.keys():
            del self._of_thing[thing][service]
            if not self._of_thing[thing]:
                del self._of_thing[thing]
        for thing, value in now.items():
            self._of_thing.setdefault(thing, {})[service] = value
        return [thing for thing in {**before, **now} if before.get(thing) != now.get(thing)]

    def get(self, thing: K) -> V | None:
        """Return the value of the latest claim on a resource, or None if no service claims it."""
        claims = self._of_thing.get(thing)
        return next(reversed(claims.values())) if claims else None
