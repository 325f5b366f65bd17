"""These rules of the host keep internal containers from opening connections to the outside. Pure.

An internal network's bridge forwards nothing. But a task with a published port or a route is also in the
ingress network, and has a default route there, without which a UDP server could not answer. So every node
lets such an *internal task* only answer. The rules are the hosts', because a container with raw sockets gets
around its own, and any node's, because each has an address in the ingress network. They know the task by its
MAC, which it can't forge, and which is the same for IPv4 and IPv6.

A task with only host-mode ports is not in the ingress network, and has no default route. Its address in its
internal network is an *entrance*: the node forwards the ports there, as its own connections.
"""

from collections.abc import Iterable

from cluster.protocol.dataplane import mac_for
from netplane.model import SandboxRecord, is_internal

ENTRANCES = "internal_entrances"

ONLY_ANSWERS = "ether saddr @internal_tasks iifname @bridges goto only_answers"
"""This rule precedes the one for existing connections in the chains `input` and `forward`."""

_FROM_INTERNAL = "counter name iifname map @internal drop"
NO_PUBLISHED = f"ct status dnat {_FROM_INTERNAL}\n    tcp dport @http_ports {_FROM_INTERNAL}"
"""These rules close what processes of the host pass on: relayed ports, and the routes of the HTTP ingress."""

_UNREACHABLE = {"ip": "icmp type net-unreachable", "ip6": "icmpv6 type no-route"}


def chains(family: str) -> str:
    """Return the declarations for the frame of an IP family's table."""
    return f"""set internal_tasks {{ type ether_addr; }}
  set {ENTRANCES} {{ type {"ipv4_addr" if family == "ip" else "ipv6_addr"}; }}
  set http_ports {{ type inet_service; }}
  chain only_answers {{
    ct direction reply accept
    counter name iifname map @isolated
    ct state new reject with {_UNREACHABLE[family]}
    drop
  }}"""


def entering(family: str) -> str:
    """Return the condition for a connection that a host-mode port leads to an entrance."""
    return f"ct status dnat {family} daddr @{ENTRANCES}"


def entrances(verb: str, record: SandboxRecord, addresses: tuple[str, str]) -> str:
    """Return the commands that `add` or `delete` a sandbox's entrances, given the addresses to which its host
    ports lead. As with Docker, a standalone container has none."""
    is_meshed = any(each.ingress for each in record.interfaces)
    if is_meshed or not (record.spec.service_id and record.sandbox.ports and is_internal(record.interfaces)):
        return ""
    families = zip(("ip", "ip6"), addresses, strict=True)
    return "".join(f"{verb} element {family} shoal {ENTRANCES} {{ {to} }}\n" for family, to in families if to)


def elements(
    family: str, addresses: Iterable[str], http_ports: Iterable[int]
) -> dict[tuple[str, str], dict[str, str]]:
    """Return the sets' elements. Args: addresses: the internal tasks' in the ingress network, by IPv4."""
    return {
        (family, "internal_tasks"): dict.fromkeys(map(mac_for, addresses), ""),
        (family, "http_ports"): dict.fromkeys(map(str, http_ports), ""),
    }
