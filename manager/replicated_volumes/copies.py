"""The back end of async volumes chooses the nodes that keep periodic copies. Pure."""

from collections import Counter

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import Failover, LeftBehind, Node, ReplicatedVolume, VolumeCopy
from cluster.states import TaskState
from cluster.volumes.holdings import holdings
from cluster.volumes.replicated import CopyAssignment
from manager.constraint.enforcer import unfit
from manager.replicated_volumes import failover
from manager.replicated_volumes.copy_problems import copy_age, copy_problems
from manager.replicated_volumes.decide import assignment, has_its_copies
from manager.replicated_volumes.nodes import (
    Nodes,
    able,
    host,
    owner_host,
    reached,
)
from manager.replicated_volumes.outage import blocked, left_behind
from manager.replicated_volumes.users import service_of, using
from manager.store import View


def settled(view: View, volume: ReplicatedVolume, now: int = 1) -> ReplicatedVolume | None:
    """Return the record without nodes that were removed, with those that are to have copies, and with how its
    owner and its service are. None: nothing is left of a removed volume."""
    folders = tuple(each for each in volume.folders if view.get(Node, each) is not None)
    if volume.removed and not folders:
        return None
    for node_id in set(volume.folders).difference(folders):
        volume = volume.without(node_id)
    volume = replace(volume, folders=folders)
    volume = replace(volume, receivers=receivers(view, volume))
    if has_its_copies(volume):
        surplus = [copy for copy in volume.copies if copy.node_id not in volume.receivers]
        left = (LeftBehind(node_id=copy.node_id, at=copy.at, newer=copy.newer) for copy in surplus)
        copies = tuple(copy for copy in volume.copies if copy not in surplus)
        volume = replace(volume, copies=copies, left_behind=(*volume.left_behind, *left))
    volume = replace(
        volume,
        errors={id: text for id, text in volume.errors.items() if id in (volume.node_id, *volume.receivers)},
        set_aside=tuple(each for each in volume.set_aside if each.node_id in folders),
        ahead={id: each for id, each in volume.ahead.items() if id in folders and id != volume.node_id},
    )
    return failover.with_owner_state(view, volume, now)


def receivers(view: View, volume: ReplicatedVolume) -> tuple[str, ...]:
    """Return the nodes that are to have copies: where the service may run, those that have some, then the
    ones with the fewest. While the owner is down, nobody can get a copy, and they stay."""
    nodes = view.by_id(Node)
    if volume.removed or not volume.node_id or not volume.most_copies:
        return ()
    if not reached(nodes, volume.node_id):
        return tuple(each for each in volume.receivers if nodes.get(each) is not None)
    having = {copy.node_id for copy in volume.copies}
    others = (other for other in view.all(ReplicatedVolume) if other.id != volume.id)
    burden = Counter(node_id for other in others for node_id in other.receivers)
    service = service_of(view, volume)
    eligible = [
        node
        for node in view.all(Node)
        if node.id != volume.node_id and able(node) and volume.id not in holdings(node).filled
    ]
    eligible.sort(
        key=lambda node: (
            service is not None and bool(unfit(service.spec.task_template, node)),
            node.id not in volume.receivers,
            node.id not in having,
            node.id not in volume.folders,
            burden[node.id],
            node.id,
        )
    )
    return tuple(sorted(node.id for node in eligible[: volume.most_copies]))


def by_hand(
    view: View, volume: ReplicatedVolume, node_id: str, user: str, now: int, *, force: bool
) -> ReplicatedVolume:
    """Return the record after a user has made a node's copy the present data; node_id "": the newest copy.

    Raises FailedPrecondition.
    """
    nodes = view.by_id(Node)
    owner = owner_host(nodes, volume)
    if reached(nodes, volume.node_id):
        task = using(view, volume)
        if not force or (task is not None and task.status.state >= TaskState.STARTING):
            raise FailedPrecondition(
                f"volume {volume.id} is on {owner}, which is up. To move the volume without losing data, "
                "drain the node or use `shoal task move`. To switch to an older copy anyway, scale the "
                "service to 0 and add --force"
            )
    copy = _chosen(nodes, volume, node_id)
    if not force and not (isinstance(copy, VolumeCopy) and failover.fenced(nodes, volume, copy)):
        raise FailedPrecondition(
            f"{owner} is unreachable, but may still be running and writing to volume {volume.id}. Make sure "
            "that the machine is powered off, then add --force"
        )
    return failover.failed_over(nodes, volume, copy, user or "a user", now)


def _chosen(nodes: Nodes, volume: ReplicatedVolume, node_id: str) -> VolumeCopy | LeftBehind:
    if not node_id and (newest := failover.newest_copy(nodes, volume)) is not None:
        return newest
    usable: list[VolumeCopy | LeftBehind] = [*volume.copies, *left_behind(nodes, volume)]
    for each in usable:
        if each.node_id == node_id and reached(nodes, node_id):
            return each
    where = f"on {host(nodes, node_id)} " if node_id else ""
    advice = f": {why}" if (why := blocked(nodes, volume)) else ""
    raise FailedPrecondition(f"volume {volume.id} has no copy {where}that can be reached{advice}")


class Copies:
    """It implements `Backend`."""

    settled = staticmethod(settled)
    problems = staticmethod(copy_problems)

    def settle_at(self, view: View, volume: ReplicatedVolume) -> None:
        """Return None: receivers are replaced at once."""

    def orders(self, view: View, volume: ReplicatedVolume) -> dict[str, CopyAssignment]:
        """Return the nodes' assignments."""
        wanted = {id: assignment(view, volume, id) for id in {*volume.folders, *volume.receivers}}
        return {node_id: each for node_id, each in wanted.items() if each is not None}

    def due(self, view: View, volume: ReplicatedVolume, now: int) -> list[ReplicatedVolume]:
        """Return what `failover.due` does, if all that it goes by is up to date."""
        records = failover.due(view, volume, now)
        before = filter(None, (view.get(ReplicatedVolume, each.id) for each in records))
        return records if all(settled(view, each, now) == each for each in before) else []

    def by_hand(
        self, view: View, volume: ReplicatedVolume, node_id: str, user: str, now: int, *, force: bool
    ) -> tuple[ReplicatedVolume, Failover]:
        """Make a copy the present data."""
        after = by_hand(view, volume, node_id, user, now, force=force)
        return after, after.failovers[-1]

    def status(self, view: View, volume: ReplicatedVolume, now: int) -> dict[str, str]:
        """Return the age of each copy, the newest first."""
        nodes = view.by_id(Node)
        copies = sorted(volume.copies, key=lambda copy: -copy.at)
        ages = {copy.node_id: f"{copy_age(copy, now)} old" for copy in copies}
        ages |= {node_id: "incomplete" for node_id in volume.receivers if node_id not in ages}
        return {f"copy on {host(nodes, node_id)}": age for node_id, age in ages.items()}

    def summary(self, view: View, volume: ReplicatedVolume, now: int) -> str:
        """Name the copies, with their ages."""
        nodes = view.by_id(Node)
        copies = [f"{host(nodes, each.node_id)} ({copy_age(each, now)} old)" for each in volume.copies]
        return f"copies are on {', '.join(copies)}" if copies else "there is no copy"
