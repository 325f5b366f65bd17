"""These messages write a sandbox's filter (`netplane.policy.filters`) into its namespace. Pure.

The receiver checks, so that it does not matter by which way a packet came: a service's address, the bridge or
the fast path. Packets of connections that exist meet one rule of a policy. Users' words reach no rule: only
numbers and addresses do. The table is one of its own, which stays when the others are written anew.
"""

import ipaddress
import socket
from collections.abc import Iterable

from cluster.extensions.network_policy import EVERYBODY
from netplane.kernel.netlink import nft
from netplane.kernel.netlink import nft_expressions as ex
from netplane.policy.filters import TRUSTED, WALL, Filter, Shape, callers_set
from netplane.sandbox.builder import LOOPBACK

TABLE = "shoal_policy"
_WALL, _INPUT, _ENTERED, _PORTS = "wall", "input", "entered", "ports"
_BEFORE_REASSEMBLY = -450
_LINK_LOCAL = "fe80::/10"


def whole(wanted: Filter | None, *, had_ipv6: bool) -> list[bytes]:
    """Return the messages that put a filter, or none, in the place of any that is there."""
    ipv6 = had_ipv6 or (wanted is not None and wanted.shape.ipv6)
    messages = [
        each(TABLE, family) for family in _families(ipv6=ipv6) for each in (nft.table, nft.delete_table)
    ]
    if wanted is None:
        return messages
    for family in _families(ipv6=wanted.shape.ipv6):
        messages.append(nft.table(TABLE, family))
        for name, addresses in wanted.sets.items():
            kind = _kind(name, family)
            messages.append(nft.plain_set(TABLE, name, len(messages), family, holds=kind))
            messages += nft.note(TABLE, name, _packed(addresses, kind), family)
        if wanted.shape.wall:
            messages += _wall(wanted.shape.wall, family)
        if wanted.shape.rules:
            messages += _policy(wanted.shape, family)
    return messages


def change(before: Filter, after: Filter) -> list[bytes]:
    """Return the messages that turn a filter into another of the same shape; none if they are the same."""
    return [
        message
        for name, now in after.sets.items()
        if (was := before.sets[name]) is not now and was != now
        for family in _families(ipv6=after.shape.ipv6)
        for message in (
            *nft.take(TABLE, name, _packed(was - now, _kind(name, family)), family),
            *nft.note(TABLE, name, _packed(now - was, _kind(name, family)), family),
        )
    ]


def _families(*, ipv6: bool) -> tuple[int, ...]:
    return (nft.IP, nft.IP6) if ipv6 else (nft.IP,)


def _kind(set_name: str, family: int) -> int:
    """Return the family of the addresses that a set holds in the table of a family."""
    return nft.IP if set_name in WALL else family


def _packed(addresses: Iterable[str], family: int) -> list[bytes]:
    six = family == nft.IP6
    kind = socket.AF_INET6 if six else socket.AF_INET
    return sorted(socket.inet_pton(kind, each) for each in addresses if (":" in each) == six)


def _wall(link: int, family: int) -> list[bytes]:
    """Return the chain that drops what strangers send to a link of the ingress network.

    A frame's source MAC ends in the IPv4 address of the task or node that sent it, and a task can't forge it.
    A client of a published port thus passes as the node by which it came, in both families. The chain comes
    before all else, so it also covers open connections, and what the sandbox would forward.
    """
    arrives = ex.match_input(link)
    rules = [*(arrives + ex.match_sender_in(name) + ex.accept() for name in WALL), arrives + ex.drop()]
    return [
        nft.base_chain(TABLE, _WALL, "filter", nft.PREROUTING, _BEFORE_REASSEMBLY, family=family),
        *(nft.rule(TABLE, _WALL, each, family=family) for each in rules),
    ]


def _policy(shape: Shape, family: int) -> list[bytes]:
    chains = {
        _INPUT: [
            ex.match_established() + ex.accept(),
            ex.match_input(LOOPBACK) + ex.accept(),
            # IPv6 finds its neighbours by ICMP.
            ex.match_protocol(socket.IPPROTO_ICMP if family == nft.IP else socket.IPPROTO_ICMPV6)
            + ex.accept(),
            *(ex.match_input(index) + ex.go_to(_ENTERED) for index in shape.entrances),
            ex.go_to(_PORTS),
        ],
        _ENTERED: _entered(shape, family),
        _PORTS: _ports(shape, family),
    }
    return [
        nft.base_chain(TABLE, _INPUT, "filter", nft.INPUT, 0, family=family),
        *(nft.chain(TABLE, name, family) for name in (_ENTERED, _PORTS)),
        *(nft.rule(TABLE, name, each, family=family) for name, rules in chains.items() for each in rules),
    ]


def _entered(shape: Shape, family: int) -> list[bytes]:
    """Return the rules by which clients of published ports get in, without meeting those of the policy."""
    subnets = (ipaddress.ip_network(each, strict=False) for each in (*shape.subnets, _LINK_LOCAL))
    inside = [
        ex.match_source_between(subnet[0].packed, subnet[-1].packed, family) + ex.go_to(_PORTS)
        for subnet in subnets
        if (subnet.version == 6) == (family == nft.IP6)
    ]
    return [*inside, ex.accept()]


def _ports(shape: Shape, family: int) -> list[bytes]:
    rules = [ex.match_source_in(TRUSTED, family) + ex.accept()]
    for number, rule in enumerate(shape.rules):
        # The port comes before the protocol: it is what most rules fail by.
        where = ex.match_destination_ports(rule.first, rule.last) + ex.match_protocol(rule.protocol.number)
        who = b"" if EVERYBODY in rule.callers else ex.match_source_in(callers_set(number), family)
        rules.append(where + who + ex.accept())
    return [*rules, ex.drop()]
