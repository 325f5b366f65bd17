"""These are the problems of replicated volumes. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from cluster.objects import Node, ReplicatedVolume, Service
from cluster.objects.notifications import Told
from cluster.values.problem import REPORT_BUG, Problem
from cluster.values.stack_label import STACK
from manager.explain.formatting import host, sentence
from manager.problems.backups import RESTORE_KEY, is_restored, restore_goes_on
from manager.problems.snapshot import Detector, Snapshot
from manager.replicated_volumes import problem_kinds as kinds
from manager.replicated_volumes.copy_problems import copy_age
from manager.replicated_volumes.nodes import reached
from manager.replicated_volumes.problems import is_left_by, volume_problems
from manager.replicated_volumes.visible import visible_volumes, volumes_of_services
from manager.store.tables import stack_of

_OF_COPIES = (kinds.COPY_FAILING, kinds.COPY_MISSING, kinds.COPY_OLD)
_OF_REDUNDANCY = {each.name for each in (*_OF_COPIES, kinds.SECONDARY, kinds.ONE_COPY, kinds.RESYNC)}
_SEEN_BY_OWNER = {*_OF_REDUNDANCY, kinds.OWNER.name, kinds.NEARLY_FULL.name}


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    view, by_key, users = snapshot.view, defaultdict[str, list[Problem]](list), dict[str, list[Service]]()
    volumes = {each.id: each for each in visible_volumes(view, snapshot.seen)}
    for problem in volume_problems(view, volumes.values(), snapshot.now):
        by_key[problem.key].append(problem)
    for standing in snapshot.standings if by_key else ():
        for volume in volumes_of_services(view, [standing.service]):
            users.setdefault(volume.id, []).append(standing.service)
    for alike in by_key.values():
        problem = _as_one(snapshot, alike)
        volume, services = volumes[problem.subject], users.get(problem.subject, [])
        advice = problem.advice or (
            f"`shoal volume inspect {volume.id}` shows which nodes store the volume and its copies. Check "
            "those nodes, their disks and their network connections"
        )
        is_filled = problem.kind is kinds.UNAVAILABLE and problem.expected
        if (is_filled or problem.kind is kinds.SET_ASIDE) and is_restored(view, volume.id):
            planned = restore_goes_on(view, snapshot.now) or (problem.expected and not is_filled)
            problem = problem._replace(
                expected=planned, planned_for=0, part_of=problem.part_of or RESTORE_KEY
            )
        yield problem._replace(
            text=sentence(problem.text),
            advice=sentence(advice),
            stack=stack_of(services[0]) if services else dict(volume.labels).get(STACK, ""),
            services=tuple(each.id for each in services),
        )


def _as_one(snapshot: Snapshot, alike: Sequence[Problem]) -> Problem:
    """A problem of several nodes has one key. No plan and no lost node may hide another node's fault."""
    nodes = snapshot.view.by_id(Node)
    first = min(alike, key=lambda each: (each.expected, not all(reached(nodes, id) for id in each.nodes)))
    return first._replace(causes=tuple(cause for each in alike for cause in each.causes))


def _hides(snapshot: Snapshot, told: Told) -> bool:
    """Return whether an unavailable owner, or another redundancy problem, may be masking a problem."""
    view, volume = snapshot.view, snapshot.view.get(ReplicatedVolume, told.subject_id)
    if volume is None or volume.removed:
        return False
    if told.kind == kinds.VERIFICATION.name:
        last = volume.sync and volume.sync.verification
        return bool(last and not (last.ended_at or last.repaired))
    if told.kind not in _SEEN_BY_OWNER:
        return False
    present = {each.kind.name for each in volume_problems(view, [volume], snapshot.now)}
    return kinds.UNAVAILABLE.name in present or (
        told.kind in _OF_REDUNDANCY and bool(present & _OF_REDUNDANCY)
    )


def _outcome(snapshot: Snapshot, told: Told) -> str:
    view, name = snapshot.view, told.subject
    if (volume := view.get(ReplicatedVolume, told.subject_id)) is None or volume.removed:
        return f"Volume {name} was removed."
    if told.kind == kinds.FAILOVER.name:
        return _after_failover(snapshot, volume, told.key)
    if told.kind == kinds.UNAVAILABLE.name and volume.node_id:
        return f"Volume {name} is available again, on {host(view, volume.node_id)}."
    if told.kind == kinds.VERIFICATION.name:
        last = volume.sync and volume.sync.verification
        if not last:
            return (
                f"The verification of volume {name} no longer applies, because the volume's copies have "
                "been replaced."
            )
        return f"The copy of volume {name} on the secondary node is being rebuilt." if last.repaired else ""
    if told.kind in _OF_REDUNDANCY and volume.sync is not None:
        return kinds.RESYNC.ended.format(subject=name)
    if told.kind in _OF_REDUNDANCY:
        copies = [each for each in volume.copies if each.node_id in volume.receivers]
        ages = (f"on {host(view, each.node_id)} is {copy_age(each, snapshot.now)} old" for each in copies)
        if copies:
            return f"The copy of volume {name} {', and the copy '.join(ages)}."
        why = "a copy is being created" if volume.receivers else "no node is assigned to store a copy"
        return f"Volume {name} has no current copy: {why}."
    return ""


def _after_failover(snapshot: Snapshot, volume: ReplicatedVolume, key: str) -> str:
    for failover in volume.failovers:
        if key == kinds.volume_key(volume.id, kinds.FAILOVER, str(failover.at)):
            by = failover.acknowledged_by and f" by {failover.acknowledged_by}"
            text = f"The failover of volume {volume.id} was acknowledged{by}."
            if any(
                each.reason in ("restore", "import") and each.at > failover.at for each in volume.set_aside
            ):
                return f"{text} The volume was restored since."
            kept = [host(snapshot.view, e.node_id) for e in volume.set_aside if is_left_by(e, failover)]
            return f"{text} Its earlier data is still set aside on {kept[0]}." if kept else text
    return ""


def _detect_illegal_changes(snapshot: Snapshot) -> Iterator[Problem]:
    cluster = snapshot.view.cluster()
    if cluster is None or not cluster.illegal_volume_changes:
        return
    stacks = {
        volume.id: stack_of(service)
        for service in snapshot.seen.all(Service)
        for volume in volumes_of_services(snapshot.view, [service])
    }
    sees_all_stacks = snapshot.seen is snapshot.view
    for name, finding in cluster.illegal_volume_changes.items():
        if not sees_all_stacks and name not in stacks:
            continue
        advice = (
            f"This is a bug in Shoal. {REPORT_BUG} Check that the application has its newest "
            f"data, then run `shoal volume acknowledge {name}` as an admin."
        )
        key = kinds.volume_key(name, kinds.ILLEGAL_CHANGE)
        yield Problem(
            key,
            sentence(finding),
            advice,
            kind=kinds.ILLEGAL_CHANGE,
            subject=name,
            stack=stacks.get(name, ""),
        )


ILLEGAL_CHANGES = Detector((kinds.ILLEGAL_CHANGE,), _detect_illegal_changes)
DETECTOR = Detector(kinds.WORST_FIRST, _detect, _outcome, _hides)
