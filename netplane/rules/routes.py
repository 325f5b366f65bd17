"""Generates the rules for a host's own connections to the virtual IPs of HTTP services.

The proxy (`netplane.relays.http_proxy`) connects to tasks directly. It uses a virtual IP only while requests
wait for a task: the rules then drop the attempt and note it, which wakes a service that is scaled to zero.
Each further route has a port of its own there. Once there are tasks, the rules balance the waiting
connections to them, round-robin.

A virtual IP is a key of the map `http` that jumps to its own chain. The functions do no I/O.
"""

from collections.abc import Mapping, Sequence

from cluster.values.ports import Protocol
from netplane.model import Routed
from netplane.rules.host import ASKED_BY_HTTP, TABLE


def route(before: Mapping[str, Routed], after: Mapping[str, Routed]) -> str:
    """Return the commands that turn the routes `before`, by address, into `after`; "" if nothing changed."""
    lines: list[str] = []
    for address in sorted(before.keys() | after.keys()):
        was, now = before.get(address), after.get(address)
        if was is not None and now is not None and _rules(was) == _rules(now):
            continue
        chain = f"ip {TABLE} http_{address.replace('.', '_')}"
        element = f"element ip {TABLE} http {{ {address}"
        if now is None:
            lines += [f"delete {element} }}", f"flush chain {chain}", f"delete chain {chain}"]
            continue
        lines.append(f"add chain {chain}" if was is None else f"flush chain {chain}")
        lines += [f"add rule {chain} {rule}" for rule in _rules(now)]
        if was is None:
            lines.append(f"add {element} : goto {chain.rpartition(' ')[2]} }}")
    return "".join(f"{line}\n" for line in lines)


def _rules(routed: Routed) -> list[str]:
    rules = [
        rule for port, each in routed.more_by_port.items() for rule in _to_all(f"tcp dport {port}", each)
    ]
    if routed.is_held:
        return [*rules, f"add @{ASKED_BY_HTTP} {{ ip daddr }}", "drop"]
    return rules + _to_all(f"meta l4proto {Protocol.TCP.number}", routed)


def _to_all(match: str, routed: Routed) -> list[str]:
    if routed.is_held:
        return [f"{match} add @{ASKED_BY_HTTP} {{ ip daddr }} drop"]
    return _by_port(match, routed.backends, routed) or [f"{match} reject with tcp reset"]


def _by_port(match: str, backends: Sequence[str], routed: Routed) -> list[str]:
    """Return rules that give each backend as many connections as any other, on the port of its version."""
    own, left, rules = dict(routed.ports), len(backends), []
    groups: dict[int, list[str]] = {}
    for address in backends:
        groups.setdefault(own.get(address, routed.route.port), []).append(address)
    for port, group in groups.items():
        if len(group) < left:
            rules.append(_round_robin(f"{match} numgen inc mod {left} < {len(group)}", group, port)[0])
        else:
            rules += _round_robin(match, group, port)
        left -= len(group)
    return rules


def _round_robin(match: str, backends: Sequence[str], port: int) -> list[str]:
    slots = ", ".join(f"{slot} : {address}" for slot, address in enumerate(backends))
    return [
        f"{match} dnat to numgen inc mod {len(backends)} map {{ {slots} }} : {port}",
        f"{match} dnat to {backends[0]}:{port}",  # while the map is not in force yet, as for published ports
    ]
