"""The cluster's users have RBAC roles, and authenticate with tokens or client certificates."""

from collections.abc import Iterable
from typing import NamedTuple

from cluster.objects.base import Record
from cluster.rbac import ROLES, WILDCARD, Caller, Teams, UserRole, digest

EVERYBODY = "*"
"""This user's role applies to client certificates that name no other user."""


class User(Record, frozen=True):
    """A user authenticates with a client certificate of this name, or with the token."""

    name: str
    role: str = UserRole.VIEWER.word
    stacks: tuple[str, ...] = ()
    """The user sees and changes only these stacks; empty: every stack."""
    token: str = ""
    """This is the SHA-256 of the user's token."""
    created_at: int = 0
    expires_at: int = 0
    """The token expires at this time (Unix time, ns); 0: never."""
    lifetime: int = 0
    """A new token is valid for this long, in ns; 0: for ever."""
    removed: bool = False
    """The user was removed; the name is kept so that a certificate with it is refused."""
    allow: tuple[str, ...] = ()
    """The user has these of the rights that lead into tasks (`cluster.rbac.RIGHTS`)."""
    patterns: tuple[str, ...] = ()
    """These of `stacks` are patterns. They stand there, too, or an earlier release would see no limit."""
    other_deadlines: tuple[int, ...] = ()
    """`expires_at` had these values by other clocks, one of which may turn out to be the right one."""

    def expired(self, now: int) -> bool:
        """Return whether the user's token has expired."""
        return 0 < self.expires_at <= now

    def caller(self, address: str, name: str = "") -> Caller:
        """Return the user as a caller from that address. A role of a newer version allows nothing."""
        role = UserRole[self.role.upper()] if self.role in ROLES else UserRole.NONE
        return Caller(name or self.name, role, self.stacks, address, self.allow, self.patterns)


def by_certificate(users: Iterable[User], name: str) -> User | None:
    """Return the user that a certificate's common name maps to, else the user `*`, else None."""
    known = {user.name: user for user in users}
    return known.get(name) or known.get(EVERYBODY)


def by_token(users: Iterable[User], token: str) -> User | None:
    """Return the user who has this token, or None."""
    wanted = digest(token)
    return next((user for user in users if user.token == wanted), None)


class Credential(NamedTuple):
    """A credential is what a client presented: a token, or else a certificate with this common name."""

    token: str = ""
    name: str = ""


def caller_with(users: Iterable[User], credential: Credential, now: int, address: str = "") -> Caller | None:
    """Return the caller that a credential authenticates; None for an unknown or expired token."""
    if credential.token:
        user = by_token(users, credential.token)
        return None if user is None or user.expired(now) else user.caller(address)
    user = by_certificate(users, credential.name)
    return user.caller(address, credential.name) if user else Caller(credential.name, address=address)


def with_removed(users: tuple[User, ...], removed: Iterable[str]) -> tuple[User, ...]:
    """Return the users as nodes know them: the removed ones too, with a role that allows nothing."""
    present = {user.name for user in users}
    gone = (name for name in removed if name not in present)
    return (*users, *(User(name=name, role=UserRole.NONE.word, removed=True) for name in gone))


_NO_TEAMS = Teams()


def is_kept_apart(users: Iterable[User], stack: str, other: str) -> bool:
    """Tell whether some user, also a viewer, sees `stack` but must not learn the names in `other`."""
    scopes = (user.caller("").stacks for user in users if user.stacks)
    return any(stack in scope and other not in scope for scope in scopes)


def team_stacks(users: Iterable[User]) -> frozenset[str]:
    """Return the stacks that are a team's: some deployer is limited to them. Without users there are none."""
    if not users:
        return _NO_TEAMS
    deployers = (user for user in users if user.role == UserRole.DEPLOYER.word)
    return Teams(
        stack
        for user in deployers
        for stack in user.stacks
        if stack in user.patterns or not stack.endswith(WILDCARD)
    )
