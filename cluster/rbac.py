"""RBAC decides who may do what: this module has the roles, the tokens and a request's caller."""

import hashlib
import json
from collections.abc import Iterable, Mapping
from enum import IntEnum

import msgspec

from cluster.errors import Forbidden, InvalidArgument
from cluster.seams import Random
from cluster.values.stack_label import STACK as STACK

CALLER = "X-Shoal-Caller"
"""With this header a node names the caller to its manager, and a manager to the leader."""
SHARED = "shoal.shared"
"""Every stack may use the networks, secrets and configs that have this label."""
CERTIFICATE_OF = "shoal.acme.stack"
"""This label names the stack that may use a certificate which the cluster got for a team's host name. It is
not `STACK`, by which `docker stack rm` would remove the certificate."""
DIRECTORY = "shoal.acme.directory"
"""This label of a certificate's secret names the authority that issued it."""
_PREFIX = "shoal-"
_TOKEN_BITS = 160


class UserRole(IntEnum):
    """The RBAC roles are ordered: each may do all that those before it may."""

    NONE = 0
    VIEWER = 1
    DEPLOYER = 2
    OPERATOR = 3
    ADMIN = 4

    @property
    def word(self) -> str:
        """Return the role's name as users write it."""
        return self.name.lower()


ROLES = tuple(role.word for role in UserRole)
RIGHTS = ("exec", "cp", "forward", "run")
"""These rights lead into tasks. Admins have all of them, and other users those that they were given."""


def role_named(word: str) -> str:
    """Return a role's name in its stored form. Raises InvalidArgument."""
    if (known := word.strip().lower()) not in ROLES:
        raise InvalidArgument(f"invalid role {word!r}: {', '.join(ROLES[:-1])} or {ROLES[-1]}")
    return known


def rights_named(items: Iterable[str]) -> tuple[str, ...]:
    """Return rights in their stored form. Raises InvalidArgument."""
    named = {word.strip().lower() for word in items}
    if unknown := sorted(named - {*RIGHTS}):
        raise InvalidArgument(f"invalid right {unknown[0]!r}: {', '.join(RIGHTS[:-1])} or {RIGHTS[-1]}")
    return tuple(right for right in RIGHTS if right in named)


class Caller(msgspec.Struct, frozen=True, omit_defaults=True):
    """A caller is the user behind a request. `stacks`, if any, are its scope; `address` is its source."""

    name: str = ""
    role: int = UserRole.ADMIN
    stacks: tuple[str, ...] = ()
    address: str = ""
    allow: tuple[str, ...] = ()
    """The user was given these of `RIGHTS`."""

    def has_right(self, right: str) -> bool:
        """Return whether the caller has one of `RIGHTS`, in the stacks that it sees."""
        return self.may(UserRole.ADMIN) or (self.may(UserRole.VIEWER) and right in self.allow)

    def require_right(self, right: str) -> None:
        """Raise Forbidden unless the caller has one of `RIGHTS`."""
        if not self.has_right(right):
            rights = ",".join(rights_named((*(each for each in self.allow if each in RIGHTS), right)))
            raise Forbidden(
                f"{self.name or 'you'} may not do this: it takes the right {right}, which an admin gives "
                f"with `shoal user update {self.name or 'NAME'} --allow {rights}`"
            )

    def may(self, rights: UserRole) -> bool:
        """Return whether the caller has at least this role."""
        return self.role >= rights

    def require(self, rights: UserRole, *, everywhere: bool = False) -> None:
        """Raise Forbidden unless the caller has the role; with `everywhere`, for all stacks."""
        if not self.may(rights):
            raise Forbidden(f"{self.name or 'you'} may not do this: it takes the role {rights.word}")
        if everywhere and self.stacks:
            raise Forbidden(f"{self.name} may not do this: it concerns more than {_stacks(self.stacks)}")

    def covers(self, other: "Caller") -> bool:
        """Return whether this caller may do and see all that the other one may."""
        sees_all = not self.stacks or (bool(other.stacks) and {*other.stacks} <= {*self.stacks})
        has_all = all(self.has_right(right) for right in RIGHTS if other.has_right(right))
        return self.role >= other.role and sees_all and has_all

    def header(self) -> str:
        """Return the caller as the value of the header `CALLER`."""
        return json.dumps(msgspec.to_builtins(self))


SHOAL = Caller()
"""This caller is Shoal itself, or a client of a node whose version has no RBAC."""


def caller_in(header: str | None) -> Caller:
    """Return the caller that a node or manager names in the header. Raises Forbidden if it is unreadable."""
    if header is None:
        return SHOAL
    try:
        return msgspec.json.decode(header, type=Caller)
    except msgspec.MsgspecError as error:
        raise Forbidden(f"the header {CALLER} can't be read: {error}") from error


def _stacks(names: tuple[str, ...]) -> str:
    return f"the stack{'s' if len(names) > 1 else ''} {', '.join(names)}"


def owner_label(volume: str, service_labels: Mapping[str, str]) -> dict[str, str]:
    """Return the label that says whose a service's volume is, if its name could be that of two stacks."""
    stack = service_labels.get(STACK, "")
    return {STACK: stack} if stack and volume.startswith(f"{stack}_") and volume.count("_") > 1 else {}


def new_token(rng: Random) -> str:
    """Return a new random user token."""
    return f"{_PREFIX}{rng.getrandbits(_TOKEN_BITS):0{_TOKEN_BITS // 4}x}"


def is_token(text: str) -> bool:
    """Return whether the text has the prefix of Shoal's tokens."""
    return text.startswith(_PREFIX)


def digest(token: str) -> str:
    """Return a token's SHA-256, which is all that is stored of it."""
    return hashlib.sha256(token.encode()).hexdigest()
