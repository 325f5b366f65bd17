"""Provides one timer for all of a Raft node's deadlines."""

import asyncio
from collections.abc import Callable
from typing import Protocol

SLACK = 0.001
"""The timer fires this many seconds late: a deadline counts once it has passed, and event loops round."""
NEVER = float("inf")

Kick = Callable[[], None]
"""This callback schedules a step of the node."""


class Scheduler(Protocol):
    """This is the part of an event loop that the node uses."""

    def call_soon(self, callback: Callable[[], None], /) -> object:
        """Run a callback in the loop's next iteration."""

    def call_later(self, delay: float, callback: Callable[[], None], /) -> asyncio.TimerHandle:
        """Run a callback after `delay` seconds."""


class Alarm:
    """The alarm rings soon after the earliest time that it was set to since it last rang.

    A later time changes nothing: the callback checks what is due, and sets the alarm again. So a deadline
    that moves with every message costs an occasional timer, not one per message.
    """

    def __init__(self, scheduler: Scheduler, now: Callable[[], float], ring: Callable[[], None]) -> None:
        self._scheduler = scheduler
        self._now = now
        self._ring = ring
        self._moment = NEVER
        self._timer: asyncio.TimerHandle | None = None

    def set(self, moment: float) -> None:
        """Ring at that moment (seconds, as `now` counts them) at the latest."""
        if moment < self._moment:
            self.cancel()
            self._moment = moment
            delay = max(0.0, moment - self._now()) + SLACK
            self._timer = self._scheduler.call_later(delay, self._rung)

    def _rung(self) -> None:
        self._moment, self._timer = NEVER, None
        self._ring()

    def cancel(self) -> None:
        """Cancel the alarm."""
        if self._timer is not None:
            self._timer.cancel()
        self._moment, self._timer = NEVER, None
