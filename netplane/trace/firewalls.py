"""Traces a packet through the host's other firewalls."""

from dataclasses import replace

from netplane.firewalls.needs import OUTSIDE, OUTSIDE6, Need, between_nodes, inbound, judge, outbound
from netplane.firewalls.trial import Packet
from netplane.trace.progress import Walk


def lets_out(walk: Walk, address: str) -> bool:
    """Return whether the host forwards a container's packets to an external address; record it if not."""
    return _passes(walk, "way", outbound(to=address))


def lets_through(walk: Walk, stage: str, address: str, port: int) -> bool:
    """Return whether the host forwards connections to a published port. Args: address: the container's or the
    host's, which is of the same family; port: the container's."""
    need = inbound(client=OUTSIDE6 if ":" in address else OUTSIDE)
    return _passes(walk, stage, replace(need, packet=replace(need.packet, port=port)))


def lets_in(walk: Walk, address: str, port: int) -> bool:
    """Return whether the host accepts connections to one of its own programs."""
    packet = Packet("input", walk.protocol, port, destination=address)
    need = Need(
        f"connections to port {port}/{walk.protocol}", "they don't arrive", packet, f"{port}/{walk.protocol}"
    )
    return _passes(walk, "way", need)


def lets_nodes_in(walk: Walk, peer: str) -> bool:
    """Return whether replies from containers on another node get in. Args: peer: that node's address."""
    return _passes(walk, "way", between_nodes(walk.scene.tunnel_port, "udp", peer))


def _passes(walk: Walk, stage: str, need: Need) -> bool:
    for each in judge(walk.scene.firewalls, [need]):
        if each.by.sure:
            walk.bad(stage, each.what, each.remedy)
            return False
        walk.unchecked(stage, f"whether {each.where}, which stops some packets, lets {need.what} pass")
    return True
