"""Simulates a packet's path through other programs' chains, without sending it.

A packet must pass every base chain at its hook, so one drop is enough. If a rule matches on something unknown
here (a port, a limit, a mark), the answer is "perhaps" and not a guess.
"""

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

from netplane.firewalls.ruleset import Chain, Condition, Rule, Table, Verdict

_THROUGH = Verdict.CONTINUE
_ANY_CLIENT = "49152"
"""Clients, and VXLAN, have ports of this kind, never one below 1024."""
_LOOPBACK = ("lo",)
_ENDS = (Verdict.DROP, Verdict.REJECT)


@dataclass(frozen=True)
class Packet:
    """This describes the first packet of a connection; "" and 0 mean that a field is unknown."""

    hook: str  # input: to this host, forward: through it
    protocol: str = ""
    port: int = 0
    link_in: str = ""
    link_out: str = ""
    source: str = ""
    destination: str = ""
    state: str = "new"
    translated: bool = False  # its destination was another one before

    @property
    def ipv6(self) -> bool:
        """Return whether the packet is IPv6; it counts as IPv4 if neither address is known."""
        return ":" in self.source + self.destination

    def told(self, what: str) -> str:
        """Return the packet's value for a condition's field, or "" if it is unknown."""
        return {
            "link in": self.link_in,
            "link out": self.link_out if self.hook == "forward" else "none",
            "protocol": self.protocol,
            "family": "ipv6" if self.ipv6 else "ipv4",
            "port": str(self.port or ""),
            "source port": _ANY_CLIENT,
            "source": self.source,
            "destination": self.destination,
            "routing header": "none",
            "destination type": "local" if self.hook == "input" else "unicast",
        }.get(what, "")

    def states(self, what: str) -> set[str]:
        """Return the packet's conntrack states or status. iptables counts DNAT among the states."""
        translated = {"dnat"} if self.translated else set()
        return {self.state, *translated} if what == "state" else translated


@dataclass(frozen=True)
class Obstacle:
    """An obstacle is a chain that blocks a packet. If `sure` is False, that depends on unknown fields."""

    table: Table
    chain: Chain
    verdict: Verdict
    sure: bool

    @property
    def where(self) -> str:
        """Return the chain's name, for use in a message."""
        if self.table.tool:
            return f"the chain {self.chain.name} of {self.table.tool.partition('-')[0]}"
        return f"the chain {self.chain.name} of the nftables table {self.table.family} {self.table.name}"


def stopped(tables: Iterable[Table], packet: Packet) -> Obstacle | None:
    """Return the chain that blocks a packet or may block it; None if there is none."""
    perhaps = None
    for table in tables:
        if table.family not in ("inet", "ip6" if packet.ipv6 else "ip"):
            continue
        for chain in table.at(packet.hook):
            endings = _endings(table, chain, packet)
            if _THROUGH in endings:
                endings = (endings - {_THROUGH}) | {chain.policy}
            ends = sorted(endings.intersection(_ENDS))
            if ends and not endings.difference(_ENDS):
                return Obstacle(table, chain, ends[0], sure=True)
            if ends or Verdict.UNKNOWN in endings:
                perhaps = perhaps or Obstacle(table, chain, ends[0] if ends else Verdict.DROP, sure=False)
    return perhaps


def _endings(table: Table, chain: Chain, packet: Packet) -> set[Verdict]:
    """All that may become of a packet in a chain; CONTINUE: it comes out of it again."""
    endings: set[Verdict] = set()
    for rule in chain.rules:
        holds = _holds(rule, packet)
        if holds is False or rule.verdict is Verdict.CONTINUE:
            continue
        if rule.verdict in (Verdict.JUMP, Verdict.GOTO):
            target = table.chains.get(rule.target)
            inner = _endings(table, target, packet) if target is not None else {Verdict.UNKNOWN, _THROUGH}
            endings |= inner - {_THROUGH}
            if _THROUGH in inner and rule.verdict is Verdict.JUMP:
                continue
            endings |= inner
        else:
            endings.add(_THROUGH if rule.verdict is Verdict.RETURN else rule.verdict)
        if holds:
            return endings
    return endings | {_THROUGH}


def _holds(rule: Rule, packet: Packet) -> bool | None:
    """Whether a packet meets a rule's conditions; None: perhaps."""
    results = [_meets(each, packet) for each in rule.conditions]
    return False if False in results else None if None in results else True


def _meets(condition: Condition, packet: Packet) -> bool | None:
    if condition.what in ("state", "status"):
        return bool(packet.states(condition.what).intersection(condition.values)) != condition.negated
    told = packet.told(condition.what)
    if condition.values == _LOOPBACK and not told:  # what comes from elsewhere comes by another link
        return condition.negated
    if not told:
        return None
    return any(_is(condition.what, told, value) for value in condition.values) != condition.negated


def _is(what: str, told: str, value: str) -> bool:
    if what in ("link in", "link out"):
        return told.startswith(value[:-1]) if value.endswith("*") else told == value
    if what in ("port", "source port"):
        first, _, last = value.partition("-")
        return value == told or (first.isdecimal() and int(first) <= int(told) <= int(last or first))
    if what in ("source", "destination"):
        return _within(told, value)
    return told == value


def _within(address: str, value: str) -> bool:
    known = ipaddress.ip_address(address)
    try:
        first, _, last = value.partition("-")
        if last:
            low, high = ipaddress.ip_address(first), ipaddress.ip_address(last)
            return known.version == low.version and int(low) <= int(known) <= int(high)
        return known in ipaddress.ip_network(value, strict=False)
    except ValueError:  # a name
        return False
