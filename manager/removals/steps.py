"""A removal's next step follows from the state. Pure."""

from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import Forbidden, ShoalError
from cluster.objects import (
    ClusterImage,
    Config,
    DataClaim,
    Network,
    Node,
    ReplicatedVolume,
    Secret,
    Service,
    StackRemoval,
    Task,
    Volume,
)
from cluster.objects.deployment import Fate, Remnant, RemovalPhase
from cluster.rbac import caller_in
from cluster.seams import SECOND, Random
from cluster.states import NodeState, TaskState
from manager import variables
from manager.admission.networks import user_of
from manager.audit.records import record_own, record_removal
from manager.controller.plan import Change, Plan
from manager.csi.decide import using
from manager.deployments.own_volumes import is_used_by_others
from manager.deployments.writes import Trim
from manager.orchestrator.plan import Delete
from manager.rbac import check_changes, record_changes
from manager.removals import named, nodes, start
from manager.replicated_volumes.operations import removed_if_unused
from manager.store import Transaction, View
from manager.versions.payloads import check_unused

TASKS_STOP = 600 * SECOND
NODES_ANSWER = 60 * SECOND
"""A removal waits so long for tasks to stop, and for the nodes that are up. Then it goes on without."""
KEPT = 600 * SECOND
"""A finished removal stays so long, for its client to read."""


@dataclass(frozen=True)
class _OfRemoval(Change):
    """A change of one removal is dropped if another has taken its place."""

    removal: StackRemoval

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the removal is gone, or another one."""
        stored = tx.get(StackRemoval, self.removal.id)
        return stored is None or stored.index != self.removal.index

    def stored(self, tx: Transaction) -> StackRemoval:
        """Return the removal as it is now."""
        return tx.get(StackRemoval, self.removal.id) or self.removal


@dataclass(frozen=True)
class _Advance(_OfRemoval):
    """This change gives a removal its phase, and begins a wait."""

    phase: RemovalPhase
    now: int
    stopping: tuple[str, ...] | None = None

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        stored = self.stored(tx)
        stopping = stored.stopping if self.stopping is None else self.stopping
        tx.update(replace(stored, phase=self.phase, since=self.now, stopping=stopping))


@dataclass(frozen=True)
class _Remove(_OfRemoval):
    """This change removes an object with the rights of the removal's caller, or notes why it stays."""

    obj: start.Removable
    rng: Random

    def apply(self, tx: Transaction) -> None:
        """Write the change. Who uses an object is not told: it may be another team."""
        obj: start.Removable | None = tx.get(type(self.obj), self.obj.id)
        if obj is None:
            return
        remnant = Remnant(kind=obj.kind, name=start.name(obj), fate=Fate.KEPT)
        try:
            if isinstance(obj, ReplicatedVolume | Volume):
                remnant = self._remove_volume(tx, obj, remnant)
            elif self._remove(tx, obj):
                return
            else:
                remnant = replace(remnant, why=nodes.IN_USE)
        except ShoalError as error:
            tx.undo()
            unique = isinstance(obj, ReplicatedVolume) and ", or has data that was set aside"
            why = str(error) if isinstance(error, Forbidden) else f"{nodes.IN_USE}{unique or ''}"
            remnant = replace(remnant, why=why)
        tx.update(nodes.with_remnants(self.stored(tx), [remnant]))

    def _remove(self, tx: Transaction, obj: Service | Secret | Config | Network) -> bool:
        caller, begin = caller_in(self.removal.caller), tx.touched
        if isinstance(obj, Secret | Config):
            check_unused(tx, obj)
        elif isinstance(obj, Network) and (obj.predefined or user_of(tx, obj)):
            return False
        tx.delete(type(obj), obj.id)
        check_changes(tx, caller, begin)
        record_changes(tx, caller, self.rng, begin)
        return True

    def _remove_volume(self, tx: Transaction, volume: ReplicatedVolume | Volume, kept: Remnant) -> Remnant:
        stack, caller = self.removal.id, caller_in(self.removal.caller)
        if is_used_by_others(tx, stack, kept.name) or any(map(using, tx.tasks_using(volume.id))):
            return replace(kept, why=nodes.IN_USE)
        if named.agreement(self.removal, kept.name) is None:
            owner = volume.hostname if isinstance(volume, ReplicatedVolume) else ""
            return replace(kept, node=owner, why=named.NOT_NAMED)
        if isinstance(volume, ReplicatedVolume):
            tx.update(removed_if_unused(tx, volume))
            kept = replace(kept, node=volume.hostname)
        else:
            tx.update(replace(volume, pending_delete=True))
        record_removal(tx, caller, self.rng, stack, Volume.kind, kept.name, "deleted with its stack")
        return replace(kept, fate=Fate.DELETED)


@dataclass(frozen=True)
class _DropImage(Change):
    """This change deletes an image's record. A node deletes its copy when its next report is answered."""

    image: ClusterImage

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the image has changed since the decision."""
        if tx.get(ClusterImage, self.image.id) == self.image:
            tx.delete(ClusterImage, self.image.id)
            record_own(tx, self.image, None, because="its stack was removed")


@dataclass(frozen=True)
class _DropVariables(_OfRemoval):
    """This change deletes the stack's kept variables."""

    rng: Random

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        begin = tx.touched
        variables.remove(tx, self.removal.id)
        record_changes(tx, caller_in(self.removal.caller), self.rng, begin)
        tx.update(replace(self.stored(tx), variables=False))


@dataclass(frozen=True)
class _DropClaim(_OfRemoval):
    """This change deletes a claim, and leaves its data alone."""

    claim_id: str

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        if tx.get(DataClaim, self.claim_id) is not None:
            tx.delete(DataClaim, self.claim_id)


@dataclass(frozen=True)
class _Skip(_OfRemoval):
    """This change takes a node off the list of those that have to report."""

    node_id: str

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        stored = self.stored(tx)
        tx.update(replace(stored, nodes=tuple(id for id in stored.nodes if id != self.node_id)))


@dataclass(frozen=True)
class _GiveUp(_OfRemoval):
    """This change lets no new task wait for a volume that a node has yet to delete."""

    node_id: str
    name: str

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        if self.node_id in self.stored(tx).nodes:
            nodes.forget(tx, self.node_id, [self.name])


@dataclass(frozen=True)
class _Forget(_OfRemoval):
    """This change deletes a finished removal."""

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        tx.delete(StackRemoval, self.removal.id)


def stopping(view: View, removal: StackRemoval) -> list[Task]:
    """Return the tasks of the services removed last that may still run on a node that is up."""
    return [
        task
        for id in removal.stopping
        for task in view.tasks_of_service(id)
        if TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
        and (node := view.get(Node, task.node_id)) is not None
        and node.status.state is not NodeState.DOWN
    ]


def decide(view: View, stack: str, now: int, rng: Random) -> Plan:
    """Plan the next step of a stack's removal."""
    plan, removal = Plan(), view.get(StackRemoval, stack)
    if removal is None:
        return plan
    for node_id in removal.nodes:
        if nodes.has_no_part(view, removal, node_id):
            plan.do(_Skip(removal, node_id))
    if removal.began and removal.phase is not RemovalPhase.OBJECTS:
        for image in start.images(view, removal):  # also later: the task on a node that is down holds one
            plan.do(_DropImage(image))
    if removal.phase is RemovalPhase.OBJECTS:
        _remove_objects(plan, view, removal, now, rng)
    elif removal.phase is RemovalPhase.DATA:
        _remove_data(plan, view, removal, now, rng)
    elif not removal.nodes and not _waits(plan, removal.updated_at, KEPT, now):
        plan.do(_Forget(removal))
    return plan


def _waits(plan: Plan, since: int, patience: int, now: int) -> bool:
    if now < since + patience:
        plan.wake(since + patience, patience)
    return now < since + patience


def _remove_objects(plan: Plan, view: View, removal: StackRemoval, now: int, rng: Random) -> None:
    services = start.services(view, removal)
    others = [] if services else start.other_objects(view, removal)
    for obj in others:
        plan.do(_Remove(removal, obj, rng))
    needs_stop = services or (removal.volumes and not others)
    if others or (needs_stop and stopping(view, removal) and _waits(plan, removal.since, TASKS_STOP, now)):
        return
    if not services:
        plan.do(_Advance(removal, RemovalPhase.DATA if removal.volumes else RemovalPhase.ENDED, now))
        return
    group = start.first_to_go(services)
    plan.do(_Advance(removal, RemovalPhase.OBJECTS, now, tuple(each.id for each in group)))
    for service in group:
        plan.do(_Remove(removal, service, rng))


def _remove_data(plan: Plan, view: View, removal: StackRemoval, now: int, rng: Random) -> None:
    for volume in start.volumes(view, removal):
        plan.do(_Remove(removal, volume, rng))
    for release in start.releases(view, removal):
        for step in view.steps_of(release.id):
            for task in view.pulls_for(step.id):
                plan.do(Delete(task))
            plan.do(Trim(step))
        plan.do(Trim(release))
    for claim in start.borrowed_data(view, removal):
        plan.do(_DropClaim(removal, claim.id))
    if removal.variables:
        plan.do(_DropVariables(removal, rng))
    if plan.steps:
        return
    awaited = any(not nodes.hindrance(view, removal, id) for id in removal.nodes)
    if not (awaited and _waits(plan, removal.since, NODES_ANSWER, now)):
        for node in filter(None, (view.get(Node, id) for id in removal.nodes)):
            for name in sorted(nodes.doomed_on(view, removal, node)):
                plan.do(_GiveUp(removal, node.id, name))
        plan.do(_Advance(removal, RemovalPhase.ENDED, now))
