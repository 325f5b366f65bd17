"""Sends the users to every node, and collects from the nodes when each was last active."""

from collections.abc import Iterable, Mapping

from cluster.objects.user import User, with_removed
from cluster.protocol.messages import UsersChanged
from cluster.seams import Clock
from manager.dispatcher.session import Session
from manager.store import View


class Users:
    """This class holds the users as sent in this term of leadership, and their last activity."""

    def __init__(self, view: View, clock: Clock) -> None:
        self._clock = clock
        self._told = _message(view)
        self.last_used: Mapping[str, int] = {}
        """These are Unix times in ns by user name. They are not stored: nodes resend them in each session."""

    def opened(self, session: Session) -> None:
        """Send the users to a new session."""
        session.send(self._told)

    def follow(self, view: View, sessions: Iterable[Session]) -> None:
        """Send the users to all sessions if they changed."""
        message = _message(view)
        if message.users != self._told.users:
            self._told = message
            for session in sessions:
                self.opened(session)

    def seen(self, times: Mapping[str, int]) -> None:
        """Record a node's report of when users made their latest requests there."""
        self.last_used = latest_uses(self._told.users, self.last_used, times, self._clock.now())


def latest_uses(
    users: Iterable[User], known: Mapping[str, int], told: Mapping[str, int], now: int
) -> dict[str, int]:
    """Return the later of both times for each user. A node's clock that runs ahead counts as `now`."""
    times = ((user.name, max(known.get(user.name, 0), min(told.get(user.name, 0), now))) for user in users)
    return {name: time for name, time in times if time}


def _message(view: View) -> UsersChanged:
    cluster = view.cluster()
    if cluster is None:
        return UsersChanged()
    return UsersChanged(users=with_removed(cluster.users, cluster.removed_users), version=cluster.version)
