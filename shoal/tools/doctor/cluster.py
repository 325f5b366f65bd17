"""These pure functions derive a cluster's problems from the nodes' reports.

A way that does not work is told once, for the node where it ends or begins if all others of that node are
closed too: there is its cause, most likely.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import median_low

from cluster.networks.encryption import tunnel_port
from cluster.protocol.diagnosis import ClusterDiagnosis, NodeDiagnosis, NodeFinding, NodeReport
from cluster.protocol.reachability import needs_plain, plain_advice, tunnel_advice
from cluster.seams import SECOND
from cluster.validation.ipam import MTU_OPTION
from shoal.tools.doctor.findings import Level

MAX_CLOCK_SKEW = SECOND
"""With more clock skew than this, times in logs and events mislead; certificates tolerate minutes."""
_MAX_NAMES = 6

NodePair = tuple[str, str]
"""A pair has the ids of the nodes at the start and at the end of a path."""


@dataclass(frozen=True)
class Problem:
    """A problem is something to fix on these nodes (host names)."""

    nodes: tuple[str, ...]
    level: Level
    what: str
    cost: str = ""
    remedy: str = ""


def judge(diagnosis: ClusterDiagnosis) -> list[Problem]:
    """Return all problems in a diagnosis, the worst first."""
    problems = [
        *_addresses(diagnosis),
        *_answers(diagnosis),
        *_ports(diagnosis),
        *_sizes(diagnosis),
        *_clocks(diagnosis),
        *_own(diagnosis),
    ]
    return sorted(problems, key=lambda problem: problem.level is not Level.MISSING)


def names(nodes: Collection[str]) -> str:
    """Format node names for a sentence, and abbreviate a long list."""
    some = sorted(nodes)
    rest = len(some) - _MAX_NAMES
    return ", ".join(some) if rest <= 1 else f"{', '.join(some[:_MAX_NAMES])} and {rest} more"


def tried(diagnosis: ClusterDiagnosis) -> tuple[int, int]:
    """Return how many paths between nodes were probed, and how many there are."""
    number = len(diagnosis.nodes)
    every = 2 * (number - 1) if diagnosis.only else number * (number - 1)
    return len(_ways(diagnosis, _asked)), every


# --- single nodes -----------------------------------------------------------------------------------------


_SILENT: Mapping[str, tuple[Level, str, str, str]] = {
    "away": (
        Level.MISSING,
        "has no connection to the managers",
        "it gets no new tasks, and its own are replaced elsewhere",
        "on it: `systemctl status shoald`, and if that runs, `shoal doctor --cluster`",
    ),
    "silent": (
        Level.MISSING,
        "is connected, and does not answer",
        "it may be overloaded, or its network may just have broken",
        "look again; if it stays, on it: `journalctl -u shoald`",
    ),
    "part": (
        Level.NOTE,
        "did not finish in time",
        "what it found is not known",
        "look again when it is less busy, or run `shoal doctor` on it",
    ),
    "old": (Level.NOTE, "connected too late to be asked", "its paths were not probed", "look again"),
}


def _addresses(diagnosis: ClusterDiagnosis) -> Iterator[Problem]:
    for node in diagnosis.nodes:
        for each in node.missing_addresses:
            yield Problem((_name(node),), Level.MISSING, each.text, "its paths were not probed", each.advice)


def _answers(diagnosis: ClusterDiagnosis) -> Iterator[Problem]:
    for answer, (level, what, cost, remedy) in _SILENT.items():
        if nodes := tuple(_name(node) for node in diagnosis.nodes if node.answer == answer):
            yield Problem(nodes, level, what, cost, remedy)


def _clocks(diagnosis: ClusterDiagnosis) -> Iterator[Problem]:
    clocks = {_name(node): node.clock for node in diagnosis.nodes if node.clock is not None}
    if not clocks:
        return
    middle = median_low(clocks.values())
    for name, clock in clocks.items():
        if abs(clock - middle) > MAX_CLOCK_SKEW:
            side = "ahead of" if clock > middle else "behind"
            what = f"has a clock {abs(clock - middle) / SECOND:.1f} s {side} the others'"
            cost = "logs and events are out of order; from some minutes on, certificates are refused"
            remedy = "on it: `timedatectl set-ntp true`, or install chrony"
            yield Problem((name,), Level.NOTE, what, cost, remedy)


def _own(diagnosis: ClusterDiagnosis) -> Iterator[Problem]:
    """What nodes lack themselves; the same of many is told once."""
    having: dict[NodeFinding, list[str]] = {}
    for node in diagnosis.nodes:
        for each in node.report.findings if node.report is not None else ():
            having.setdefault(each, []).append(_name(node))
    for each, nodes in having.items():
        what = f"{each.subject}: {each.detail}"
        yield Problem(tuple(nodes), Level(each.level), what, each.cost, each.remedy)


def _name(node: NodeDiagnosis) -> str:
    return node.hostname or node.id


# --- ways between nodes -----------------------------------------------------------------------------------


def _asked(node: NodeDiagnosis, report: NodeReport) -> Iterable[str]:
    return [each for each in node.asked if each not in report.unsent]


def _ways(
    diagnosis: ClusterDiagnosis, sent: Callable[[NodeDiagnosis, NodeReport], Iterable[str]]
) -> set[NodePair]:
    """The ways on which something was sent to a node that listened and told of it."""
    listening = {each.id for each in diagnosis.nodes if each.report is not None and not each.report.deaf}
    return {
        (node.id, target)
        for node in diagnosis.nodes
        if node.report is not None
        for target in sent(node, node.report)
        if target in listening
    }


def _ports(diagnosis: ClusterDiagnosis) -> Iterator[Problem]:
    by_id = {node.id: node for node in diagnosis.nodes}
    reports = {node.id: node.report for node in diagnosis.nodes if node.report is not None}
    data = (f"{diagnosis.data_port}/udp",)
    for id, report in reports.items():
        if report.deaf:
            cost = "it is in no overlay network, so services can't talk to those on it"
            remedy = f"on it: `ss -lnpu 'sport = :{diagnosis.data_port}'` shows who has the port; stop that"
            what = f"can't listen on {data[0]}: {report.deaf}"
            yield Problem((_name(by_id[id]),), Level.MISSING, what, cost, remedy)
    ways = _ways(diagnosis, _asked)
    closed = {(source, target) for source, target in ways if source not in reports[target].heard}
    closed |= {(id, target) for id, report in reports.items() for target in report.unsent}
    cost = "services on these nodes can't talk to each other, and some connections to published ports hang"
    closed = {way for way in closed if needs_plain(by_id[way[0]], by_id[way[1]])}
    for problem in _closed(by_id, ways | closed, closed, data, cost):
        translated = _translated(diagnosis, problem)
        advice = f"{plain_advice(translated, diagnosis.data_port)}. Otherwise, " if translated else ""
        yield replace(problem, remedy=advice + problem.remedy)

    ways = _ways(diagnosis, lambda _, report: report.tunnels)
    closed = {(source, target) for source, target in ways if source not in reports[target].heard_encrypted}
    ports = [f"{tunnel_port(diagnosis.data_port, epoch)}/udp" for epoch in (0, 1)]
    cost = "services in encrypted networks can't talk to each other there"
    for problem in _closed(by_id, ways, closed, ports, cost):
        yield (
            replace(problem, remedy=tunnel_advice(diagnosis.data_port))
            if _translated(diagnosis, problem)
            else problem
        )

    ways = {(id, manager) for id, report in reports.items() for manager in report.managers}
    closed = {(id, manager) for id, manager in ways if reports[id].managers[manager]}
    ports = sorted({f"{node.manager.rpartition(':')[2]}/tcp" for node in diagnosis.nodes if node.manager})
    cost = "should that manager lead, these nodes are cut off; managers that are apart can't agree"
    yield from _closed(by_id, ways, closed, ports, cost)


def _translated(diagnosis: ClusterDiagnosis, problem: Problem) -> dict[str, str]:
    """Return the public addresses of a problem's nodes that are behind NAT, by name."""
    concerned = (node for node in diagnosis.nodes if _name(node) in problem.nodes)
    return {_name(node): node.public_address for node in concerned if node.public_address}


def _closed(
    nodes: Mapping[str, NodeDiagnosis],
    ways: set[NodePair],
    closed: set[NodePair],
    ports: Sequence[str],
    cost: str,
) -> Iterator[Problem]:
    """Tell of closed ways, by the node where all that end, or begin, are closed; the rest pair by pair."""
    port = " and ".join(ports)
    between = f"what is between the nodes (a cloud's security groups, a router) must let {port} pass, too"
    into = _all_closed(ways, closed)
    if into:
        what = f"nothing arrives on {port} from any other node"
        remedy = f"{_opening([nodes[each] for each in into], ports)}; {between}"
        yield Problem(tuple(sorted(_name(nodes[each]) for each in into)), Level.MISSING, what, cost, remedy)
    left = {way for way in closed if way[1] not in into}
    out = _all_closed({way[::-1] for way in ways}, {way[::-1] for way in left})
    if out:
        what = f"nothing it sends to {port} arrives at other nodes"
        remedy = f"look there for rules at the hook output (`nft list ruleset`); {between}"
        yield Problem(tuple(sorted(_name(nodes[each]) for each in out)), Level.MISSING, what, cost, remedy)
    by_end: dict[str, set[str]] = {}
    for start, end in left:
        if start not in out:
            by_end.setdefault(end, set()).add(start)
    for end, starts in sorted(by_end.items(), key=lambda item: _name(nodes[item[0]])):
        others = any(way[1] == end for way in ways - closed)
        what = f"nothing arrives on {port} from {names([_name(nodes[each]) for each in starts])}"
        remedy = f"look for their addresses in the firewall there; {between}"
        more = ", though it does from others" if others else ""
        yield Problem((_name(nodes[end]),), Level.MISSING, what + more, cost, remedy)


def _all_closed(ways: set[NodePair], closed: set[NodePair]) -> set[str]:
    """The nodes at the end of closed ways alone, unless that is too little to go by: of several nodes that
    sent something only one sent to them."""
    starts = {way[0] for way in ways}
    shut = set()
    for end in {way[1] for way in closed}:
        sources = {way[0] for way in ways if way[1] == end}
        if all((each, end) in closed for each in sources) and (len(sources) > 1 or sources == starts - {end}):
            shut.add(end)
    return shut


def _opening(nodes: Sequence[NodeDiagnosis], ports: Sequence[str]) -> str:
    """How to let something in: as these nodes say of their own firewall, or in the usual ones."""
    own = {
        each.remedy
        for node in nodes
        for each in (node.report.findings if node.report is not None else ())
        if each.subject == "firewall" and each.port in ports
    }
    if own:
        return "on it: " + "; ".join(sorted(own))
    firewalld = " ".join(f"--add-port={each}" for each in ports)
    ufw = "; ".join(f"ufw allow {each}" for each in ports)
    return (
        f"let it in in the firewall there: `firewall-cmd --permanent {firewalld} && firewall-cmd --reload`, "
        f"or `{ufw}`"
    )


def _sizes(diagnosis: ClusterDiagnosis) -> Iterator[Problem]:
    """Ways on which small packets arrive, and those that fill the sender's link don't."""
    reports = {node.id: node.report for node in diagnosis.nodes if node.report is not None}
    hosts = {node.id: _name(node) for node in diagnosis.nodes}
    smaller: dict[tuple[int, int], set[NodePair]] = {}
    for source, target in _ways(diagnosis, _asked):
        most, mtu = reports[target].heard.get(source, 0), reports[source].mtu
        if 0 < most < mtu:
            smaller.setdefault((most, mtu), set()).add((hosts[source], hosts[target]))
    for (most, mtu), ways in sorted(smaller.items()):
        starts, ends = {way[0] for way in ways}, {way[1] for way in ways}
        what = f"send packets of {mtu} bytes, of which no more than {most} get to {names(ends)}"
        cost = "connections between services open, and hang once much is sent"
        remedy = (
            f"set the MTU of these nodes' links to {most} (`ip link set dev LINK mtu {most}`, and in their "
            f"network configuration) and restart shoald, or create networks with `--opt {MTU_OPTION}={most}`"
        )
        yield Problem(tuple(sorted(starts)), Level.MISSING, what, cost, remedy)
