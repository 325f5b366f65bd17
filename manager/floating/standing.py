"""These pure functions describe floating addresses for `shoal ingress address ls` and `shoal top`."""

from collections.abc import Iterator, Sequence

import msgspec

from cluster.objects import FloatingAddress, Node
from cluster.protocol.floating import Claim, Reports
from manager.floating.decide import candidates, floating_addresses, objection, standbys
from manager.floating.overlap import network_around
from manager.store import View


class Standing(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row describes a floating address. `holder` is the host name of the node that serves it, or empty.
    `command` is shown to admins only. `timeout` is in nanoseconds."""

    address: str
    holder: str
    standbys: tuple[str, ...]
    moved_by: str
    interface: str
    command: str
    timeout: int
    constraints: tuple[str, ...]
    problems: tuple[str, ...]


def standings(view: View, reports: Reports, now: int, *, admin: bool = False) -> list[Standing]:
    """Return how each address stands. `now` is monotonic."""
    nodes, listed = candidates(view), []
    for wanted in floating_addresses(view):
        own = nodes[wanted.address]
        names = {node.id: node.display_name for node in own}
        claim = reports.claim(wanted.holder, wanted.address, now) or Claim()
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
                problems=tuple(_problems(view, wanted, own, reports, now, admin=admin)),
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


def _problems(
    view: View, wanted: FloatingAddress, nodes: Sequence[Node], reports: Reports, now: int, *, admin: bool
) -> Iterator[str]:
    if network := network_around(view, wanted.address):
        yield f"it is in {network}: remove the address or the network"
    served = (reports.claim(wanted.holder, wanted.address, now) or Claim()).serving
    if not served and (kept := _keepers(view, wanted, reports, now)):
        yield f"it stays on {', '.join(kept)} until a command succeeds"
    elif not served:
        meets = f" that meets {', '.join(wanted.constraints)}" if wanted.constraints else ""
        nobody = f"no node can hold it: it takes an undrained ingress node{meets}"
        yield "no node serves it" if nodes else nobody
    alone = not _fit(wanted, nodes, reports, now)
    for node in nodes:
        heard, claim = reports.fresh(node.id, now), reports.claim(node.id, wanted.address, now) or Claim()
        holds = node.id == wanted.holder
        if heard is None:
            why = "it does not report" if holds or alone else ""
        elif claim.output or holds or alone:
            why = claim.unable or claim.waiting or heard.report.trouble or objection(wanted, node)
        else:
            why = ""
        if why:
            yield f"{node.display_name}: {why}" + (f" ({claim.output})" if admin and claim.output else "")
    if served and alone:
        yield "no other node could take it over"
