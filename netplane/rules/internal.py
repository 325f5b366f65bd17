"""These rules of the host keep internal containers from opening connections to the outside. Pure.

An internal network's bridge forwards nothing. But a task with a published port or a route is also in the
ingress network, and has a default route there, without which a UDP server could not answer. So every node
lets such an *internal task* only answer. The rules are the hosts', because a container with raw sockets gets
around its own, and any node's, because each has an address in the ingress network. They know the task by its
MAC, which it can't forge, and which is the same for IPv4 and IPv6.
"""

from collections.abc import Iterable

from cluster.protocol.dataplane import mac_for

ONLY_ANSWERS = "ether saddr @internal_tasks iifname @bridges goto only_answers"
"""This rule precedes the one for existing connections in the chains `input` and `forward`."""

_FROM_INTERNAL = "counter name iifname map @internal drop"
NO_PUBLISHED = f"ct status dnat {_FROM_INTERNAL}\n    tcp dport @http_ports {_FROM_INTERNAL}"
"""These rules close what processes of the host pass on: relayed ports, and the routes of the HTTP ingress."""

_UNREACHABLE = {"ip": "icmp type net-unreachable", "ip6": "icmpv6 type no-route"}


def chains(family: str) -> str:
    """Return the declarations for the frame of an IP family's table."""
    return f"""set internal_tasks {{ type ether_addr; }}
  set http_ports {{ type inet_service; }}
  chain only_answers {{
    ct direction reply accept
    counter name iifname map @isolated
    ct state new reject with {_UNREACHABLE[family]}
    drop
  }}"""


def elements(
    family: str, addresses: Iterable[str], http_ports: Iterable[int]
) -> dict[tuple[str, str], dict[str, str]]:
    """Return the sets' elements. Args: addresses: the internal tasks' in the ingress network, by IPv4."""
    return {
        (family, "internal_tasks"): dict.fromkeys(map(mac_for, addresses), ""),
        (family, "http_ports"): dict.fromkeys(map(str, http_ports), ""),
    }
