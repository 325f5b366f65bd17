"""RBAC decides who may do what: this module has the roles, the tokens and a request's caller."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from enum import IntEnum
from functools import cached_property

import msgspec

from cluster.errors import Forbidden, InvalidArgument
from cluster.seams import Random
from cluster.values.stack_label import STACK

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
WILDCARD = "*"
_WILD_PART = re.compile(r"[A-Za-z0-9-]+")
"""The `*` of a pattern stands for this. Without an underscore, each name has one possible owner."""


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


def matches(pattern: str, stack: str) -> bool:
    """Return whether a pattern such as `shop-pr-*` has a stack, or all stacks of another pattern."""
    prefix = pattern.removesuffix(WILDCARD)
    if stack == pattern or not stack.startswith(prefix):
        return stack == pattern
    return _WILD_PART.fullmatch(stack[len(prefix) :].removesuffix(WILDCARD)) is not None


def stack_by_pattern(pattern: str, name: str) -> str:
    """Return the pattern's stack that a name such as `shop-pr-1_web` begins with, in any case; else ""."""
    prefix = pattern.removesuffix(WILDCARD)
    part, underscore, _ = name[len(prefix) :].partition("_")
    fits = underscore and name[: len(prefix)].lower() == prefix.lower() and _WILD_PART.fullmatch(part)
    return prefix + part if fits else ""


class Stacks(tuple[str, ...]):
    """A user's stacks as they were granted. `stack in stacks` is the one rule for which of them it may use.

    Only the entries in `patterns` are patterns. Earlier releases took any text as a name, also with a `*`.
    """

    patterns: tuple[str, ...]

    def __new__(cls, entries: Iterable[str] = (), patterns: Iterable[str] = ()) -> "Stacks":
        """Make the stacks of these entries. A pattern that is no entry grants nothing."""
        stacks = super().__new__(cls, entries)
        stacks.patterns = tuple(each for each in patterns if tuple.__contains__(stacks, each))
        return stacks

    def __contains__(self, stack: object) -> bool:
        return super().__contains__(stack) or _any_matches(self.patterns, stack)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, tuple) and (tuple(self), self.patterns) == (tuple(other), patterns_of(other))

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = tuple.__hash__


class Teams(frozenset[str]):
    """The stacks of all teams: `in` also finds those of the entries that end in `*`."""

    @cached_property
    def patterns(self) -> tuple[str, ...]:
        """Return the entries that are patterns."""
        return tuple(sorted(each for each in self if each.endswith(WILDCARD)))

    def __contains__(self, stack: object) -> bool:
        return super().__contains__(stack) or (bool(self.patterns) and _any_matches(self.patterns, stack))


def _any_matches(patterns: tuple[str, ...], stack: object) -> bool:
    return isinstance(stack, str) and any(matches(each, stack) for each in patterns)


def patterns_of(stacks: Iterable[str]) -> tuple[str, ...]:
    """Return the patterns among these stacks. A plain collection has only names."""
    return stacks.patterns if isinstance(stacks, Stacks | Teams) else ()


def has_prefix(name: str, stacks: tuple[str, ...]) -> bool:
    """Return whether a name begins with one of these stacks and an underscore."""
    possible = (*stacks, *(stack_by_pattern(each, name) for each in patterns_of(stacks)))
    return any(stack and name.startswith(f"{stack}_") for stack in possible)


class Caller(msgspec.Struct, frozen=True, omit_defaults=True):
    """A caller is the user behind a request. `stacks`, if any, are its scope; `address` is its source."""

    name: str = ""
    role: int = UserRole.ADMIN
    stacks: tuple[str, ...] = ()
    address: str = ""
    allow: tuple[str, ...] = ()
    """The user was given these of `RIGHTS`."""
    patterns: tuple[str, ...] = ()
    """These of `stacks` are patterns. An earlier release takes them as names, and so grants less."""

    def __post_init__(self) -> None:
        """Make `stacks` follow the patterns, however the caller was made or decoded."""
        if patterns := self.patterns or patterns_of(self.stacks):
            stacks = Stacks(self.stacks, patterns)
            msgspec.structs.force_setattr(self, "stacks", stacks)
            msgspec.structs.force_setattr(self, "patterns", stacks.patterns)

    def may_use(self, stack: str) -> bool:
        """Return whether the stack is within the caller's scope."""
        return not self.stacks or stack in self.stacks

    def may_use_all(self, pattern: str) -> bool:
        """Return whether all stacks of a pattern are within the caller's scope."""
        return not self.stacks or _any_matches(self.patterns, pattern)

    def require_stack(self, stack: str, doing: str = "use stack", only: str = "only") -> None:
        """Raise Forbidden unless the stack is within the caller's scope."""
        if not self.may_use(stack):
            granted = f"{only} {', '.join(self.stacks)}{self.pattern_hint(stack)}"
            raise Forbidden(f"{self.name} may not {doing} {stack}, {granted}")

    def pattern_hint(self, stack: str) -> str:
        """Return, as the end of a refusal, why an entry that looks as if it had the stack does not."""
        for entry in self.stacks:
            if entry.endswith(WILDCARD) and stack.startswith(entry[:-1]):
                if entry in self.patterns:
                    return ". The * stands for one or more letters, digits or hyphens"
                return (
                    f". {entry} is a plain name here: it is a socket's, or an older version of Shoal "
                    "has stored it or passed it on. "
                    f"`shoal user update NAME --stack '{entry}'` grants a pattern"
                )
        return ""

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
        sees_all = not self.stacks or (
            bool(other.stacks)
            and all(map(self.may_use, other.stacks))
            and all(map(self.may_use_all, other.patterns))
        )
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
