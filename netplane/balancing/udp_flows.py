"""Deletes the conntrack entries of a sandbox's UDP flows that miss a virtual IP's backends.

Rules see only a flow's first datagram, and each further one renews the entry. So a client that began before
the virtual IP existed would never be balanced. A scan of the entries takes milliseconds, so the sandbox's
rules note where datagrams went, and only a sandbox that sent to one of the virtual IPs is scanned.
"""

import errno
import socket
from collections.abc import Collection, Iterable, Mapping

from netplane.kernel.netlink import conntrack, nft
from netplane.kernel.netlink.wire import NetlinkError, NetlinkSocket
from netplane.rules.sandbox import TABLE, UDP_SETS, Vips, prefix_of

Noted = Mapping[tuple[str, int], Collection[bytes]]
"""This holds the destinations of a sandbox's datagrams, by set and family."""


def noted(rules: NetlinkSocket, *, ipv6: bool) -> Noted:
    """Return where a sandbox sent datagrams. Where its table can't tell, its conntrack entries do."""
    by_set: dict[tuple[str, int], Collection[bytes]] = {}
    for family in (nft.IP, nft.IP6) if ipv6 else (nft.IP,):
        try:
            by_set |= {(name, family): nft.keys(rules, TABLE, name, family) for name in UDP_SETS}
        except NetlinkError as error:
            if error.errno != errno.ENOENT:
                raise
            flows = [each for each in conntrack.udp_flows(rules, [family]) if not each.asked.is_loopback]
            for name, translated in zip(UDP_SETS, (True, False), strict=True):
                asked = {each.asked.packed for each in flows if (each.server != each.asked) == translated}
                by_set[name, family] = sorted(asked)[: UDP_SETS[name]]
    return by_set


def carry_over(before: Noted, *, ipv6: bool) -> list[bytes]:
    """Return the messages that note the same destinations in tables that were just written anew."""
    return [
        message
        for (name, family), addresses in before.items()
        if ipv6 or family == nft.IP
        for message in nft.note(TABLE, name, list(addresses)[: UDP_SETS[name]], family)
    ]


def rebalance(rules: NetlinkSocket, sent: Noted, networks: Iterable[tuple[Vips, str]]) -> None:
    """Delete the entries of flows to these virtual IPs that lead to none of their backends.

    Args: networks: each one's virtual IPs and its IPv6 subnet, or "".
    """
    if not any(sent.values()):
        return
    backends = {
        prefix + socket.inet_aton(vip): {prefix + socket.inet_aton(each) for each in addresses}
        for vips, subnet6 in networks
        for prefix in ((b"", prefix_of(subnet6)) if subnet6 else (b"",))
        for vip, addresses in vips.items()
    }
    families = {
        family
        for (name, family), addresses in sent.items()
        if len(addresses) >= UDP_SETS[name] or not backends.keys().isdisjoint(addresses)
    }
    stale = [
        flow
        for flow in conntrack.udp_flows(rules, families)
        if flow.asked.packed in backends and flow.server.packed not in backends[flow.asked.packed]
    ]
    conntrack.delete(rules, stale)
