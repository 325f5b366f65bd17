"""Finds the problems that only sync volumes have. Pure."""

from collections.abc import Iterator

from cluster.objects.replicated_volume import Mirror, ReplicatedVolume
from cluster.quotas.measures import size_text
from cluster.seams import SECOND
from cluster.values.problem import DRAINED_FOR, Problem, copy_time
from cluster.volumes.sync import NEARLY_FULL_PERCENT, nearly_full
from manager.audit.volumes import utc
from manager.replicated_volumes import problem_kinds as kinds
from manager.replicated_volumes.drbd.status import capacity, progress, state
from manager.replicated_volumes.nodes import Nodes, host, is_resting, reached
from manager.replicated_volumes.outage import blocked
from manager.replicated_volumes.problem_kinds import of_volume

_REPLACED = (
    ". If the error lasts for the volume's `rebuild-after` time, a suitable node, if there is one, becomes "
    "the new secondary"
)
_TO_CONNECT = 120 * SECOND
"""A new pair of nodes has so long to begin its first sync."""


def mirror_problems(
    nodes: Nodes, volume: ReplicatedVolume, mirror: Mirror, down: int | None = None
) -> Iterator[Problem]:
    """Yield the problems; the text of an outage includes its advice."""
    if not (owner := volume.node_id):
        return
    if why := blocked(nodes, volume, down):
        yield of_volume(volume, kinds.UNAVAILABLE, why, "", owner, *mirror.unheard)
    elif reached(nodes, owner):
        yield from _of_secondary(nodes, volume, mirror)
    else:
        lost = f"volume {volume.id} was being created on {host(nodes, owner)}, which is unavailable"
        text = f"{lost}. The volume has no data yet, so the next task will create it on another node"
        yield of_volume(volume, kinds.UNAVAILABLE, text, "", owner)
    for node_id, error in sorted(volume.errors.items()):
        if error and reached(nodes, node_id):
            there = host(nodes, node_id)
            problem = of_volume(
                volume,
                kinds.OWNER if node_id == owner else kinds.SECONDARY,
                f"volume {volume.id} on {there}: {error}",
                f"Run `shoal doctor` on {there}, and check the node's disk and kernel log"
                + (_REPLACED if node_id == mirror.secondary else ""),
            )
            yield problem._replace(part_of=kinds.volume_key(volume.id, kinds.UNAVAILABLE))
    yield from _of_verification(volume, mirror)
    used = [f"at least {NEARLY_FULL_PERCENT}% of its inodes"] if mirror.few_inodes else []
    if nearly_full(volume.size, capacity(mirror)):
        used.insert(0, f"{size_text(volume.size)} of {size_text(capacity(mirror))}")
    if used:
        yield of_volume(
            volume,
            kinds.NEARLY_FULL,
            f"volume {volume.id} is nearly full: {' and '.join(used)} are used",
            f"The volume will grow to {size_text(mirror.size)} once both of its nodes are up and have "
            "enough free space"
            if mirror.size > capacity(mirror)
            else f"Grow it with `shoal volume resize {volume.id} SIZE`, or delete files",
        )


def _of_secondary(nodes: Nodes, volume: ReplicatedVolume, mirror: Mirror) -> Iterator[Problem]:
    primary, secondary = host(nodes, volume.node_id), host(nodes, mirror.secondary)
    alone = f"volume {volume.id} has only one copy, on {primary}"
    others = [mirror.secondary] if mirror.secondary else [e for e in volume.folders if e != volume.node_id]
    match state(nodes, volume.node_id, mirror):
        case "none":
            advice = (
                "Add or activate a node that supports sync volumes; `shoal doctor` says what a node lacks"
            )
            problem = of_volume(volume, kinds.ONE_COPY, f"{alone}: it has no secondary node", advice, *others)
        case "down":
            since = f" since {utc(mirror.outdated_at)}" if mirror.outdated_at else ""
            problem = of_volume(
                volume,
                kinds.ONE_COPY,
                f"{alone}{since}: its secondary, {secondary}, is down",
                f"Start {secondary} again. After the volume's `rebuild-after` time, a suitable node, if "
                "there is one, becomes the new secondary",
                *others,
            )
        case "out of sync":
            problem = of_volume(
                volume,
                kinds.RESYNC,
                f"{alone}, until {secondary} is in sync",
                f"No data is being copied. If this continues, run `shoal doctor` on {primary} and "
                f"{secondary}, and open the UDP port of sync volumes between them",
            )
            problem = problem if mirror.outdated_at else problem.planned(_TO_CONNECT)
        case "syncing":
            done = progress(mirror)
            problem = of_volume(
                volume,
                kinds.RESYNC,
                f"{alone}, until {secondary} is in sync{done and f' ({done})'}",
                f"If the sync makes no progress, check the disk of {secondary} and its network connection "
                f"to {primary}",
            ).planned(copy_time(capacity(mirror)))
        case "in sync":
            return
    if any(is_resting(nodes, each) for each in problem.nodes):
        problem = problem.planned(DRAINED_FOR)
    yield problem._replace(part_of=kinds.volume_key(volume.id, kinds.SECONDARY))


def _of_verification(volume: ReplicatedVolume, mirror: Mirror) -> Iterator[Problem]:
    if (last := mirror.verification) is None:
        return
    name = volume.id
    if last.different:
        yield of_volume(
            volume,
            kinds.VERIFICATION,
            f"the two copies of volume {name} differed in {size_text(last.different)} when last verified",
            f"Check the disks and memory of both nodes, and the data. `shoal volume repair {name}` sets the "
            "secondary's copy aside and rebuilds it from the primary",
        )._replace(causes=("different",))
    elif last.error:
        text = f"volume {name} could not be verified: {last.error}"
        yield of_volume(volume, kinds.VERIFICATION, text, f"Run `shoal volume verify {name}` again")
