"""Marks say which way a packet takes to an address that a network of Shoal's shares with the outside.

The address alone does not tell, but the connection does: replies return to where it began, and a published
port leads to a container. Routing rules read the marks (`netplane.networks.route_plan`). Pure.
"""

from netplane.networks.route_plan import INWARD, MARK_MASK, OUTWARD

_OTHERS = f"{~MARK_MASK & 0xFFFFFFFF:#x}"


def _set(key: str, bits: int) -> str:
    return f"{key} mark set {key} mark & {_OTHERS} | {bits:#x}"


def _has(key: str, bits: int) -> str:
    return f"{key} mark & {MARK_MASK:#x} == {bits:#x}"


def chains(family: str) -> str:
    """Return the chains for a family of the host's table. They follow the translation of addresses.

    A connection is noted at any of its packets, as it may be older than the network. The marks end before a
    packet leaves, or the VXLAN packet around it would be routed by them too. Half of all packets are such
    VXLAN packets, which are untracked, so the connection is tested before any set.
    """
    return f"""chain note_origin {{
    iifname @bridges {_set("ct", INWARD)} return
    iifname != "lo" {_set("ct", OUTWARD)}
  }}
  chain mark_replies {{
    {_has("ct", OUTWARD)} {_set("meta", OUTWARD)} accept
    {_has("ct", INWARD)} {_set("meta", INWARD)} accept
    ct status snat {_set("meta", INWARD)}
  }}
  chain mark_packets {{
    {_has("ct", 0)} {family} saddr @subnets jump note_origin
    ct status dnat {family} daddr @subnets {_set("meta", INWARD)}
  }}
  chain mark_arriving {{
    type filter hook prerouting priority -90
    ct direction original goto mark_packets
    ct direction reply {family} daddr @subnets goto mark_replies
  }}
  chain mark_own {{
    type route hook output priority -90
    ct state untracked accept
    {family} daddr != @subnets accept
    ct direction reply goto mark_replies
    ct direction original {family} saddr @gateways {_set("meta", INWARD)} accept
    ct status dnat {_set("meta", INWARD)}
  }}
  chain unmark {{
    type filter hook postrouting priority 110
    {_has("meta", INWARD)} meta mark set meta mark & {_OTHERS}
  }}"""
