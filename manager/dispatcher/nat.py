"""Concludes from a session's source address whether a node is behind NAT, and where. Pure."""

import ipaddress

from msgspec.structs import replace

from cluster.objects.node import NodeDescription, NodeNAT
from cluster.values.addresses import is_ip, within


def locate(
    before: NodeNAT | None, description: NodeDescription, advertised: str, source: str
) -> NodeNAT | None:
    """Return the NAT that a node is behind, or None. `source`: where its session comes from.

    A node that advertises its NAT's address, and was once seen to come from it, is followed when it comes
    from another. One that never came from there has separate ways in and out, and stays where it says.
    """
    known = before if before is not None and before.advertised == advertised else None
    if _untranslated(description, source):
        return known if description.foreign_address else None
    if not description.foreign_address:
        return None if source == advertised else NodeNAT(advertised=advertised, public=source)
    if known is None:
        return NodeNAT(advertised=advertised, public=source, followed=source == advertised)
    if known.followed and _is_global(advertised) and not _is_global(source):
        return known  # it came through a proxy or a VPN
    return replace(known, public=source, followed=known.followed or source == advertised)


def _untranslated(description: NodeDescription, source: str) -> bool:
    """Tell whether a session shows nothing of a NAT: it comes from the node's own links, or from nowhere."""
    if not is_ip(source):
        return True
    address = ipaddress.ip_address(source)
    own = (each.subnet for each in description.subnets if each.link)
    return address.is_loopback or address.version != 4 or any(within(str(address), each) for each in own)


def _is_global(address: str) -> bool:
    return is_ip(address) and ipaddress.ip_address(address).is_global
