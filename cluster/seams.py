"""Time and randomness are injected through these small protocols.

The daemons pass the real ones; the simulator passes virtual ones, so that the same code runs under both.
"""

import time
from typing import Protocol

SECOND = 1_000_000_000
MILLISECOND = 1_000_000


class Clock(Protocol):
    """A clock gives the time in integer nanoseconds."""

    def now(self) -> int:
        """Return the wall time in nanoseconds since the Unix epoch, for timestamps that users see."""

    def monotonic(self) -> int:
        """Return monotonic nanoseconds since an arbitrary start, for every interval and deadline."""

    async def sleep(self, nanoseconds: int) -> None:
        """Return after that many nanoseconds; zero or less yields once."""


class SystemClock:
    """The system clock reads the machine's real time."""

    def now(self) -> int:
        """Return nanoseconds since the epoch."""
        return time.time_ns()

    def monotonic(self) -> int:
        """Return nanoseconds of the monotonic clock."""
        return time.monotonic_ns()

    async def sleep(self, nanoseconds: int) -> None:
        """Sleep on the running asyncio loop."""
        import asyncio  # commands, which only need units of time, start sooner without it

        await asyncio.sleep(max(0, nanoseconds) / SECOND)


class Random(Protocol):
    """Shoal uses this part of `random.Random`: `SystemRandom` in daemons, a seeded one in simulation."""

    def random(self) -> float:
        """Return a float in [0, 1)."""

    def randrange(self, stop: int, /) -> int:
        """Return an integer in [0, stop)."""

    def getrandbits(self, k: int, /) -> int:
        """Return k random bits."""


def system_random() -> Random:
    """Return randomness fit for identifiers and secrets."""
    import random  # as asyncio above

    return random.SystemRandom()
