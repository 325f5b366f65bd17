"""These pure functions decide which node holds a floating address."""

from collections.abc import Mapping, Sequence
from ipaddress import ip_address, ip_network

from msgspec.structs import replace

from cluster.objects import FloatingAddress, Node
from cluster.objects.ingress import Ingress
from cluster.protocol.floating import LEASE, RENEWAL, Answer, Lease, Reports
from cluster.seams import SECOND
from cluster.states import Availability, NodeState
from manager.constraint.expression import matches, parse
from manager.constraint.ingress import ingress_of, node_ingress, selects
from manager.store.view import View

MAX_CANDIDATES = 8
"""At most so many nodes report on one address, however large the cluster is."""
HOLD_DOWN = 10 * SECOND
"""A node takes no address from a working holder until it has been without trouble for this long."""
GRACE = 10 * SECOND
"""A holder's proxy has this long to follow a change of its settings, as nodes don't all do so at once."""
_LATE = 3 * RENEWAL

Candidates = Mapping[str, Sequence[Node]]
"""This maps each address to the nodes that report on it."""


def floating_addresses(view: View) -> tuple[FloatingAddress, ...]:
    """Return the cluster's floating addresses."""
    cluster = view.cluster()
    return cluster.floating_addresses if cluster is not None else ()


def candidates(view: View) -> Candidates:
    """Return each address's holder, and the nodes that could follow it, the best first. These are ingress
    nodes; in a cluster without HTTP ingress any node is one, as all have the published ports."""
    addresses = floating_addresses(view)
    nodes = list(view.all(Node)) if addresses else []
    ingress = ingress_of(view.cluster())
    eligible = {node.id for node in nodes if _keeps_proxy(ingress, node)} or {node.id for node in nodes}
    by_id = {}
    for wanted in addresses:
        suited = [
            node
            for node in nodes
            if node.id == wanted.holder or (node.id in eligible and not objection(wanted, node))
        ]
        ranked = sorted((_rank(wanted, node), node.id, node) for node in suited)
        by_id[wanted.address] = [node for _, _, node in ranked[:MAX_CANDIDATES]]
    return by_id


def _keeps_proxy(ingress: Ingress, node: Node) -> bool:
    """Return whether a node has an HTTP port, and will still have one when it has followed the settings."""
    said = node.description
    ports = {"http-port": said.http_port, "https-port": said.https_port}
    if selects(ingress, node):
        return any(ports.values())
    return any(ports.get(name) for name in said.own_http_ports)


def _rank(wanted: FloatingAddress, node: Node) -> tuple[bool, ...]:
    address = ip_address(wanted.address)
    near = any(each.link and address in ip_network(each.subnet) for each in node.subnets)
    down = node.status.state is NodeState.DOWN
    return node.id != wanted.holder, down, not near, bool(node.description.http_trouble)


def objection(wanted: FloatingAddress, node: Node) -> str:
    """Return why the operator does not want the address on this node, or ""."""
    if node.spec.availability is Availability.DRAIN:
        return "it is drained"
    return "" if matches(parse(wanted.constraints), node) else "it does not meet the constraints"


def standbys(wanted: FloatingAddress, nodes: Sequence[Node], reports: Reports, now: int) -> list[str]:
    """Return the nodes besides the holder that could take an address now, the healthy ones first."""
    able = [
        node.id
        for node in nodes
        if node.id != wanted.holder
        and reports.fresh(node.id, now, _LATE)
        and (claim := reports.claim(node.id, wanted.address, now)) is not None
        and not claim.unable
    ]
    return sorted(
        able, key=lambda id: (not _steady(reports, id, now), bool(reports.nodes[id].report.trouble))
    )


def _steady(reports: Reports, node_id: str, now: int) -> bool:
    troubled = reports.nodes[node_id].troubled
    return troubled is None or now - troubled > HOLD_DOWN


def note_settings(view: View, nodes: Candidates, reports: Reports, now: int) -> None:
    """Record in `reports` what the candidates are to follow, so that `holder` knows of recent changes."""
    ingress = ingress_of(view.cluster())
    for wanted in floating_addresses(view):
        options = replace(wanted, holder="")
        reports.note(wanted.address, options, now, at_first=options)
        for node in nodes[wanted.address]:
            reports.note(node.id, node_ingress(ingress, node), now, at_first=node.description.ingress)


def holder(
    wanted: FloatingAddress, nodes: Sequence[Node], ingress: Ingress, reports: Reports, now: int
) -> str:
    """Return the node that is to hold an address. It stays where it is as long as that works, and a holder
    in trouble is better than none. Just after a change, nodes differ by who has heard of it first, which is
    no reason to move."""
    best = next(iter(standbys(wanted, nodes, reports, now)), "")
    if not best or not wanted.holder:
        return best or wanted.holder
    if reports.silence(wanted.holder, now) > LEASE:
        return best
    heard, node = reports.fresh(wanted.holder, now), next((n for n in nodes if n.id == wanted.holder), None)
    if heard is None or node is None:
        return wanted.holder
    if (claim := heard.report.claims.get(wanted.address)) is not None and claim.unable:
        return wanted.holder if reports.changed(wanted.address, now, _LATE) else best
    following = reports.changed(node.id, now, GRACE) and not heard.report.stopping
    no_ingress = (
        not _keeps_proxy(ingress, node)
        and not (following and selects(ingress, node))
        and any(_keeps_proxy(ingress, each) for each in nodes)
    )
    if (no_ingress or objection(wanted, node)) and not reports.nodes[best].report.trouble:
        return best
    return best if heard.report.trouble and not following and _steady(reports, best, now) else wanted.holder


def answer_for(
    node_id: str, addresses: Sequence[FloatingAddress], nodes: Candidates, reports: Reports, now: int
) -> Answer:
    """Return the leases of a node that has just reported.

    On a LAN a new holder waits until its predecessor has let go. With a command the provider routes to one
    machine only, so the predecessor serves on until the command has succeeded.
    """
    leases, soon = [], False
    stopping = (heard := reports.fresh(node_id, now)) is not None and heard.report.stopping
    for wanted in addresses:
        claims = {id: claim for id in reports.nodes if (claim := reports.claim(id, wanted.address, now))}
        holding = {id for id, claim in claims.items() if claim.held}
        served = wanted.holder in claims and claims[wanted.holder].serving
        lingers = bool(wanted.command) and node_id in holding - {wanted.holder} and not served
        if not lingers and all(node.id != node_id for node in nodes[wanted.address]):
            continue
        mine = node_id == wanted.holder
        granted = mine and (bool(wanted.command) or node_id in holding or not holding)
        standby = bool(standbys(wanted, nodes[wanted.address], reports, now))
        leases.append(Lease(wanted, granted, lingers, standby))
        soon |= (mine and not granted) or LEASE - RENEWAL <= reports.silence(wanted.holder, now) <= LEASE
        soon |= stopping and not served  # the successor may need this node's manager for its lease
    return Answer(tuple(leases), soon=soon)
