"""These pure functions describe floating addresses for `shoal ingress address ls` and `shoal top`."""

from collections.abc import Iterator, Sequence

import msgspec

from cluster.objects import FloatingAddress, Node
from cluster.protocol.floating import Claim, Reports
from manager.floating.decide import candidates, floating_addresses, objection, standbys
from manager.floating.overlap import network_around
from manager.store.view import View

UNSERVED, ALONE, SILENT, WAITS = "unserved", "alone", "silent", "waits"
"""These faults also come and go while an address is added or moves, and when a node is lost."""


class Standing(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row describes a floating address. `holder` is the host name of the node that serves it, or empty.
    `command` is shown to admins only. `timeout` is in nanoseconds. `faults` has a steady name for each of
    the `problems`. `silent_nodes` has the ids of the nodes that could hold it, and don't report."""

    address: str
    holder: str
    standbys: tuple[str, ...]
    moved_by: str
    interface: str
    command: str
    timeout: int
    constraints: tuple[str, ...]
    problems: tuple[str, ...]
    faults: tuple[str, ...] = ()
    silent_nodes: tuple[str, ...] = ()


def standings(view: View, reports: Reports, now: int, *, admin: bool = False) -> list[Standing]:
    """Return how each address stands. `now` is monotonic."""
    nodes, listed = candidates(view), []
    for wanted in floating_addresses(view):
        own = nodes[wanted.address]
        names = {node.id: node.display_name for node in own}
        claim = reports.claim(wanted.holder, wanted.address, now) or Claim()
        faults = list(_faults(view, wanted, own, reports, now, admin=admin))
        listed.append(
            Standing(
                address=wanted.address,
                holder=names.get(wanted.holder, "") if claim.serving else "",
                standbys=tuple(sorted(names[id] for id in _fit(wanted, own, reports, now))),
                moved_by="command" if wanted.command else "ndp" if ":" in wanted.address else "arp",
                interface=wanted.interface,
                command=wanted.command if admin else "",
                timeout=wanted.timeout,
                constraints=wanted.constraints,
                problems=tuple(text for _, text in faults),
                faults=tuple(name for name, _ in faults),
                silent_nodes=tuple(node.id for node in own if not reports.fresh(node.id, now)),
            )
        )
    return listed


def problems(addresses: Sequence[Standing]) -> Iterator[tuple[str, str]]:
    """Yield each address that has problems, with a sentence."""
    for each in addresses:
        if each.problems:
            yield each.address, f"Floating address {each.address}: {'; '.join(each.problems)}."


def _fit(wanted: FloatingAddress, nodes: Sequence[Node], reports: Reports, now: int) -> list[str]:
    """Return the standbys that would serve clients. One in trouble is only the last resort."""
    return [id for id in standbys(wanted, nodes, reports, now) if not reports.nodes[id].report.trouble]


def _keepers(view: View, wanted: FloatingAddress, reports: Reports, now: int) -> list[str]:
    """Return the names of the former holders that keep an address with a command."""
    former = reports.nodes.keys() - {wanted.holder} if wanted.command else set()
    held = {id for id in former if (reports.claim(id, wanted.address, now) or Claim()).held}
    return sorted(node.display_name for node in view.all(Node) if node.id in held) if held else []


def _faults(
    view: View, wanted: FloatingAddress, nodes: Sequence[Node], reports: Reports, now: int, *, admin: bool
) -> Iterator[tuple[str, str]]:
    """Yield each fault's name and text."""
    if network := network_around(view, wanted.address):
        yield "overlap", f"it is in {network}: remove the address or the network"
    served = (reports.claim(wanted.holder, wanted.address, now) or Claim()).serving
    if not served and (kept := _keepers(view, wanted, reports, now)):
        yield UNSERVED, f"it stays on {', '.join(kept)} until a command succeeds"
    elif not served:
        meets = f" that meets {', '.join(wanted.constraints)}" if wanted.constraints else ""
        nobody = f"no node can hold it: it takes an undrained ingress node{meets}"
        yield UNSERVED, "no node serves it" if nodes else nobody
    alone = not _fit(wanted, nodes, reports, now)
    for node in nodes:
        heard, claim = reports.fresh(node.id, now), reports.claim(node.id, wanted.address, now) or Claim()
        needed = alone or node.id == wanted.holder
        if heard is None and needed:
            yield SILENT, f"{node.display_name}: the node is not reporting its status"
        elif heard is not None and (needed or claim.output):
            why = claim.unable or claim.waiting or heard.report.trouble or objection(wanted, node)
            name = "command" if claim.output else "unable" if claim.unable else ""
            name = name or ("trouble" if heard.report.trouble and not heard.report.stopping else "")
            if why:
                output = f" ({claim.output})" if admin and claim.output else ""
                yield f"{name} {node.id}" if name else WAITS, f"{node.display_name}: {why}{output}"
    if served and alone:
        yield ALONE, "no other node could take it over"
