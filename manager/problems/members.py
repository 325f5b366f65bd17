"""Reports a group that would lose its majority with one node, although it could be spread. Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence

from cluster.extensions.affinity import affinity
from cluster.objects import DataMove, Node, Service, Task
from cluster.objects.data_move import MovePhase
from cluster.objects.notifications import Told
from cluster.values.problem import AFTER_NODE_DOWN, Area, Kind, Level, Problem
from manager.data.bundles import Bundle, bundles
from manager.data.members import Member, group_services, members_of
from manager.data_moves.targets import Targets
from manager.problems.snapshot import Detector, Snapshot
from manager.store import View
from manager.store.tables import stack_of

MAJORITY = Kind(
    "majority-on-one-node",
    "group",
    Area.DATA,
    Level.WARNING,
    meaning="At least half of a group's members are on one node, so the group would lose its quorum with "
    "that node. Other nodes could take enough of them.",
    cure="Move members to other nodes with `shoal task move`. Their volumes move with them.",
    ended="The members of {subject} are no longer waiting to be spread.",
    hold=AFTER_NODE_DOWN,
    explained=True,
)
_MAX_COMMANDS = 4


def _problems(at: Snapshot) -> Iterator[Problem]:
    known: set[str] = set()
    for service in at.seen.all(Service) if at.view.count(Node) > 1 else ():
        services = group_services(at.view, service) if service.id not in known else []
        known.update(each.id for each in services)
        if services and not _is_changing(at.view, services) and (problem := _problem(at.view, services)):
            yield problem


def _is_changing(view: View, services: Sequence[Service]) -> bool:
    """Return whether an update or a move is at work on the group. No other move could begin then."""
    names = {service.spec.name for service in services}
    moves = (move for move in view.all(DataMove) if move.phase not in (MovePhase.FAILED, MovePhase.BLOCKED))
    is_moving = any(name in names for move in moves for name, _ in move.slots)
    return is_moving or any(service.updating for service in services)


def _problem(view: View, services: Sequence[Service]) -> Problem | None:
    members = members_of(view, services)
    # Where the nodes don't suffice to leave less than half on each, exactly half is the best spread.
    limits = dict.fromkeys(((len(members) - 1) // 2, len(members) // 2))
    return next(filter(None, (_crowding(view, services, members, each) for each in limits)), None)


def _crowding(
    view: View, services: Sequence[Service], members: Sequence[Member], allowed: int
) -> Problem | None:
    """Return the problem if a node has more than the `allowed` members, and moves can cure that."""
    counts = Counter(node_id for member in members if (node_id := _task(member).node_id))
    nodes = (view.get(Node, id) for id, count in counts.most_common() if count > max(allowed, 1))
    crowded = [node for node in nodes if node is not None]
    if not crowded:
        return None
    node, count = crowded[0], counts[crowded[0].id]
    moves = [move for each in crowded for move in _spreading_moves(view, each, members, counts, allowed)]
    if any(counts[each.id] > allowed for each in crowded):
        return None
    commands = [f"`shoal task move {member.name} {target.display_name}`" for member, target in moves]
    subject = ", ".join(service.spec.name for service in services)
    return Problem(
        f"group/{services[0].id}",
        f"{count} of the {len(members)} members of {subject} are on node {node.display_name}. If that node "
        "fails, the group loses its majority.",
        f"Run {' and '.join(commands[:_MAX_COMMANDS])}. A member's volumes move with it.",
        kind=MAJORITY,
        subject=subject,
        subject_id=services[0].id,
        stack=stack_of(services[0]),
        services=tuple(service.id for service in services),
        nodes=(node.id,),
    )


def _task(member: Member) -> Task:
    return member.ready_task or member.tasks[-1]


def _spreading_moves(
    view: View, crowded: Node, members: Sequence[Member], counts: Counter[str], allowed: int
) -> list[tuple[Member, Node]]:
    """Return moves off the crowded node that would be accepted, until it has only the `allowed` members.

    No other node gets more than that either. The moves are entered in `counts`.
    """
    targets, on_node = Targets(view), bundles(view, crowded.id)
    moves = []
    for member in reversed(members):
        task = _task(member)
        if counts[crowded.id] <= allowed or task.node_id != crowded.id or not (task.running and task.slot):
            continue
        bundle = next((each for each in on_node if member.slot in each.slots), None)
        if bundle is None and affinity(member.service.spec.labels):
            continue  # the rest of its affinity group would stay behind
        bundle = bundle or Bundle(slots={member.slot}, services={member.service.spec.name: member.service})
        if sum(each.slot in bundle.slots for each in members) > 1:
            continue  # these members can't be parted
        nodes = sorted(view.all(Node), key=lambda node: (counts[node.id], node.display_name))
        roomy = (node for node in nodes if counts[node.id] < allowed)
        if target := next((node for node in roomy if not targets.confirm(crowded, bundle, node)), None):
            counts.update({crowded.id: -1, target.id: 1})
            moves.append((member, target))
    return moves


def _hides(at: Snapshot, told: Told) -> bool:
    service = at.view.get(Service, told.subject_id)
    return service is not None and _is_changing(at.view, group_services(at.view, service))


DETECTOR = Detector((MAJORITY,), _problems, hides=_hides)
