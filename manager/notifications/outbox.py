"""An outbox delivers one channel's news at the pace that its service allows, and around what it refuses.

A message that is refused for its content holds up no other. Its entries go alone. One that is refused alone
goes without users' text, and if that is refused too, it waits by itself and then begins again. Any other
failure is the server's or the network's: the whole channel waits, and nothing is split.
"""

import logging
from collections.abc import Sequence
from typing import NamedTuple

from cluster.objects.notifications import Channel
from cluster.seams import SECOND, Clock
from cluster.values.quantities import span
from manager.notifications.formats import Message, format_of, minimal
from manager.notifications.news import Delivery, News
from manager.notifications.outcome import RETRY, Outcome
from manager.notifications.send import empty_message, transmit

log = logging.getLogger("shoal.manager.notifications")

HEARTBEAT = 60 * SECOND
MAX_BACKOFF = 300 * SECOND
REMARK_SHOWN = 3600 * SECOND
MAX_QUIET_WAIT = 60 * SECOND
"""While the server asks for a longer wait, each round counts as a failed delivery."""
_ROUND = 3 * SECOND
"""No further message is begun after this time, as more urgent news may have come."""


class _Refusal(NamedTuple):
    """An entry was in a refused message, and goes alone from now on."""

    error: str
    minimal: bool = False
    """It was refused alone, so its next attempt is without users' text."""
    failures: int = 0
    """That was refused so many times."""
    due: int = 0


class Outbox:
    """An outbox keeps its channel's pace and refusals in memory."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._due = self._rested = clock.monotonic()
        """No request goes before the one time. At the other, the service allows a whole burst again."""
        self._refusals: dict[str, _Refusal] = {}
        self._remark = ("", 0)
        self._asked, self._asked_until = "", self._due
        """The server has asked to wait, in these words and until this time."""

    async def deliver(self, channel: Channel, cluster_id: str, news: Sequence[News]) -> Delivery:
        """Send as much of the news as may go now, the first first."""
        begun, empty = self._clock.monotonic(), empty_message(channel, cluster_id)
        if (news or channel.type == "heartbeat") and self._asked_until - begun > MAX_QUIET_WAIT:
            return Delivery(error=self._asked)
        if channel.type == "heartbeat":
            return await self._beat(channel, empty)
        waiting = {each.problem.key: each for each in news}
        self._refusals = {key: each for key, each in self._refusals.items() if key in waiting}
        delivered: set[str] = set()
        error = None
        while self._due <= self._clock.monotonic() < begun + _ROUND and (chosen := self._choose(waiting)):
            message = format_of(channel.type).filled(empty, chosen)
            keys = [each.problem.key for each in message.entries]
            outcome = await self._transmit(channel, message)
            self._pace(channel, outcome)
            error = outcome.error
            if outcome.refused:
                self._refused(keys, error)
            elif not error:
                delivered.update(keys)
                for key in keys:
                    del waiting[key]
                    self._arrived(channel, key)
        if error == "":
            error = next((each.error for each in self._refusals.values() if each.failures), "")
        remark, until = self._remark
        return Delivery(frozenset(delivered), error, remark if self._clock.monotonic() < until else "")

    async def _transmit(self, channel: Channel, message: Message) -> Outcome:
        outcome = await transmit(channel, message)
        now, asks = self._clock.monotonic(), f"the server asks to wait for {span(outcome.wait)}"
        self._asked, self._asked_until = "; ".join(filter(None, (outcome.error, asks))), now + outcome.wait
        if outcome.remark:
            self._remark = (outcome.remark, now + REMARK_SHOWN)
        return outcome

    async def _beat(self, channel: Channel, message: Message) -> Delivery:
        if self._clock.monotonic() < self._due:
            return Delivery()
        outcome = await self._transmit(channel, message)
        self._due = self._clock.monotonic() + max(outcome.wait, RETRY if outcome.error else HEARTBEAT)
        return Delivery(error=outcome.error)

    def _choose(self, waiting: dict[str, News]) -> list[News]:
        """Return what the next message may hold. What keeps failing comes after all else."""
        now, fresh = self._clock.monotonic(), _Refusal("")
        due = [key for key in waiting if self._refusals.get(key, fresh).due <= now]
        first = min(due, key=lambda key: self._refusals.get(key, fresh).failures, default="")
        if refusal := self._refusals.get(first):
            return [minimal(waiting[first]) if refusal.minimal else waiting[first]]
        return [waiting[key] for key in due if key not in self._refusals]

    def _pace(self, channel: Channel, outcome: Outcome) -> None:
        form, now = format_of(channel.type), self._clock.monotonic()
        self._rested = max(self._rested, now) + form.interval
        wait = RETRY if outcome.unreachable else outcome.wait
        self._due = max(self._rested - (form.burst - 1) * form.interval, now + wait)

    def _refused(self, keys: Sequence[str], error: str) -> None:
        for key in keys:
            before = self._refusals.get(key, _Refusal(error))
            if before.minimal:
                wait = min(RETRY << min(before.failures, 10), MAX_BACKOFF)
                self._refusals[key] = _Refusal(
                    error, False, before.failures + 1, self._clock.monotonic() + wait
                )
            else:
                self._refusals[key] = _Refusal(error, len(keys) == 1, before.failures)

    def _arrived(self, channel: Channel, key: str) -> None:
        if (refusal := self._refusals.pop(key, None)) and refusal.minimal:
            remark = f"a problem was sent without its text, which was refused: {refusal.error}"
            log.warning(remark, extra={"channel": channel.name})
            self._remark = (remark, self._clock.monotonic() + REMARK_SHOWN)
