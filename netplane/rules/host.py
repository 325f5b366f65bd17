"""Generates the host's tables, all called `shoal`: `ip` and `ip6`, which are alike, and `bridge`.

Published ports (`netplane.rules.ports`), masquerading, isolation, drop counters. All functions are pure;
`kernel.libnftables` carries their text out as one transaction. What grows with the cluster is a set, a map
or a chain of its own, so that a change costs its own size, and a packet's way through the rules does not.
Packets of connections that exist meet one lookup and one rule (`ct state`) at each hook: chains of
translation see only the first packet.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_network

from cluster.objects import TakenPort
from cluster.values.addresses import is_ip
from cluster.values.ports import Protocol
from netplane.kernel.interfaces import PORT_PREFIX
from netplane.model import Interface, Segment
from netplane.networks import gateway_modes
from netplane.relays.datagrams import REDIRECT_SUBNET
from netplane.relays.proxy_protocol import MARK, VERSIONS
from netplane.rules import internal, marks, transit, walls

TABLE = "shoal"
FAMILIES = ("ip", "ip6")
Place = tuple[str, str]
"""A place is the family and name of a set or a map."""
LOST_TUNNEL = "lost_tunnel"
"""This counter counts the VXLAN frames that did not come from a node, or came in on the wrong link."""

ASKED = "asked"
"""This set holds the published ports that had clients but no task (netplane.balancing.activation)."""

ASKED_BY_HTTP = "asked_by_http"
"""This set holds the virtual IPs of services that had HTTP requests but no task."""

_ADDRESS = {"ip": "ipv4_addr", "ip6": "ipv6_addr"}
_LOOPBACK = {"ip": "127.0.0.0/8", "ip6": "::1"}
# A link-local client can't be forwarded, nor, by IPv6, one on loopback: what it asks for is relayed, and so
# is a port that has IPv4 only. The chains `relaying…` say where to; a datagram's address then tells its port.
_NOT_FORWARDED = {"ip": "", "ip6": "ip6 saddr { ::1, fe80::/10 } goto by_ipv4"}
_OTHERWISE = {"ip": "", "ip6": "goto by_ipv4"}
_RELAY = f"""
  set relayed {{ type inet_service; }}
  set relayed_host_ports {{ type inet_service; }}
  map datagrams {{ type inet_service : ipv6_addr; }}
  map datagrams_host_ports {{ type inet_service : ipv6_addr; }}
  map via {{ type inet_proto . inet_service : ipv6_addr; }}
  map via_at {{ type ipv6_addr . inet_proto . inet_service : ipv6_addr; }}
  map limited {{ type inet_proto . inet_service : verdict; }}
  map datagrams_limited {{ type inet_service : ipv6_addr; }}
  chain relaying_limited {{
  }}
  chain relaying_via {{
  }}
  chain relaying {{
  }}
  chain relaying_datagrams {{
  }}
  chain relaying_datagrams_host_ports {{
  }}
  chain by_ipv4 {{
    jump relaying_via
    meta l4proto {Protocol.TCP.number} th dport @relayed_host_ports goto relaying
    meta l4proto {Protocol.UDP.number} jump relaying_datagrams_host_ports
    meta l4proto . th dport @taken return
    ip6 daddr . meta l4proto . th dport != @taken_at meta l4proto . th dport vmap @limited
    meta l4proto {Protocol.TCP.number} th dport @relayed goto relaying
    meta l4proto {Protocol.UDP.number} goto relaying_datagrams
  }}
"""

# Who comes from nowhere: the frames' sender is no node, or is one that is not reached through that link. The
# tunnel's own packets need no connection tracking, which would cost as much as that of what is inside.
# `http` leads this host's HTTP requests to services (netplane.rules.routes).
_TUNNEL = f"""
  map http {{ type ipv4_addr : verdict; }}
  set {ASKED_BY_HTTP} {{ type ipv4_addr; size 65536; flags dynamic; }}
  set linked {{ type ipv4_addr . ipv4_addr . inet_proto . inet_service; }}
  set peers {{ type ipv4_addr; }}
  set tunnel_ports {{ type inet_service; }}
  counter {LOST_TUNNEL} {{ }}
  chain from_peers {{
    ip saddr @peers fib saddr . iif oif exists accept
    counter name {LOST_TUNNEL} drop
  }}
  chain untracked_in {{
    type filter hook prerouting priority -300
    udp dport @tunnel_ports notrack
  }}
  chain untracked_out {{
    type filter hook output priority -300
    udp dport @tunnel_ports notrack
  }}
"""
ADVERTISED: Place = ("bridge", "advertised")
"""This set holds the IPv6 addresses that containers may advertise. nft has no name for that field of a
neighbour advertisement, and its older versions have no sets of unnamed fields."""
_ADVERTISED = "set advertised { typeof iifname . ether saddr . @th,64,128; }"
_ADVERTISEMENTS = f"""
  {_ADVERTISED}
  chain advertisements {{
    iifname . ether saddr . @th,64,128 @advertised return
    counter name iifname map @guarded drop
  }}
"""
_GUARD = """table bridge {table} {{
  set senders {{ type ifname . ether_addr . ipv4_addr; }}
  set senders6 {{ type ifname . ether_addr . ipv6_addr; }}
  map guarded {{ type ifname : counter; }}
  {advertisements}
  {walls}
  chain prerouting {{
    type filter hook prerouting priority -300
    iifname != "{port}*" accept
    iifname . ether saddr . ip saddr @senders accept
    {jump}
    iifname . ether saddr . ip6 saddr @senders6 accept
    iifname . ether saddr . arp saddr ip @senders accept
    counter name iifname map @guarded drop
  }}
}}
"""


def _frame(family: str) -> str:
    address = _ADDRESS[family]
    own = _TUNNEL if family == "ip" else _RELAY
    # Whoever came to a datagram's way by itself could ask programs that listen for this host only.
    arriving = {
        "ip": "udp dport @tunnel_ports goto from_peers",
        "ip6": f"ip6 daddr {REDIRECT_SUBNET} ct status & dnat == 0 drop",
    }
    http = {"ip": "oifname @bridges ip daddr vmap @http", "ip6": ""}[family]
    link = "iifname @bridges oifname @bridges ip saddr . ip daddr . meta l4proto . th dport @linked accept"
    control = f"{family} daddr @nodes tcp dport @control_ports"
    metrics = f"{family} saddr @teams tcp dport @metrics_ports"
    # A bridge's address that the host has given up (netplane.networks.route_plan) is not local to `fib`.
    own_gateway = f"iifname . {family} daddr"
    other_gateway = f"fib daddr . iif type != local {own_gateway} != @own_gateways"
    protocols = f"{{ {', '.join(str(each.number) for each in Protocol)} }}"
    # A neighbour can send this host a packet for its loopback, and translation precedes the kernel's check.
    for_loopback = f"{family} daddr {_LOOPBACK[family]}"
    return f"""table {family} {TABLE} {{
  set bridges {{ type ifname; }}
  set subnets {{ type {address}; flags interval; }}
  set masqueraded {{ type {address}; flags interval; }}
  set gateways {{ type {address}; }}
  set own_gateways {{ type ifname . {address}; }}
  set control_ports {{ type inet_service; }}
  set metrics_ports {{ type inet_service; }}
  set teams {{ type {address}; }}
  set nodes {{ type {address}; }}
  set shoal_ports {{ type inet_proto . inet_service; }}
  set taken {{ type inet_proto . inet_service; }}
  set taken_at {{ type {address} . inet_proto . inet_service; }}
  set {ASKED} {{ type inet_proto . inet_service; size 65536; flags dynamic; }}
  map ports {{ type inet_proto . inet_service : verdict; }}
  map host_ports {{ type inet_proto . inet_service : {address} . inet_service; }}
  map host_ports_at {{ type {address} . inet_proto . inet_service : {address} . inet_service; }}
  map internal {{ type ifname : counter; }}
  map isolated {{ type ifname : counter; }}
  map to_host {{ type ifname : counter; }}
  {gateway_modes.sets(family)}
  {own}
  {internal.chains(family)}
  {transit.chains(family)}
  {marks.chains(family)}
  chain proxy_v1 {{
  }}
  chain proxy_v2 {{
  }}
  chain published {{
    meta l4proto . th dport @shoal_ports return
    {_NOT_FORWARDED[family]}
    meta l4proto {protocols} dnat {family} addr . port to \
      {family} daddr . meta l4proto . th dport map @host_ports_at
    meta l4proto {protocols} dnat {family} addr . port to meta l4proto . th dport map @host_ports
    meta l4proto . th dport @taken return
    {family} daddr . meta l4proto . th dport @taken_at return
    meta l4proto . th dport vmap @ports
    {_OTHERWISE[family]}
  }}
  chain prerouting {{
    type nat hook prerouting priority -100
    {for_loopback} return
    fib daddr type local goto published
    {own_gateway} @own_gateways goto published
  }}
  chain output {{
    type nat hook output priority -100
    fib daddr type local goto published
    {http}
  }}
  chain into_networks {{
    {family} saddr {_LOOPBACK[family]} masquerade
    ct status dnat {family} saddr @subnets masquerade
    {internal.entering(family)} masquerade
  }}
  chain postrouting {{
    type nat hook postrouting priority 100
    oifname @bridges goto into_networks
    {family} saddr @masqueraded masquerade
  }}
  chain from_networks {{
    {for_loopback} counter name iifname map @to_host drop
    {family} daddr @gateways {other_gateway} counter name iifname map @to_host drop
    tcp dport @control_ports counter name iifname map @to_host reject with tcp reset
    {metrics} counter name iifname map @to_host reject with tcp reset
    {internal.NO_PUBLISHED}
  }}
  chain input {{
    type filter hook input priority 0
    {arriving[family]}
    {internal.ONLY_ANSWERS}
    ct state established,related accept
    iifname @bridges goto from_networks
  }}
  chain forward {{
    type filter hook forward priority 0
    {internal.ONLY_ANSWERS}
    ct state established,related accept
    counter name iifname map @internal drop
    {internal.entering(family)} accept
    counter name oifname map @internal drop
    iifname @bridges {control} counter name iifname map @to_host reject with tcp reset
    {family} daddr @nodes {metrics} counter name iifname map @to_host reject with tcp reset
    oifname @bridges ct status dnat accept
    {gateway_modes.rules(family)}
    {link if family == "ip" else ""}
    counter name oifname map @isolated drop
    {transit.FORWARD}
  }}
}}
"""


def _proxies(family: str, ports: Mapping[str, int]) -> list[str]:
    """Commands that lead connections for each version of the PROXY protocol to where its process listens, but
    for those that it makes itself; without one, they are refused."""
    lines = []
    for version in VERSIONS:
        strangers = f"meta l4proto {Protocol.TCP.number} meta mark != {MARK:#x}"
        way = f"redirect to :{ports[version]}" if version in ports else "reject with tcp reset"
        lines += [
            f"flush chain {family} {TABLE} proxy_{version}",
            f"add rule {family} {TABLE} proxy_{version} {strangers} {way}",
        ]
    return lines


def proxies(ports: Mapping[str, int]) -> str:
    """Return the commands that redirect to the PROXY protocol relay's ports, by version, or else reject."""
    return _commands([line for family in FAMILIES for line in _proxies(family, ports)])


def check_advertised() -> str:
    """Return commands that fail where nftables can't match the targets of neighbour advertisements."""
    return f"add table bridge {TABLE}\nadd {_ADVERTISED.replace('set ', f'set bridge {TABLE} ', 1)}\n"


def _guard(*, advertised: bool) -> str:
    return _GUARD.format(
        table=TABLE,
        port=PORT_PREFIX,
        walls=walls.chains(advertised=advertised),
        advertisements=_ADVERTISEMENTS if advertised else "",
        jump="icmpv6 type nd-neighbor-advert jump advertisements" if advertised else "",
    )


def frame(*, guard: bool = True, advertised: bool = True, replace: bool = True) -> str:
    """Return the commands that declare all tables as skeletons. `guard`: include the family `bridge`, if the
    kernel has it; `advertised`: include that set; `replace`: first delete the tables that are there."""
    families = (*FAMILIES, "bridge") if guard else FAMILIES
    fresh = "".join(f"table {each} {TABLE}\ndelete table {each} {TABLE}\n" for each in families if replace)
    return (
        fresh + "".join(_frame(each) for each in FAMILIES) + (_guard(advertised=advertised) if guard else "")
    )


# --- sets, maps and counters ------------------------------------------------------------------------------


@dataclass(frozen=True)
class Contents:
    """This holds the contents of named sets and maps (key → value, "" in a set) and the counters, as text."""

    elements: Mapping[Place, Mapping[str, str]]
    counters: frozenset[Place] = frozenset()


NOTHING = Contents({})


def change(before: Contents, after: Contents) -> str:
    """Return the commands that turn `before` into `after`; "" if they are the same."""
    lines: list[str] = []
    additions: list[str] = []
    for place in sorted(before.elements.keys() | after.elements.keys()):
        old, new = before.elements.get(place, {}), after.elements.get(place, {})
        gone = sorted(key for key in old if new.get(key) != old[key])
        come = sorted(key for key in new if old.get(key) != new[key])
        if gone:
            lines.append(f"delete {_elements(place, gone)}")
        if come:
            additions.append(f"add {_elements(place, (_pair(key, new[key]) for key in come))}")
    lines += [_counter("delete", each) for each in sorted(before.counters - after.counters)]
    lines += [_counter("add", each) for each in sorted(after.counters - before.counters)]
    return _commands([*lines, *additions])


def networks(segments: Iterable[Segment], *, guard: bool = True) -> Contents:
    """Return the set contents for bridges, their isolation from each other, and masquerading."""
    known = [each for each in segments if each.child is None]
    elements: dict[Place, dict[str, str]] = {}
    counters: set[Place] = set()
    for family in FAMILIES:
        subnets = {each: _subnets(family, each) for each in known}
        # The default bridge's address is how any container is told to reach the host.
        gateways = {
            gateway
            for segment in known
            if segment.resolves_names
            for _, gateway in subnets[segment]
            if gateway
        }
        outgoing = {
            subnet
            for segment in known
            if segment.masquerade and not segment.internal
            if gateway_modes.mode(segment, family) != gateway_modes.ROUTED
            for subnet, _ in subnets[segment]
        }
        everything = {subnet for each in subnets.values() for subnet, _ in each}
        elements |= {
            (family, "bridges"): dict.fromkeys((_quoted(each.bridge) for each in known), ""),
            (family, "subnets"): dict.fromkeys(_outermost(everything), ""),
            (family, "masqueraded"): dict.fromkeys(_outermost(outgoing), ""),
            (family, "gateways"): dict.fromkeys(gateways, ""),
            (family, "own_gateways"): {
                f"{_quoted(each.bridge)} . {gateway}": ""
                for each in known
                for _, gateway in subnets[each]
                if gateway
            },
            (family, "isolated"): _counted(known, "isolated"),
            (family, "internal"): _counted((each for each in known if each.internal), "isolated"),
            (family, "to_host"): _counted(known, "to_host"),
            **gateway_modes.bridges(known, family),
        }
        counters |= {(family, f"{kind}_{each.bridge}") for each in known for kind in ("isolated", "to_host")}
    if guard:
        counters |= {("bridge", f"spoofed_{each.bridge}") for each in known}
    return Contents(elements, frozenset(counters))


def cluster(nodes: Collection[str], tunnel_port: int) -> Contents:
    """Return the set contents that accept VXLAN frames only from these nodes; without any, from all.

    An invalid address is left out: one node's bad value must not keep the others from their rules.
    """
    known = {each: "" for each in nodes if is_ip(each)}
    four = {each: "" for each in known if ":" not in each}
    ports = {str(tunnel_port): ""} if four and tunnel_port else {}
    return Contents(
        {
            ("ip", "peers"): four,
            ("ip", "nodes"): four,
            ("ip6", "nodes"): {each: "" for each in known if ":" in each},
            ("ip", "tunnel_ports"): ports,
        }
    )


def control(ports: Iterable[int]) -> Contents:
    """Return the set contents for the ports of this host and the nodes that containers may not reach."""
    known = {str(port): "" for port in ports}
    return Contents({(family, "control_ports"): known for family in FAMILIES})


def teams(addresses: Collection[str], metrics_ports: Iterable[int]) -> Contents:
    """Return what keeps teams' tasks, by their addresses, from the metrics of this host and of the nodes."""
    if not addresses:
        return NOTHING
    ports = {str(port): "" for port in metrics_ports}
    elements = {(family, "metrics_ports"): ports for family in FAMILIES}
    for address in addresses:
        elements.setdefault((FAMILIES[":" in address], "teams"), {})[address] = ""
    return Contents(elements)


def inside_only(addresses: Collection[str], http_ports: Collection[int]) -> Contents:
    """Return what keeps internal tasks, by their addresses in the ingress network, from the outside, and
    internal networks from the ports of the HTTP ingress."""
    of_families = (internal.elements(family, addresses, http_ports) for family in FAMILIES)
    return Contents({place: held for each in of_families for place, held in each.items()})


def taken(ports: Iterable[TakenPort]) -> Contents:
    """Return the set contents for routing mesh ports that others use here, whose traffic is left alone."""
    elements: dict[Place, dict[str, str]] = {}
    for port in ports:
        key = f"{Protocol(port.protocol).number} . {port.port}"
        if port.address:
            family = FAMILIES[":" in port.address]
            elements.setdefault((family, "taken_at"), {})[f"{port.address} . {key}"] = ""
        else:
            for family in FAMILIES:
                elements.setdefault((family, "taken"), {})[key] = ""
    return Contents(elements)


def shoal_ports(ports: Iterable[tuple[str, int]]) -> str:
    """Return the commands that set Shoal's own ports on this host, which are never forwarded."""
    elements = [f"{protocol} . {port}" for protocol, port in sorted(ports)]
    lines = []
    for family in FAMILIES:
        lines.append(f"flush set {family} {TABLE} shoal_ports")
        if elements:
            lines.append(f"add {_elements((family, 'shoal_ports'), elements)}")
    return _commands(lines)


def linked(connections: Iterable[tuple[str, str, int, int]]) -> str:
    """Return the commands that set what links allow: source, destination, protocol number and port."""
    elements = [" . ".join(map(str, each)) for each in sorted(connections)]
    additions = [f"add {_elements(('ip', 'linked'), elements)}"] if elements else []
    return _commands([f"flush set ip {TABLE} linked", *additions])


def anti_spoofing(interfaces: Iterable[Interface], bridges: Mapping[str, str]) -> Contents:
    """Return the anti-spoofing sets: an interface may send only from its own MAC and addresses.

    Args: bridges: the device of each network id.
    """
    ports: dict[str, str] = {}
    senders: dict[str, str] = {}
    senders6: dict[str, str] = {}
    advertised: dict[str, str] = {}
    for each in interfaces:
        port, sender = _quoted(each.port), f"{_quoted(each.port)} . {each.mac}"
        ports[port] = _quoted(f"spoofed_{bridges[each.network_id]}")
        # 0.0.0.0 and :: ask whether an address is free, before it is taken.
        for address in (each.address, *each.link_local, "0.0.0.0"):
            if address:
                senders[f"{sender} . {address}"] = ""
        if each.address6:
            for address in (each.address6, link_local_of(each.mac), "::"):
                senders6[f"{sender} . {address}"] = ""
            for address in (each.address6, link_local_of(each.mac)):
                advertised[f"{sender} . {int(IPv6Address(address)):#x}"] = ""
    return Contents(
        {
            ("bridge", "guarded"): ports,
            ("bridge", "senders"): senders,
            ("bridge", "senders6"): senders6,
            ADVERTISED: advertised,
        }
    )


def link_local_of(mac: str) -> str:
    """Return the IPv6 link-local address that a link derives from its MAC (RFC 4291, appendix A)."""
    octets = bytes.fromhex(mac.replace(":", ""))
    parts = bytes([octets[0] ^ 2]) + octets[1:3] + b"\xff\xfe" + octets[3:]
    return str(IPv6Address(b"\xfe\x80" + bytes(6) + parts))


def _subnets(family: str, segment: Segment) -> list[tuple[str, str]]:
    """A segment's subnets of a family, each with the bridge's own address in it."""
    if family == "ip":
        return [(str(subnet), gateway) for subnet, gateway in segment.subnets]
    return [(str(segment.subnet6), segment.gateway6)] if segment.subnet6 is not None else []


def _outermost(subnets: Iterable[str]) -> list[str]:
    """The subnets without those that lie within another: a removed network's bridge may outlive it for a
    moment, and a set of intervals takes no overlap."""
    outermost: list[IPv4Network | IPv6Network] = []
    for subnet in sorted((ip_network(each) for each in subnets), key=lambda each: each.prefixlen):
        if not any(subnet.overlaps(other) for other in outermost):
            outermost.append(subnet)
    return [str(each) for each in outermost]


def _counted(segments: Iterable[Segment], kind: str) -> dict[str, str]:
    return {_quoted(each.bridge): _quoted(f"{kind}_{each.bridge}") for each in segments}


def _quoted(text: str) -> str:
    return f'"{text}"'


def _pair(key: str, value: str) -> str:
    return f"{key} : {value}" if value else key


def _elements(place: Place, entries: Iterable[str]) -> str:
    family, name = place
    return f"element {family} {TABLE} {name} {{ {', '.join(entries)} }}"


def _counter(verb: str, place: Place) -> str:
    family, name = place
    return f"{verb} counter {family} {TABLE} {name}"


def _commands(lines: Sequence[str]) -> str:
    return "".join(f"{line}\n" for line in lines)
