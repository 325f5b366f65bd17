"""The controllers of replicated volumes write what the back ends decide, count the failover delay, and tell
the nodes of new orders. Leader only."""

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from cluster.extensions.failover import NEVER
from cluster.objects import Cluster, Node, ReplicatedVolume, Service, Task
from cluster.protocol.messages import ManagerMessage, VolumesChanged
from cluster.seams import Clock
from cluster.volumes.replicated import follows, volumes_of
from manager.audit.records import record_own
from manager.controller.base import Controller
from manager.controller.events import node_matters
from manager.controller.plan import Change, Plan
from manager.replicated_volumes import failover
from manager.replicated_volumes.backend import backend_of
from manager.replicated_volumes.states import Phase, phase
from manager.store import Event, Store, Transaction, View


@dataclass(frozen=True)
class Settle(Change):
    """This change brings a volume's record up to date with the present nodes and services."""

    name: str
    now: int

    def apply(self, tx: Transaction) -> None:
        """Write the change, as the state is now."""
        volume = tx.get(ReplicatedVolume, self.name)
        if volume is None:
            return
        if (new := backend_of(volume).settled(tx, volume, self.now)) is None:
            tx.delete(ReplicatedVolume, self.name)
        elif new != volume:
            tx.update(new)

    def __str__(self) -> str:
        return f"volume {self.name}: its nodes have changed"


@dataclass(frozen=True)
class Waited(Change):
    """This change notes that a volume's owner has been down for the failover delay."""

    volume: ReplicatedVolume

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the record has changed: that makes a new decision."""
        if tx.get(ReplicatedVolume, self.volume.id) == self.volume:
            tx.update(failover.waited(self.volume))

    def __str__(self) -> str:
        return f"volume {self.volume.id}: its failover delay is over"


@dataclass(frozen=True)
class FailOver(Change):
    """This change makes a copy the present data."""

    name: str
    now: int

    def apply(self, tx: Transaction) -> None:
        """Write the failover with its audit record, if it is still due."""
        volume = tx.get(ReplicatedVolume, self.name)
        for new in backend_of(volume).due(tx, volume, self.now) if volume is not None else ():
            old = tx.get(ReplicatedVolume, new.id)
            assert old is not None, "it was read a moment ago"
            tx.update(new)
            record_own(tx, old, new)

    def __str__(self) -> str:
        return f"volume {self.name}: a copy takes over"


class _VolumeController(Controller):
    """This controller takes the same steps for the volumes of either back end."""

    works_on = (ReplicatedVolume,)
    _sync: bool
    """Its volumes are the sync volumes, or else all others."""

    def __init__(self, store: Store, clock: Clock, tell: Callable[[str, ManagerMessage], bool]) -> None:
        """tell: sends a node a message, if it is connected."""
        super().__init__(store, clock)
        self.log = logging.getLogger("shoal.orchestrator.volumes")
        self._tell = tell
        self._orders: dict[str, Mapping[str, object]] = {}

    def decide(self, view: View, subject: str) -> Plan:
        """Settle the record; then tell the nodes, and see whether a failover is to go on."""
        plan, now, volume = Plan(), self.clock.now(), view.get(ReplicatedVolume, subject)
        if volume is None or (volume.sync is not None) != self._sync:
            self._orders.pop(subject, None)
        elif (backend := backend_of(volume)).settled(view, volume, now) != volume:
            plan.do(Settle(subject, now))
        else:
            orders = backend.orders(view, volume)
            self._notify(
                subject, {node_id: (order, volume.database_run) for node_id, order in orders.items()}
            )
            if (at := backend.settle_at(view, volume)) is not None and at > now:
                plan.wake(at, at - now)
            self._watch_owner(plan, view, volume)
        return plan

    def _watch_owner(self, plan: Plan, view: View, volume: ReplicatedVolume) -> None:
        down = self.board.downtime.of(volume.node_id, view.get(Node, volume.node_id), self.clock.monotonic())
        if down is None or failover.wait(volume) >= NEVER:
            return
        match phase(volume):
            case Phase.OWNER_DOWN if (left := failover.wait(volume) - down) > 0:
                plan.wake(self.now(volume.id) + left, left)
            case Phase.OWNER_DOWN:
                plan.do(Waited(volume))
            case Phase.OVERDUE if backend_of(volume).due(view, volume, now := self.clock.now()):
                plan.do(FailOver(volume.id, now))

    def _notify(self, name: str, orders: Mapping[str, object]) -> None:
        """Tell the nodes that have to do something else than before."""
        before, self._orders[name] = self._orders.get(name, {}), orders
        for node_id in sorted(before.keys() | orders.keys()):
            if before.get(node_id) != orders.get(node_id):
                self._tell(node_id, VolumesChanged(sync=name) if self._sync else VolumesChanged())


class ReplicationController(_VolumeController):
    """This controller reconciles async volumes, and tells all nodes which names are taken."""

    name = "replicated volumes"
    watches = (ReplicatedVolume, Node, Service, Task)
    _sync = False

    def __init__(self, store: Store, clock: Clock, tell: Callable[[str, ManagerMessage], bool]) -> None:
        super().__init__(store, clock, tell)
        self._names = self.subjects(store.view())

    def subjects(self, view: View) -> set[str]:
        """Return all volumes."""
        return {volume.id for volume in view.all(ReplicatedVolume)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the volume; those of a task that is new or has ended; for a node or a service, all."""
        match event.object:
            case ReplicatedVolume() as volume:
                return {volume.id}
            case Task() as task:
                ends = isinstance(event.old, Task) and not event.old.status.state.terminal
                matters = event.old is None or (ends and task.status.state.terminal)
                return set(volumes_of(task)) if matters else set()
            case Service() if view.count(ReplicatedVolume):
                versions = (each for each in (event.old, event.new) if isinstance(each, Service))
                return self.subjects(view) if any(follows(each.spec) for each in versions) else set()
        return self.subjects(view) if node_matters(event) else set()

    def decide(self, view: View, subject: str) -> Plan:
        """First tell all nodes of a name that is new or gone: none of them makes a local volume of it."""
        volume = view.get(ReplicatedVolume, subject)
        if (volume is not None and not volume.removed) != (subject in self._names):
            self._names ^= {subject}
            for node in view.all(Node):
                self._tell(node.id, VolumesChanged())
        return super().decide(view, subject)


class MirrorController(_VolumeController):
    """This controller reconciles sync volumes when they, their tasks, services or nodes change."""

    name = "sync volumes"
    watches = (ReplicatedVolume, Node, Service, Task, Cluster)
    _sync = True

    def subjects(self, view: View) -> set[str]:
        """Return the sync volumes."""
        return {volume.id for volume in view.all(ReplicatedVolume) if volume.sync is not None}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the volume; those of a task; for anything else that matters, all."""
        match event.object:
            case ReplicatedVolume() as volume:
                return {volume.id} if volume.sync is not None or volume.id in self._orders else set()
            case Task() as task:
                return self._orders.keys() & volumes_of(task) if self._orders else set()
        return self.subjects(view) if node_matters(event) else set()
