"""The agent passes the cluster's users to the daemon, and reports their last requests to the leader."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Protocol

from cluster.protocol.messages import UsersChanged, UsersSeen
from cluster.seams import SECOND, Clock
from worker.agent.find_leader import Channel, SessionClosed

REPORT_INTERVAL = 2 * SECOND


class Users(Protocol):
    """This interface keeps the RBAC users for this node's API."""

    def session_opened(self) -> None:
        """Note that a session has begun, whose leader has yet to tell of the users."""

    def told(self, message: UsersChanged) -> None:
        """Replace the known users with those in the message."""

    async def last_used(self) -> Mapping[str, int]:
        """Return when each user made the latest request here (Unix time, ns)."""


async def tell_uses(channel: Channel, users: Users, clock: Clock) -> None:
    """Report each user's last request time, and then the changes, until the session closes."""
    sent: Mapping[str, int] = {}
    with suppress(SessionClosed):  # the session's own loop reports it
        while True:
            times = await users.last_used()
            if news := {name: time for name, time in times.items() if sent.get(name) != time}:
                await channel.send(UsersSeen(times=news))
            sent = times
            await clock.sleep(REPORT_INTERVAL)
