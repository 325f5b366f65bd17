"""These sentences say what is wrong with the nodes, and what to do. Pure."""

import errno
import math
import os
from collections.abc import Iterable, Iterator
from functools import partial

from cluster.defaults import DATA_PATH_PORT
from cluster.objects import Node, Task
from cluster.pki.validity import root_fault
from cluster.protocol.reachability import Losses, NodePath, keyed_sentences
from cluster.protocol.usage import NodeUsage
from cluster.seams import SECOND
from cluster.states import Availability, NodeState, Role, TaskState
from cluster.system.wall_clock import is_recent
from cluster.values.problem import Area, Kind, Level, Problem
from cluster.values.quantities import amount, span
from manager.addresses import manager_addresses
from manager.dispatcher.queries.observed import Observed
from manager.dispatcher.queries.usages import Used
from manager.explain.formatting import host, node_argument, place, sentence
from manager.guidance import SET_CLOCK, skew_text
from manager.orchestrator.give_up import joined_anew
from manager.problems.published import Publishers
from manager.problems.snapshot import Detector
from manager.store import View
from manager.store.format import refusal_of

FULL = 0.9
"""Disk or memory usage above this fraction is reported."""
NO_ROOM = 1 << 20
"""A disk with fewer available bytes is critical, also on a node that is set to go on taking tasks."""
PLANNED_AWAY = 30 * 60 * SECOND
"""How long a drained or departed worker may be down and still count as planned work."""
CLOSED_PORTS = "firewall-ports"
"""This begins the key of the problem that a firewall blocks a node's published ports."""
_MAX_NAMED = 8
_ANSWERS = ("", os.strerror(errno.ECONNREFUSED))
"""The results of a connection attempt that show that a down node's machine is reachable."""
_LOOK = "run `journalctl -u shoald` on the node to see the cause"
_REFUSED = "fix the cause; `journalctl -u shoald` on the node shows its connection attempts"

node_kind = partial(Kind, noun="node", area=Area.NODES, level=Level.WARNING)
NODE_DOWN = node_kind(
    "node-down",
    level=Level.CRITICAL,
    meaning="The managers have lost contact with a node. The problems that this causes are listed under "
    "this problem. A worker that was fully drained or has left the cluster is listed as planned work for "
    "30 minutes.",
    cure="Check the node's power, network and shoald, or remove the node with `shoal node rm`.",
    ended="Node {subject} is back.",
    hold=4 * SECOND,
    shown=5,
)
NO_VOTE = node_kind(
    "promotion-stuck",
    meaning="A node was promoted to manager, but the other managers cannot reach it.",
    cure="Allow the managers to reach the node on port 2377/tcp, or demote the node.",
    ended="Node {subject} no longer waits to become a manager.",
    hold=60 * SECOND,
)
DISK = node_kind(
    "node-disk-full",
    meaning="Over 90% of a node's disk is in use. The problem is critical once the node stops accepting "
    "new tasks, or less than 1 MiB is available.",
    cure="Run `docker system df --verbose` on the node to see what you could remove.",
    ended="Node {subject} has room on its disk again.",
    critical_from=1,
)
_LARGE = 0.1
"""A task that uses less than this share of its node's memory is not named as a likely cause."""
MEMORY = node_kind(
    "node-memory-full",
    meaning="Over 90% of a node's memory is in use.",
    cure="Set `--limit-memory` and `--reserve-memory` on the node's services, or add a node.",
    ended="Node {subject} has free memory again.",
)
FIREWALL = node_kind(
    "node-firewall",
    meaning="A node's firewall blocks its HTTP ingress, or a port that a service publishes on it.",
    cure="Run the firewall command from the message on the node.",
    ended="The firewall of node {subject} no longer blocks these connections.",
)
CERTIFICATE = node_kind(
    "node-certificate",
    meaning="A node cannot renew its certificate. The problem is critical once the certificate has expired "
    "or is refused.",
    cure="Run `journalctl -u shoald` on the node to see the cause.",
    ended="Node {subject} has a valid certificate again.",
    critical_from=1,
)
PACKETS_LOST = node_kind(
    "node-loses-packets",
    level=Level.CRITICAL,
    meaning="VXLAN or WireGuard packets between two running nodes are lost in one or both directions.",
    cure="Open the UDP ports listed in the message between the two nodes.",
    ended="Node {subject} exchanges packets with the others again.",
    hold=30 * SECOND,
)
UNAVAILABLE = node_kind(
    "node-drained",
    level=Level.INFO,
    meaning="A node is drained or paused.",
    cure="To let the node accept tasks again, run `shoal node update --availability active NAME`.",
    ended="Node {subject} takes new tasks again.",
    shown=5,
)


def node_key(node_id: str) -> str:
    """Return the key of the problem that a node is down."""
    return f"node/{node_id}"


def address_key(node_id: str, *, data_path: bool = False) -> str:
    """Return the key of the problem that a node waits for an address."""
    return f"{'data-path' if data_path else 'address'}/{node_id}"


def _leader_without_address(view: View, observed: Observed) -> Node | None:
    """Return the leader, if it has lost the address at which the nodes call it."""
    leader = view.get(Node, observed.raft.node_id) if observed.raft is not None else None
    missing = leader.description.missing_addresses if leader is not None else ()
    return leader if any(not each.data_path for each in missing) else None


def of_node(node: Node, kind: Kind, which: str, text: str, advice: str, severity: int = 0) -> Problem:
    """Return a problem of a node. `which` begins its key."""
    return Problem(
        f"{which}/{node.id}",
        text,
        advice,
        severity=severity,
        kind=kind,
        subject=node.display_name,
        subject_id=node.id,
    )


def why_down(view: View, node: Node, observed: Observed) -> str:
    """Return why a node is down, as far as the managers and the other nodes can tell, and what to do."""
    cause, advice = _cause_and_advice(view, node, observed)
    return f"{cause.rstrip('.')}: {advice}"


def _cause_and_advice(view: View, node: Node, observed: Observed) -> tuple[str, str]:
    if skew := observed.skews.get(node.id):
        return f"its clock is {skew_text(skew)} that of {leader_name(view, observed)}", SET_CLOCK
    if node.id in observed.refused:
        return observed.refused[node.id], _REFUSED
    if node.id in observed.left or joined_anew(view, node):
        return "it left the cluster", f"remove it from the node list with `shoal node rm {node.id}`"
    if why := refusal_of(view, node.description):
        return why
    if (leader := _leader_without_address(view, observed)) is not None:
        return (
            f"it cannot reach the leader {leader.display_name}, which has lost its address",
            f"follow the advice about the address of {leader.display_name} in `shoal cluster health`",
        )
    if node.status.stranded and (managers := manager_addresses(view)):
        return (
            "it has not connected since the only manager's address changed",
            f"run `shoal swarm join {managers[0].address}` on that node",
        )
    look = "check the node's power and network, then run `systemctl status shoald` on it"
    if node.nat is not None and not node.nat.followed:
        return (
            "it does not respond, and other nodes cannot probe it because it is behind NAT "
            f"({node.nat.public})"
        ), look
    tried = observed.reached.get(node.id)
    if not tried:
        return "it does not respond", look
    near = _names(view, (id for id, reason in tried.items() if reason in _ANSWERS))
    far = _names(view, (id for id, reason in tried.items() if reason not in _ANSWERS))
    if not far:
        return (
            "the machine answers, but its shoald does not connect",
            "run `systemctl status shoald` and `journalctl -u shoald` on the node to see the cause",
        )
    if not near:
        return (
            f"it cannot be reached from {far}: the machine is off, or cut off from the network",
            (
                "check the node's power. If it runs, `docker info` on it says whether it has lost its "
                "address; otherwise check its cable, switch and firewall"
            ),
        )
    return (
        f"the machine can be reached from {near} but not from {far}: the network between them is broken",
        "check the cables, switches and firewalls between these nodes",
    )


def leader_name(view: View, observed: Observed) -> str:
    """Return how messages call the manager that has made these observations."""
    return f"the leader {host(view, observed.raft.node_id)}" if observed.raft is not None else "the leader"


def acting_role(node: Node) -> Role:
    """Return what a node is at present: one that was promoted is a worker until it has a vote."""
    return Role.WORKER if _awaits_vote(node) else node.role


def _awaits_vote(node: Node) -> bool:
    return node.spec.role is Role.MANAGER and node.manager_status is None


def _promotion(view: View, node: Node) -> Iterator[Problem]:
    if not _awaits_vote(node):
        return
    name = node.display_name
    advice = (
        f"the managers must reach it at {node.status.address}, by default on port 2377/tcp. If they cannot, "
        f"{_LOOK}"
    )
    if node.nat is not None and not node.nat.followed:
        advice = (
            f"it is behind NAT ({node.nat.public}), and the managers must reach it. Forward its ports and "
            "start its shoald with --advertise-addr"
        )
    text = f"Node {name} was promoted, but is not a manager yet: {advice}."
    yield of_node(
        node,
        NO_VOTE,
        "promotion",
        text,
        f"To undo the promotion, run `shoal node demote {node_argument(view, node)}`.",
    )


def node_problems(view: View, seen: View, observed: Observed, now: int) -> Iterator[Problem]:
    """Yield the problems of all nodes: first those that are lost, then those that soon may be. `seen`: as the
    caller sees it."""
    nodes, publishers = list(view.all(Node)), Publishers(view)
    lost = (node for node in nodes if node.status.state is not NodeState.READY)
    yield from (_lost(view, seen, node, observed, now) for node in lost)
    yield from _parted(view, observed)
    for node in nodes:
        if node.status.state is NodeState.READY:
            yield from _promotion(view, node)
            yield from _disk_full(node)
            yield from _ingress_blocked(node)
            yield from _ports_blocked(node, publishers)
            yield from _certificate(node, observed, now)
    for node in nodes:
        if (used := observed.used.get(node.id)) is not None:
            yield from _room(seen, node, used)
        if (availability := node.spec.availability) is not Availability.ACTIVE:
            text = f"Node {node.display_name} takes no new tasks: its availability is {availability}."
            advice = (
                "To let the node accept tasks again, run `shoal node update --availability active "
                f"{node_argument(view, node)}`."
            )
            yield of_node(node, UNAVAILABLE, "availability", text, advice)._replace(expected=True)


def _lost(view: View, seen: View, node: Node, observed: Observed, now: int) -> Problem:
    """A node that has just joined, or whose cluster was restored, is unknown until it is heard or down."""
    status, manages = node.status, acting_role(node) is Role.MANAGER
    where = f" ({status.address}{', a manager' * manages})" if status.address else ""
    why, advice = _cause_and_advice(view, node, observed)
    if node.id not in observed.skews and _has_no_root(view, node, now):
        why, advice = (
            "it has no valid root CA",
            ("follow the advice about the root CA in `shoal cluster health`"),
        )
    text = sentence(f"node {node.display_name}{where} is {status.state}: {why}")
    names = sorted(
        {task.service_name for task in seen.tasks_on_node(node.id) if _ran(task) and task.service_id}
    )
    if names and status.state is NodeState.DOWN:
        more = f" and {len(names) - _MAX_NAMED} more" if names[_MAX_NAMED:] else ""
        text += f" It ran tasks of {', '.join(names[:_MAX_NAMED])}{more}."
    retired = not manages and (node.spec.availability is Availability.DRAIN or node.id in observed.left)
    retired = retired and (node.id in observed.left or not any(map(_ran, view.tasks_on_node(node.id))))
    planned = status.state is NodeState.UNKNOWN or (retired and is_recent(status.down_at, now, PLANNED_AWAY))
    leader = _leader_without_address(view, observed)
    return of_node(node, NODE_DOWN, "node", text, sentence(advice))._replace(
        expected=planned, since=status.down_at, part_of=address_key(leader.id) if leader is not None else ""
    )


def _has_no_root(view: View, node: Node, now: int) -> bool:
    cluster = view.cluster()
    root = cluster.root_ca.certificate if cluster is not None else b""
    return bool(root and node.tls.trust_root == root.decode() and root_fault(root, now))


def _ran(task: Task) -> bool:
    """A lost node never reports that its tasks have ended."""
    return task.status.state is TaskState.RUNNING


def _parted(view: View, observed: Observed) -> Iterator[Problem]:
    """Nodes that don't get each other's packets, beginning with the one that misses most others. No firewall
    is to blame where a node has lost its address."""

    def has_address(id: str) -> bool:
        return (node := view.get(Node, id)) is None or not node.description.missing_addresses

    def unexplained(ways: Iterable[NodePath]) -> frozenset[NodePath]:
        return frozenset(way for way in ways if all(map(has_address, way)))

    cluster = view.cluster()
    sentences = keyed_sentences(
        Losses(unexplained(observed.lost_ways), unexplained(observed.lost_tunnels)),
        lambda id: host(view, id),
        lambda id: node.public_address if (node := view.get(Node, id)) is not None else "",
        cluster.data_path_port if cluster is not None else DATA_PATH_PORT,
    )
    for key, text, advice in sentences:
        which, _, node_id = key.partition("/")
        if (node := view.get(Node, node_id)) is not None:
            yield of_node(node, PACKETS_LOST, which, text, advice)._replace(nodes=(node_id,))


def _certificate(node: Node, observed: Observed, now: int) -> Iterator[Problem]:
    name, refused = node.display_name, observed.refused.get(node.id, "")
    certificate, problem = (
        observed.certificates.get(node.id),
        partial(of_node, node, CERTIFICATE, "node-certificate"),
    )
    if certificate is None:
        if refused:
            yield problem(sentence(f"node {name} can't connect: {refused}"), sentence(_REFUSED), severity=1)
    elif refused or now >= certificate.overdue:
        left = certificate.expires - now
        when = f"expires in {span(left)}" if left > 0 else f"expired {span(-left)} ago"
        text = (
            f"node {name} could not renew its certificate, which {when}; the node cannot connect without a "
            "valid certificate"
        )
        text, advice = (f"{text}: {refused}", _REFUSED) if refused else (text, _LOOK)
        yield problem(sentence(text), sentence(advice), severity=int(left <= 0))


def _disk_full(node: Node) -> Iterator[Problem]:
    if contents := node.description.disk_full:
        yield of_node(
            node,
            DISK,
            "disk",
            f"Node {node.display_name} takes no new tasks, as its disk is too full ({contents}).",
            DISK.cure,
            severity=1,
        )


def _ingress_blocked(node: Node) -> Iterator[Problem]:
    if blocked := node.description.http_blocked:
        causes, remedies = zip(*blocked, strict=True)
        yield of_node(
            node,
            FIREWALL,
            "firewall",
            sentence(f"on node {node.display_name}, {', and '.join(causes)}"),
            sentence(f"run this on the node: {'; '.join(remedies)}"),
        )


def _ports_blocked(node: Node, publishers: Publishers) -> Iterator[Problem]:
    if closed := [each for each in node.description.ports_blocked if publishers.of(node.id, each)]:
        remedies = dict.fromkeys(each.remedy for each in closed)
        yield of_node(
            node,
            FIREWALL,
            CLOSED_PORTS,
            sentence(f"on node {node.display_name}, {', and '.join(each.cause for each in closed)}"),
            sentence(f"to let clients in, on the node: {'; '.join(remedies)}"),
        )


def _room(seen: View, node: Node, used: Used) -> Iterator[Problem]:
    usage, name = used.usage, host(seen, node.id)
    if usage.disk_total and usage.disk / usage.disk_total > FULL and not node.description.disk_full:
        free = usage.disk_total - usage.disk
        percent = math.ceil(100 * usage.disk / usage.disk_total)  # df rounds up
        yield of_node(
            node,
            DISK,
            "disk",
            f"Node {name}: {percent}% of its disk is in use, {amount(free)} are free.",
            "Run `docker system prune` on the node to remove unused data.",
            severity=int(free < NO_ROOM),
        )
    if usage.memory_total and usage.memory / usage.memory_total > FULL:
        yield of_node(
            node,
            MEMORY,
            "memory",
            f"Node {name}: {usage.memory / usage.memory_total:.0%} of its memory is in use, "
            f"{amount(usage.memory_total - usage.memory)} are free{largest_task(seen, usage)}.",
            MEMORY.cure,
        )


def largest_task(seen: View, usage: NodeUsage) -> str:
    """Return a clause that names the task with the most memory, if it is large enough to be the cause."""
    id, largest = max(usage.tasks.items(), key=lambda each: each[1].memory, default=("", None))
    if largest is None or largest.memory <= _LARGE * usage.memory_total:
        return (
            "; no task uses much of it, so look for standalone containers (`docker stats --no-stream`), "
            "other programs, and files in memory (`df -h -t tmpfs`)"
        )
    task = seen.get(Task, id)
    return f"; task {place(task)} uses the most ({amount(largest.memory)})" if task is not None else ""


def _names(view: View, ids: Iterable[str]) -> str:
    *first, last = sorted(host(view, id) for id in ids) or [""]
    return f"{', '.join(first)} and {last}" if first else last


DETECTOR = Detector(
    (NODE_DOWN, NO_VOTE, DISK, MEMORY, FIREWALL, CERTIFICATE, PACKETS_LOST, UNAVAILABLE),
    lambda at: node_problems(at.view, at.seen, at.observed, at.now),
)
