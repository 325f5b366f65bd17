"""A service's network policy says who may connect to which of its ports; the rest is dropped. In a stack,
names are those of its own services."""

import functools
import re
from collections.abc import Iterable
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Form, Labels, Option, Who
from cluster.values.ports import Protocol

LABEL = "shoal.allow"
EVERYBODY, OF_STACK = "*", "stack:"
MAX_LENGTH = 8192
"""The label has at most so many characters."""
NOT_ENFORCED = (
    f"label {LABEL} can't be enforced in the networks host and bridge: "
    "put the service into an overlay network"
)

_PORTS = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?(?:/(tcp|udp|sctp))?")
_CALLER = re.compile(r"\*|(?:stack:)?[a-zA-Z0-9][a-zA-Z0-9_.-]*")
_LAST_PORT = 65535


class Rule(NamedTuple):
    """A rule opens the ports from `first` to `last` to its callers: `NAME`, `stack:NAME` or `*`."""

    first: int
    last: int
    protocol: Protocol
    callers: tuple[str, ...]

    def __str__(self) -> str:
        ports = str(self.first) if self.first == self.last else f"{self.first}-{self.last}"
        protocol = "" if self.protocol is Protocol.TCP else f"/{self.protocol}"
        return f"{ports}{protocol}={'+'.join(self.callers)}"

    def covers(self, protocol: str, port: int) -> bool:
        """Return whether the rule speaks of a port."""
        return protocol == self.protocol and self.first <= port <= self.last


def read(text: str) -> tuple[Rule, ...]:
    """Return the rules of a label with this text, at least one. Raises InvalidArgument."""
    if len(text) > MAX_LENGTH:
        raise InvalidArgument(f"it has {len(text)} characters; at most {MAX_LENGTH} are taken")
    return tuple(_rule(part.strip()) for part in text.split(","))


@functools.lru_cache(1024)
def rules(text: str) -> tuple[Rule, ...]:
    """Return the rules of a stored label. One that means nothing is older than this feature, and has none."""
    try:
        return read(text)
    except InvalidArgument:
        return ()


def policy(labels: Labels) -> str:
    """Return the network policy that a service's labels state; "" if they state none."""
    text = (labels or {}).get(LABEL, "")
    return text if 0 < len(text) <= MAX_LENGTH and rules(text) else ""


def rules_text(given: Iterable[Rule]) -> str:
    """Return the text of a label that states these rules."""
    return ",".join(map(str, given))


def called(name: str, stack: str, asked_in: str) -> tuple[str, ...]:
    """Return the callers that mean a service, by its whole name and stack, in a rule of the stack
    `asked_in`."""
    names = [EVERYBODY, *([OF_STACK + stack] if stack else [])]
    if not asked_in:
        names.append(name)
    elif stack == asked_in and name.startswith(f"{stack}_"):
        names.append(name.removeprefix(f"{stack}_"))
    return tuple(names)


def _rule(part: str) -> Rule:
    ports, equals, who = part.partition("=")
    match = _PORTS.fullmatch(ports.strip())
    if match is None or not equals:
        raise InvalidArgument(
            f"{part[:80]!r} is no rule: write PORT=WHO, such as 5432=api+stack:monitoring, "
            "8000-8099=web or 53/udp=*"
        )
    first, last = int(match[1]), int(match[2] or match[1])
    if not 1 <= first <= last <= _LAST_PORT:
        raise InvalidArgument(f"in {part[:80]!r}, ports go upwards from 1 to {_LAST_PORT}")
    callers = tuple(dict.fromkeys(each.strip() for each in who.split("+")))
    for caller in callers:
        if not _CALLER.fullmatch(caller):
            raise InvalidArgument(
                f"{caller[:80]!r} in {part[:80]!r} names nobody: write a service's name, "
                f"{OF_STACK}NAME or {EVERYBODY}, with + between them"
            )
    return Rule(first, last, Protocol(match[3] or "tcp"), callers)


_ALLOW = Option(
    LABEL,
    read,
    "Network policy: who may connect to a port; nobody else may",
    "5432=api+stack:monitoring",
    form=Form.LIST,
    on_nodes=True,
    from_flag=lambda text: rules_text(read(text)),
)
NETWORK_POLICY = Extension(
    "Network policy", "how-to/networks.md#restrict-who-may-connect", [_ALLOW], who=Who.TEAM
)
