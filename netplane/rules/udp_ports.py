"""Deletes the host's conntrack entries of UDP flows that miss a published port's containers.

Rules see only a flow's first datagram, and each further one renews the entry. So a client that sent while the
port was closed, or whose container went while the daemon was down, would never get through again, and one
whose port was unpublished would be served for ever. All ports of one change share one scan for each IP
version.
"""

import functools
import logging
import socket
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from ipaddress import ip_address

from cluster.extensions.publish import is_interface
from cluster.protocol.dataplane import address6_for
from cluster.values.ports import Protocol
from netplane.errors import NetworkError
from netplane.kernel import links
from netplane.kernel.netlink import conntrack
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.model import HostPort, PortKey, Published, Segment
from netplane.relays.datagrams import REDIRECT_SUBNET, redirect_address
from netplane.relays.ipv4_relay import LIMITED_UPSTREAM
from netplane.rules.ports import is_relayed, is_relayed_at_places

log = logging.getLogger("shoal.netplane")

Targets = Mapping[int, Mapping[tuple[str, int], tuple[str, ...]]]
"""This maps each published UDP port to the addresses and ports to which it is forwarded (port 0: the IPv4
relay), and those to the places at which that holds; none means everywhere."""


def numbers(ports: Iterable[HostPort]) -> set[int]:
    """Return the host's UDP ports that a sandbox's ports take, those of the relay's way included."""
    udp = (each for each in ports if each.protocol is Protocol.UDP and not each.direct)
    return {number for each in udp for number in (each.published, each.via) if number}


def changed(before: Mapping[PortKey, Published], after: Mapping[PortKey, Published]) -> set[int]:
    """Return the routing mesh's UDP ports that came, went, or differ in more than additional backends."""
    return {
        key[1]
        for key in before.keys() | after.keys()
        if key[0] is Protocol.UDP
        and (
            key not in before
            or key not in after
            or replace(before[key], backends=after[key].backends) != after[key]
            or not set(before[key].backends) <= set(after[key].backends)
        )
    }


def moved(before: Mapping[PortKey, Published], after: Mapping[PortKey, Published]) -> set[int]:
    """Return the UDP ports that were limited to other interfaces. No entry tells how its flow came in."""
    return {
        each.port
        for key, each in after.items()
        if each.protocol is Protocol.UDP and key in before and any(map(is_interface, each.at))
        if before[key].at != each.at
    }


def targets(
    wanted: Collection[int],
    mesh: Iterable[Published],
    sandboxes: Iterable[tuple[Iterable[str], Iterable[HostPort]]],
) -> Targets:
    """Return the targets of the `wanted` ports. Args: sandboxes: each one's addresses and host ports."""
    by_family: dict[int, dict[tuple[str, int], tuple[str, ...]]] = {number: {} for number in wanted}

    def lead(number: int, address: str, port: int, at: tuple[str, ...] = ()) -> None:
        if number in by_family:
            known = by_family[number].get((address, port))
            by_family[number][address, port] = at if known is None else known and at and known + at

    for published in mesh:
        if published.protocol is Protocol.UDP and published.port in by_family:
            addresses = list(published.backends)
            if published.subnet6:
                addresses += [address6_for(published.subnet6, each) for each in published.backends]
            places = (*published.at, LIMITED_UPSTREAM) if is_relayed_at_places(published) else published.at
            for each in addresses:
                lead(published.port, each.partition("/")[0], published.target, places)
            if is_relayed(published):
                lead(published.port, redirect_address(published.port), 0, published.at)
    for own, ports in sandboxes:
        for port in ports:
            at = () if port.host_ip in ("", "0.0.0.0", "::") else (port.host_ip,)
            forwarded = [each for each in own if each and not (port.ipv4_only and ":" in each)]
            for number in numbers([port]) & by_family.keys():
                for each in forwarded:
                    lead(number, str(ip_address(each)), port.target, at if number == port.published else ())
                if port.via or port.relayed:
                    lead(number, redirect_address(port.via or number), 0, at if port.via else ())
    return by_family


def misses(flow: conntrack.Flow, ports: Targets, resolve: Callable[[tuple[str, ...]], list[str]]) -> bool:
    """Return whether the rules would not lead a flow to one of the ports where it goes now.

    Args: resolve: returns the host's addresses at some places.
    """
    if flow.port not in ports:
        return False
    at = ports[flow.port].get((str(flow.server), 0 if flow.server in REDIRECT_SUBNET else flow.server_port))
    return at is None or (bool(at) and str(flow.asked) not in (*at, *resolve(at)))


def rebalance(sock: NetlinkSocket, ports: Targets, segments: Collection[Segment] = ()) -> None:
    """Delete the entries of flows to these ports of this host that miss their targets.

    Args: segments: if given, `ports` are all that are published, and flows that other ports lead into these
    networks or to the IPv4 relay are deleted, too.

    A failure is only logged: the rules are right, and serve all other clients.
    """
    only = next(iter(ports)) if len(ports) == 1 and not segments else 0
    inside = [subnet for each in segments for subnet, _ in each.subnets] + [
        subnet for each in segments for subnet in (each.subnet6, REDIRECT_SUBNET) if subnet is not None
    ]

    def unpublished(flow: conntrack.Flow) -> bool:
        return (
            flow.port not in ports
            and flow.server != flow.asked
            and any(flow.server in subnet for subnet in inside)
        )

    resolve = functools.cache(links.addresses_at)
    try:
        flows = conntrack.udp_flows(sock, (socket.AF_INET, socket.AF_INET6), only)
        if stale := [each for each in flows if misses(each, ports, resolve) or unpublished(each)]:
            own = {ip_address(each) for each in links.own_addresses()}
            conntrack.delete(sock, [each for each in stale if each.asked in own or each.asked.is_loopback])
    except NetworkError as error:
        log.warning("UDP clients that sent before their port changed may not follow it: %s", error)
