"""Records which scale-to-zero services have traffic, as the nodes report it."""

import asyncio
from collections.abc import Iterable

from cluster.seams import SECOND, Clock

FRESH = 15 * SECOND
"""A report counts for this long; nodes report a service that is in use every five seconds."""


class ServiceActivity:
    """This class keeps the time of each service's latest traffic, until it expires."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._at: dict[str, int] = {}
        self._news = asyncio.Event()

    def note(self, services: Iterable[str]) -> None:
        """Record that these services have traffic."""
        now = self._clock.monotonic()
        self._at = {id: at for id, at in self._at.items() if now - at < FRESH}
        self._at.update(dict.fromkeys(services, now))
        self._news.set()

    def lately(self, service_id: str) -> bool:
        """Return whether a service had traffic recently."""
        at = self._at.get(service_id)
        return at is not None and self._clock.monotonic() - at < FRESH

    async def next(self) -> None:
        """Wait until traffic was reported since this last returned."""
        await self._news.wait()
        self._news.clear()
