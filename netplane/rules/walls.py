"""Walls keep a team's sandboxes from their neighbours on the default bridge, which nobody chose to share.

A team's sandbox exchanges any frame with its own stack, none with another team, and only answers with the
containers that are no team's. What goes through the node meets the IP tables instead, which route nothing but
published ports into a bridge. The rules know a sandbox by its bridge port, which it can't forge, and need
neither br_netfilter nor connection tracking on bridges, which many kernels lack. Pure.
"""

from collections.abc import Iterable
from typing import NamedTuple

from cluster.values.ports import Protocol
from netplane.model import Interface, Segment
from netplane.networks.overlay import VXLAN_PREFIX

PORTS, STACK_OF, MEMBERS = PLACES = (
    ("bridge", "team_ports"),
    ("bridge", "team_of"),
    ("bridge", "team_members"),
)
UNENFORCED = (
    "this node's kernel has no nftables on bridges (CONFIG_NF_TABLES_BRIDGE), so it can't keep a team from "
    "other containers on the default bridge: give the service a network, or use another node"
)


class TeamLink(NamedTuple):
    """This is a veth of a task or build step whose stack is a team's."""

    stack: str
    interface: Interface


def has_walls(segment: Segment) -> bool:
    """Return whether a segment is the default bridge. A team is in any other by choice, or by an admin's."""
    return not segment.resolves_names


def chains(*, advertised: bool) -> str:
    """Return the declarations for the table of the family `bridge`, which has the sets `senders` and
    `senders6`. `advertised`: that table checks neighbour advertisements, so that teams' may pass.

    A TCP segment with ACK or RST opens no connection. An answer by UDP is known by the datagram before it.
    Later fragments pass for UDP over IPv4 alone, where the first one can't hide its ports. nftables compares
    no two lookups, so the packet's mark carries the sender's stack from one to the other.
    The default bridge has no VXLAN device, so frames between nodes skip the lookups.
    """
    discovery = "nd-neighbor-solicit, nd-neighbor-advert" if advertised else "nd-neighbor-solicit"
    answer = "iifname . ether daddr . udp dport . udp sport"
    return f"""set team_ports {{ type ifname; }}
  map team_of {{ type ifname : mark; }}
  set team_members {{ type ifname . mark; }}
  set team_clients {{
    type ifname . ether_addr . inet_service . inet_service; size 65536; flags dynamic,timeout; timeout 5m;
  }}
  chain between_teams {{
    meta mark set iifname map @team_of
    oifname . meta mark @team_members meta mark set 0 accept
    drop
  }}
  chain from_team {{
    oifname @team_ports goto between_teams
    tcp flags & (ack | rst) != 0 accept
    {answer} @team_clients update @team_clients {{ {answer} }} accept
    ip protocol {Protocol.UDP.number} ip frag-off & 0x1fff != 0 accept
    ether type arp accept
    icmp type echo-reply accept
    icmpv6 type {{ echo-reply, {discovery} }} accept
    drop
  }}
  chain for_team {{
    update @team_clients {{ oifname . ether saddr . udp sport . udp dport }}
    accept
  }}
  chain to_team {{
    oifname . ether daddr . ip daddr @senders goto for_team
    oifname . ether daddr . ip6 daddr @senders6 goto for_team
    ether type arp accept
    icmpv6 type nd-neighbor-solicit accept
    drop
  }}
  chain forward {{
    type filter hook forward priority 0
    iifname "{VXLAN_PREFIX}*" accept
    oifname "{VXLAN_PREFIX}*" accept
    iifname @team_ports goto from_team
    oifname @team_ports goto to_team
  }}"""


def elements(links: Iterable[TeamLink]) -> dict[tuple[str, str], dict[str, str]]:
    """Return the elements of `PLACES` for the teams' links on the default bridge."""
    stacks = {f'"{each.interface.port}"': each.stack for each in links}
    marks = {stack: str(number) for number, stack in enumerate(sorted(set(stacks.values())), 1)}
    return {
        PORTS: dict.fromkeys(stacks, ""),
        STACK_OF: {port: marks[stack] for port, stack in stacks.items()},
        MEMBERS: {f"{port} . {marks[stack]}": "" for port, stack in stacks.items()},
    }
