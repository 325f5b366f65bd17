"""Generates the host's rules for published ports: the routing mesh's, and single containers'.

A mesh port is a key of the map `ports`, in each family, that jumps to a chain: its own, or that of its range,
whose rules keep the port number. The functions do no I/O.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from ipaddress import ip_network

from cluster.extensions.publish import is_interface, version
from cluster.protocol.dataplane import address6_for
from cluster.values.ports import Protocol
from netplane.kernel.netlink import nft_balance
from netplane.model import HostPort, PortKey, Published
from netplane.relays.datagrams import DATAGRAMS, redirect_address
from netplane.relays.ipv4_relay import LIMITED, LIMITED_DATAGRAMS, LIMITED_UPSTREAM, RELAY, RELAY_VIA
from netplane.rules.host import ASKED, FAMILIES, TABLE
from netplane.rules.internal import ENTRANCES

RulesOf = Callable[[Published], list[str]]
_NOT_FROM_RELAY = f"ip saddr . ip daddr != {{ 127.0.0.1 . {LIMITED_UPSTREAM} }}"

RELAYED_PROTOCOLS = (Protocol.TCP, Protocol.UDP)
"""These protocols can be relayed from IPv6 to IPv4 (netplane.relays.ipv4_relay)."""
RELAYED = tuple(
    (kind, f"{what}{whose}")
    for kind, what in (("set", "relayed"), ("map", "datagrams"))
    for whose in ("", "_host_ports")
)
"""These sets and maps hold the relayed TCP and UDP ports, of the routing mesh and of single containers."""
VIA_MAPS = {"via_at": "ip6 daddr . meta l4proto . th dport", "via": "meta l4proto . th dport"}
"""These maps, each with its key, hold the relayed ports that are published at an IPv6 address."""
HOST_PORTS = (
    "host_ports",
    "host_ports_at",
    "routed_ports",
    ENTRANCES,
    "relayed_host_ports",
    "datagrams_host_ports",
    *VIA_MAPS,
)
"""These sets and maps hold nothing but ports of single containers."""


def publish(before: Mapping[PortKey, Published], after: Mapping[PortKey, Published]) -> str:
    """Return the commands that turn the published ports `before` into `after`; "" if nothing changed."""
    lines = [
        line
        for family in FAMILIES
        for line in _replace(family, "ports", partial(_rules, family), before, after)
    ]
    lines += _relay_limited(before, after)
    was = {key for key, each in before.items() if is_relayed(each) and not each.at}
    now = {key for key, each in after.items() if is_relayed(each) and not each.at}
    lines += _relay("delete", "", was - now) + _relay("add", "", now - was)
    return "".join(f"{line}\n" for line in lines)


def is_relayed(published: Published) -> bool:
    """Return whether the IPv4 relay serves a port's IPv6 clients that can't be forwarded."""
    return published.protocol in RELAYED_PROTOCOLS and _elsewhere("ip6", published.at) is not None


def is_relayed_at_places(published: Published) -> bool:
    """Return whether a port is relayed, but only at the places to which it is limited."""
    return bool(published.at) and is_relayed(published)


def _relay_limited(before: Mapping[PortKey, Published], after: Mapping[PortKey, Published]) -> list[str]:
    """The commands that lead IPv6 clients of limited ports to the relay, by chains that check the place."""

    def rules(published: Published) -> list[str]:
        return [*(_elsewhere("ip6", published.at) or ()), "goto relaying_limited"]

    was = {key: each for key, each in before.items() if is_relayed_at_places(each)}
    now = {key: each for key, each in after.items() if is_relayed_at_places(each)}
    lines = _replace("ip6", "limited", rules, was, now, suffix="_relay")
    for verb, keys in (("delete", was.keys() - now.keys()), ("add", now.keys() - was.keys())):
        lines += _relay(verb, "_limited", [key for key in keys if key[0] is Protocol.UDP])
    return lines


def _relay(verb: str, whose: str, ports: Collection[PortKey]) -> list[str]:
    """The commands for ports that are passed on to IPv4, if there are any."""
    tcp = [str(port) for protocol, port in sorted(ports) if protocol is Protocol.TCP]
    udp = [
        f"{port} : {redirect_address(port)}" for protocol, port in sorted(ports) if protocol is Protocol.UDP
    ]
    return [
        f"{verb} element ip6 {TABLE} {name}{whose} {{ {', '.join(listed)} }}"
        for name, listed in (("relayed", tcp), ("datagrams", udp))
        if listed
    ]


def relay(ports: Mapping[str, int]) -> str:
    """Return the commands that redirect IPv6 clients to the IPv4 relay's ports, by name; without ports, they
    only remove the redirects."""
    maps = [name for kind, name in RELAYED if kind == "map"]
    rules: list[tuple[str, str]] = []
    if RELAY in ports:
        rules.append(("relaying", f"meta l4proto {Protocol.TCP.number} redirect to :{ports[RELAY]}"))
    if DATAGRAMS in ports:
        to = f"meta l4proto {Protocol.UDP.number} dnat ip6 to th dport map"
        rules += [(f"relaying_{name}", f"{to} @{name}:{ports[DATAGRAMS]}") for name in maps]
    if {RELAY_VIA, DATAGRAMS} <= ports.keys():
        rules += [
            (
                "relaying_via",
                f"meta l4proto {protocol.number} dnat ip6 to {key} map @{name}:{ports[listener]}",
            )
            for protocol, listener in ((Protocol.TCP, RELAY_VIA), (Protocol.UDP, DATAGRAMS))
            for name, key in VIA_MAPS.items()
        ]
    if LIMITED in ports:
        udp = f"dnat ip6 to th dport map @datagrams_limited:{ports[LIMITED_DATAGRAMS]}"
        rules += [
            ("relaying_limited", f"meta l4proto {Protocol.TCP.number} redirect to :{ports[LIMITED]}"),
            ("relaying_limited", f"meta l4proto {Protocol.UDP.number} {udp}"),
        ]
    chains = ("relaying", "relaying_via", "relaying_limited", *(f"relaying_{each}" for each in maps))
    lines = [f"flush chain ip6 {TABLE} {chain}" for chain in chains]
    lines += [f"add rule ip6 {TABLE} {chain} {rule}" for chain, rule in rules]
    return "".join(f"{line}\n" for line in lines)


def rebalance(before: Mapping[PortKey, Published], after: Mapping[PortKey, Published]) -> list[bytes] | None:
    """Return the change of `publish` as netlink messages, if only the backends of ports that are open on all
    addresses changed; otherwise return None."""
    messages: list[bytes] = []
    if before.keys() != after.keys():
        return None
    for number, (key, published) in enumerate(sorted(after.items())):
        if (
            published.at
            or published.proxy
            or published.span
            or replace(before[key], backends=()) != replace(published, backends=())
        ):
            return None
        chain, protocol = f"port_{key[0]}_{key[1]}", published.protocol.number
        for family in FAMILIES if published.subnet6 else FAMILIES[:1]:
            ways = [(each, published.target) for each in _backends(family, published)]
            code, set_id = nft_balance.FAMILIES[family], 2 * number + 1 + (family == "ip6")
            messages += nft_balance.rebalance(TABLE, chain, code, protocol, ways, set_id)
    return messages


def open_host_ports(address: str, address6: str, ports: Sequence[HostPort]) -> str:
    """Return the commands that forward host ports to a sandbox's addresses; a missing address is ""."""
    return "".join(
        f"add element {family} {TABLE} {name} {{ {key} : {to} . {port.target} }}\n"
        for port in ports
        for family, to in zip(FAMILIES, (address, "" if port.ipv4_only else address6), strict=True)
        for name, key in _host_port(family, port)
        if to
    ) + _relay_host_ports("add", address, ports)


def close_host_ports(address: str, address6: str, ports: Sequence[HostPort]) -> str:
    """Return the commands that stop forwarding host ports to these addresses."""
    return "".join(
        f"delete element {family} {TABLE} {name} {{ {key} }}\n"
        for port in ports
        for family, to in zip(FAMILIES, (address, "" if port.ipv4_only else address6), strict=True)
        for name, key in _host_port(family, port)
        if to
    ) + _relay_host_ports("delete", address, ports)


def _relay_host_ports(verb: str, address: str, ports: Sequence[HostPort]) -> str:
    relayed = [(each.protocol, each.published) for each in ports if each.relayed and address]
    lines = _relay(verb, "_host_ports", relayed)
    for port in ports:
        if port.via and address:
            ((name, key),) = _host_port("ip6", port)
            outer = f"{name.replace('host_ports', 'via')} {{ {key} : {redirect_address(port.via)} }}"
            inner = f"127.0.0.1 . {port.protocol.number} . {port.via} : {address} . {port.target}"
            lines += [
                f"{verb} element ip6 {TABLE} {outer}",
                f"{verb} element ip {TABLE} host_ports_at {{ {inner} }}",
            ]
    return "".join(f"{line}\n" for line in lines)


def _replace(
    family: str,
    map_name: str,
    rules_of: RulesOf,
    before: Mapping[PortKey, Published],
    after: Mapping[PortKey, Published],
    suffix: str = "",
) -> list[str]:
    """The commands that turn the chains of ports, and the map that leads there, into others."""
    old, new = _chains(rules_of, before, suffix), _chains(rules_of, after, suffix)
    led = {key: name for key, each in before.items() if (name := chain(each) + suffix) in old}
    leads = {key: name for key, each in after.items() if (name := chain(each) + suffix) in new}
    gone = [_element(key) for key in sorted(led) if leads.get(key) != led[key]]
    come = [f"{_element(key)} : goto {leads[key]}" for key in sorted(leads) if led.get(key) != leads[key]]
    lines = [f"delete element {family} {TABLE} {map_name} {{ {', '.join(gone)} }}"] if gone else []
    for name in sorted(old.keys() | new.keys()):
        if old.get(name) == new.get(name):
            continue
        lines.append(f"{'flush' if name in old else 'add'} chain {family} {TABLE} {name}")
        lines += [f"add rule {family} {TABLE} {name} {rule}" for rule in new.get(name, ())]
        if name not in new:
            lines.append(f"delete chain {family} {TABLE} {name}")
    return lines + ([f"add element {family} {TABLE} {map_name} {{ {', '.join(come)} }}"] if come else [])


def chain(published: Published) -> str:
    """Return the name of the chain with a port's rules."""
    return f"port_{published.protocol}_{published.span or published.port}"


def _chains(rules_of: RulesOf, ports: Mapping[PortKey, Published], suffix: str) -> dict[str, list[str]]:
    """By name, with their rules; none for ports that are not open in the family."""
    each = {chain(published) + suffix: published for published in ports.values()}
    return {name: rules for name, published in each.items() if (rules := rules_of(published))}


def _element(key: PortKey) -> str:
    return f"{key[0].number} . {key[1]}"


def _rules(family: str, published: Published) -> list[str]:
    """The rules of a port in a family; none if it is not open in it at all."""
    if family == "ip6" and not published.subnet6:
        return []
    elsewhere = _elsewhere(family, published.at)
    if family == "ip" and is_relayed_at_places(published):
        elsewhere = [f"{_NOT_FROM_RELAY} {rule}" for rule in elsewhere or ["return"]]
    if elsewhere is None:
        return []
    if published.awaited:
        # TCP tries again by itself, and finds the task that has come meanwhile.
        return [*elsewhere, f"add @{ASKED} {{ meta l4proto . th dport }}", "drop"]
    through = [f"jump proxy_{published.proxy}"] if published.proxy else []
    return elsewhere + through + _destinations(family, published)


def _elsewhere(family: str, places: Sequence[str]) -> list[str] | None:
    """The rules that leave packets to other places than these to the host itself; None if all are of the
    other family. What the host sends has come in by no interface: the condition on those lets it pass."""
    subnets = [each for each in places if not is_interface(each) and "%" not in each]  # a zone is any text
    addresses = [_subnet(each) for each in subnets if FAMILIES[version(each) == 6] == family]
    interfaces = [f'"{each}"' for each in places if is_interface(each)]
    if places and not addresses and not interfaces:
        return None
    conditions = [f"{family} daddr != {{ {', '.join(addresses)} }}"] if addresses else []
    conditions += [f"iifname != {{ {', '.join(interfaces)} }}"] if interfaces else []
    rules = [f"{' '.join(conditions)} return"] if conditions else []
    if any("/" in each for each in addresses):
        # A range such as 10.0.0.0/8 also has the gateways of container networks, which nobody means by it.
        named = ", ".join(each for each in addresses if "/" not in each)
        unnamed = f" {family} daddr != {{ {named} }}" if named else ""
        rules.insert(0, f"{family} daddr @gateways{unnamed} return")
    return rules


def _subnet(place: str) -> str:
    """An address or a subnet as nft reads it: without a mask, which a stored label may have."""
    return str(ip_network(place, strict=False)) if "/" in place else place


def _destinations(family: str, published: Published) -> list[str]:
    if not published.backends:
        if published.protocol is Protocol.TCP:
            return [f"meta l4proto {Protocol.TCP.number} reject with tcp reset"]
        return ["reject"]
    backends = _backends(family, published)
    if published.span:
        ways = ", ".join(f"{slot} : {address}" for slot, address in enumerate(backends))
        only = f"meta l4proto {published.protocol.number} dnat to"
        return [f"{only} numgen inc mod {len(backends)} map {{ {ways} }}", f"{only} {backends[0]}"]
    first = f"[{backends[0]}]" if family == "ip6" else backends[0]
    slots = ", ".join(f"{slot} : {address} . {published.target}" for slot, address in enumerate(backends))
    return [
        f"meta l4proto {published.protocol.number} dnat {family} addr . port to "
        f"numgen inc mod {len(backends)} map {{ {slots} }}",
        # For a packet that meets the rule above while its map is not in force: the kernel commits rules and
        # elements one after the other.
        f"meta l4proto {published.protocol.number} dnat to {first}:{published.target}",
    ]


def _backends(family: str, published: Published) -> Sequence[str]:
    if family == "ip":
        return published.backends
    return [address6_for(published.subnet6, each).partition("/")[0] for each in published.backends]


def _host_port(family: str, port: HostPort) -> list[tuple[str, str]]:
    """The map and the key of a port in a family; none if it is not open in it."""
    key = f"{port.protocol.number} . {port.published}"
    if port.host_ip in ("", ("0.0.0.0", "::")[family == "ip6"]):
        return [("host_ports", key)]
    if port.host_ip in ("0.0.0.0", "::") or FAMILIES[version(port.host_ip) == 6] != family:
        return []
    return [("host_ports_at", f"{port.host_ip} . {key}")]
