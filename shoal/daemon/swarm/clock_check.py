"""A node without a session compares its clock with the managers', so that both sides can name the cause."""

import asyncio
import logging

from cluster.errors import ShoalError
from cluster.seams import SECOND, Clock
from manager.guidance import SET_CLOCK, skew_text
from manager.rpc.clocks import skew_of
from shoal.daemon.swarm.member import Member

log = logging.getLogger("shoal.daemon.swarm")

INTERVAL = 10 * SECOND


class ClockCheck:
    """The check sends nothing while the node has a session, whose heartbeats carry its time."""

    def __init__(self, member: Member, clock: Clock) -> None:
        self._member = member
        self._clock = clock
        self._finding = ""

    @property
    def finding(self) -> str:
        """Return how the clocks differ and what to do, if that may be why the node has no session."""
        return self._finding if self._finding and not self._member.agents.has_session else ""

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            await self._clock.sleep(INTERVAL)
            before, self._finding = self._finding, await self._compare()
            if self._finding and not before:
                log.warning("a clock is wrong", extra={"reason": self._finding})

    async def _compare(self) -> str:
        member = self._member
        if member.membership is None or member.agents.has_session:
            return ""
        try:
            identity = member.store.identity()
        except (ShoalError, OSError):  # it is locked, joining or leaving
            return ""
        managers = [member.membership.nearest(each.address) for each in member.other_managers]
        skews = await asyncio.gather(*(skew_of(each, identity, self._clock) for each in managers))
        for manager, skew in zip(managers, skews, strict=True):
            if skew:
                return f"this node's clock is {skew_text(-skew)} that of manager {manager}: {SET_CLOCK}"
        return ""
