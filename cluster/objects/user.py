"""Whom the cluster knows."""

from collections.abc import Iterable

from cluster.objects.base import Record
from cluster.rights import ROLES, Caller, Rights, digest

EVERYBODY = "*"
"""The user whose role holds for client certificates that bear no other user's name."""


class User(Record, frozen=True):
    """Somebody whose certificate bears this name, or who has the token."""

    name: str
    role: str = Rights.VIEWER.word
    stacks: tuple[str, ...] = ()
    """All that he sees and changes; none: every stack."""
    token: str = ""
    """The SHA-256 of his token."""
    created_at: int = 0

    def caller(self, address: str, name: str = "") -> Caller:
        """The user, who asks from there. A role that only a newer version knows allows nothing."""
        role = Rights[self.role.upper()] if self.role in ROLES else Rights.NONE
        return Caller(name or self.name, role, self.stacks, address)


def by_certificate(users: Iterable[User], name: str) -> User | None:
    """Whose certificate bears the name; None when that says nothing about his rights."""
    known = {user.name: user for user in users}
    return known.get(name) or known.get(EVERYBODY)


def by_token(users: Iterable[User], token: str) -> User | None:
    """Whose token it is."""
    wanted = digest(token)
    return next((user for user in users if user.token == wanted), None)


def team_stacks(users: Iterable[User]) -> frozenset[str]:
    """Return the stacks that are a team's: some deployer is limited to them. Without users there are none."""
    return frozenset(stack for user in users if user.role == Rights.DEPLOYER.word for stack in user.stacks)
