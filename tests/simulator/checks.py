"""The promises, checked at every step: each commit, each container that starts or stops, each answer."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cluster.extensions.http import ACME
from cluster.objects import ReplicatedVolume, Service, StoreObject, Task
from cluster.states import TaskState
from manager.allocator.claims import ADDRESS, Claim, claims
from manager.orchestrator.node_down import DOWN_FOR_A_DAY
from manager.replicated_volumes.checker import illegal
from manager.store import Store, View, WatchLagged
from manager.store.entry import decode
from manager.store.tables import KINDS
from tests.simulator.containers import Containers
from tests.simulator.contents import ContentPromises
from tests.simulator.deployments import DeploymentPromises
from tests.simulator.door import ReleasePromises
from tests.simulator.leases import LeasePromises
from tests.simulator.load import ScalingPromises
from tests.simulator.local_volumes import WaitingPromises
from tests.simulator.loop import Process
from tests.simulator.lost_nodes import LostNodes
from tests.simulator.moves import MovePromises
from tests.simulator.periodic import SchedulePromises
from tests.simulator.start_order import StartOrder
from tests.simulator.sync_volumes import SyncPromises

if TYPE_CHECKING:
    from cluster.protocol.messages import Assignments
    from tests.simulator.http import Response
    from tests.simulator.node import SimNode
    from tests.simulator.world import World

COMPARE_EVERY = 64


class Witness:
    """Raft's state machine: the store, watched."""

    def __init__(self, checks: "Checks", node: "SimNode", process: Process, store: Store) -> None:
        self._checks, self._node, self._process, self._store = checks, node, process, store

    def apply(self, index: int, entry: bytes) -> object:
        before = self._store.view()
        outcome = self._store.apply(index, entry)
        self._checks.applied(self._node, index, entry, before, self._store.view())
        return outcome

    def snapshot(self) -> Iterator[bytes]:
        return self._store.snapshot()

    def restoring(self, index: int, chunks: Iterator[bytes]) -> Iterator[None]:
        yield from self._store.restoring(index, chunks)
        self._checks.restored(self._node, index, self._store.view())


class Checks:
    """What is known for certain, and what must hold of it."""

    def __init__(self, world: "World") -> None:
        self.world = world
        self.entries: dict[int, bytes] = {}
        self.views: dict[int, View] = {}
        self.last_index = 0
        self._times: list[tuple[int, int]] = []
        self.acknowledged = 0
        """The highest index that anyone was told to be done."""
        self.committed_ops: dict[str, int] = {}
        self.leaders: dict[int, str] = {}
        self._used: dict[tuple[str, str, int], int] = {}
        self._holders: dict[Claim, str] = {}
        self._refused_ops: set[str] = set()
        self._needs: dict[str, set[str]] = {}
        self.lost = LostNodes(world)
        self.containers = Containers(self)
        self.contents = ContentPromises(self)
        self.sync = SyncPromises(self)
        self.leases = LeasePromises(self)
        self.moves = MovePromises(self)
        self.releases = ReleasePromises(world)
        self.deployments = DeploymentPromises(self)
        self._start_order = StartOrder()
        self._waiting = WaitingPromises(self)
        self._scaling = ScalingPromises(self)
        self._schedules = SchedulePromises(self)
        self.sessions = 0
        """How often a node was told all anew, as at a session's beginning."""
        self.session_began: dict[str, int] = {}
        self.violations: list[str] = []

    def violated(self, text: str) -> None:
        """A promise is broken: the run ends."""
        from tests.simulator.world import Violation

        self.world.story.note("VIOLATION", text)
        self.violations.append(text)
        # The code that is being checked may well catch what is raised here: the loop ends the run.
        self.world.loop.failures.append(text)
        raise Violation(text)

    # --- the log ------------------------------------------------------------------------------------------

    def witness(self, node: "SimNode", process: Process, store: Store) -> Witness:
        """The state machine for a manager process."""
        return Witness(self, node, process, store)

    def applied(self, node: "SimNode", index: int, entry: bytes, before: View, after: View) -> None:
        """A manager applied an entry."""
        known = self.entries.get(index)
        if known is None:
            if index <= self.last_index:
                self.violated(f"{node.name} applied an entry at {index}, where the others applied none")
            self.entries[index] = entry
            self.views[index] = after
            self.last_index = index
            self._times.append((self.world.loop.now, index))
            self._committed(index, entry, before, after)
        elif known != entry:
            self.violated(f"{node.name} applied another entry at {index} than the others")
        elif index % COMPARE_EVERY == 0:
            self._compare(node, index, after)

    def restored(self, node: "SimNode", index: int, view: View) -> None:
        """A manager's state is a snapshot's."""
        self._compare(node, index, view)

    def _compare(self, node: "SimNode", index: int, view: View) -> None:
        at = max((i for i in self.views if i <= index), default=0)
        if not at:
            return
        if not same(self.views[at], view):
            self.violated(f"{node.name} has another state at {index} than the others")

    def _committed(self, index: int, entry: bytes, before: View, after: View) -> None:
        changes = decode(entry).changes
        self._check_claims(
            [
                (before.get(KINDS[each.kind], each.id), after.get(KINDS[each.kind], each.id))
                for each in changes
            ]
        )
        for change in changes:
            cls = KINDS[change.kind]
            old, new = before.get(cls, change.id), after.get(cls, change.id)
            if old is new:
                continue  # refused
            if old is not None:
                version = (change.kind, change.id, change.base)
                if version in self._used or change.base != old.version:
                    self.violated(f"two updates won for version {change.base} of {change.kind} {change.id}")
                self._used[version] = index
            self.lost.committed(old, new)
            self.contents.committed(old, new, after)
            self.sync.committed(old, new)
            if cls is ReplicatedVolume and (why := illegal(old, new)):
                self.violated(why)
            self._waiting.committed(old, new, after)
            self.releases.committed(old, new)
            self.deployments.committed(old, new, after)
            self.containers.committed(old, new, before)
            if isinstance(new, Service):
                self._scaling.written(old if isinstance(old, Service) else None, new)
                self._schedules.written(old if isinstance(old, Service) else None, new)
            if isinstance(new, Task):
                self._note_needs(new)
                if new.status.message == DOWN_FOR_A_DAY:  # no run takes that long
                    self.violated(f"task {new.name} is orphaned by a jump of the clock")
                if early := self._start_order.committed(new, after):
                    self.violated(early)
                if old is None and new.job_iteration is not None:
                    self._check_done_once(new, before)
                if isinstance(old, Task):
                    self._check_states(old, new)
            labels = getattr(getattr(new, "spec", None), "labels", None)
            if labels and "op" in labels and new is not None:
                before_labels = getattr(getattr(old, "spec", None), "labels", None) or {}
                if before_labels.get("op") != labels["op"] and labels["op"] not in self.committed_ops:
                    self.committed_ops[labels["op"]] = index
                    if labels["op"] in self._refused_ops:
                        self.violated(f"{labels['op']}, which was refused, is committed at {index}")

    def _check_done_once(self, task: Task, before: View) -> None:
        """What completed in an execution of a job is not done again."""
        for other in before.tasks_of_service(task.service_id):
            same_place = other.slot == task.slot and (task.slot > 0 or other.node_id == task.node_id)
            done = other.status.state is TaskState.COMPLETE and other.job_iteration == task.job_iteration
            if same_place and done:
                self.violated(f"{task.name} was made, and {other.name} had completed")

    def _check_states(self, old: Task, new: Task) -> None:
        if new.status.state < old.status.state:
            self.violated(f"task {new.id} went back from {old.status.state.word} to {new.status.state.word}")
        if new.desired_state < old.desired_state:
            self.violated(f"task {new.id} is wanted {new.desired_state.word} after {old.desired_state.word}")
        if old.status.state < TaskState.RUNNING and new.status.state == TaskState.RUNNING:
            self.containers.check_admitted(new)
        if old.status.state < new.status.state:
            self.containers.check_reported(new)

    def _check_claims(self, written: list[tuple[StoreObject | None, StoreObject | None]]) -> None:
        """Of one entry, in which a task that moves may hand its addresses over."""
        taken: list[tuple[Claim, StoreObject]] = []
        freed: list[tuple[Claim, StoreObject]] = []
        for old, new in written:
            was = claims(old) if old is not None else frozenset()
            now = claims(new) if new is not None else frozenset()
            taken += [(claim, new) for claim in sorted(now - was) if new is not None]
            freed += [(claim, old) for claim in was - now if old is not None]
        handed = {
            (claim, end) for claim, obj in taken if isinstance(obj, Task) for end in (obj.id, obj.moves)
        }
        for claim, obj in freed:
            if self._holders.get(claim) == obj.id:
                del self._holders[claim]
            moved = any(each == claim and end in (obj.id, getattr(obj, "moves", "")) for each, end in handed)
            if isinstance(obj, Task) and claim[0] == ADDRESS and not moved:
                self.containers.check_let_go(obj)
        for claim, obj in taken:
            holder = self._holders.get(claim)
            if holder is not None and holder != obj.id:
                self.violated(f"{claim} is allocated to {holder} and to {obj.kind} {obj.id}")
            self._holders[claim] = obj.id

    # --- clients ------------------------------------------------------------------------------------------

    def acknowledged_write(self, who: str, op: str, method: str, answer: "Response") -> None:
        """A client was told that its write is done."""
        if method == "DELETE":
            return
        index = self.committed_ops.get(op)
        if index is None:
            self.violated(f"{who} was told that {op} is done, and it is in no entry of the log")
            return
        self.acknowledged = max(self.acknowledged, index)

    def refused_write(self, who: str, op: str) -> None:
        """A client was told that its write was certainly not done."""
        self._refused_ops.add(op)
        if op in self.committed_ops:
            self.violated(f"{who} was told that {op} was refused, and it is at {self.committed_ops[op]}")

    # --- managers -----------------------------------------------------------------------------------------

    def leadership(self, node: "SimNode", leads: bool, term: int) -> None:
        """A manager says whether it leads."""
        if not leads:
            return
        self.world.story.note(node.name, f"leads in term {term}")
        other = self.leaders.setdefault(term, node.node_id)
        if other != node.node_id:
            self.violated(f"{node.node_id} and {other} both lead in term {term}")

    def fail_stop(self, node: "SimNode", reason: str) -> None:
        """Raft gave up: right only after a fault of its disk."""
        if not self.world.excused(node):
            self.violated(f"{node.name}: fail-stop without a fault: {reason}")

    def manager_ended(self, node: "SimNode", error: Exception) -> None:
        """A manager process ended with an error that it foresaw."""
        self.world.manager_ended(node, error)

    def manager_gone(self, node: "SimNode") -> None:
        """A manager process is gone."""

    async def follow(self, node: "SimNode", process: Process, store: Store) -> None:
        """A watcher: what it is told must add up to the state."""
        while True:
            view, watch = store.watch()
            state: dict[tuple[str, str], StoreObject] = {
                (kind, obj.id): obj for kind, cls in KINDS.items() for obj in view.all(cls)
            }
            with watch:
                try:
                    async for events in watch:
                        for event in events:
                            key = (event.object.kind, event.object.id)
                            if event.old is not None and state.get(key) is not event.old:
                                self.violated(f"{node.name}: a watch was told of {key} without its past")
                            if event.new is None:
                                state.pop(key, None)
                            else:
                                state[key] = event.new
                        if not watch.waiting and not store.bursts.held.events:  # those come later
                            self._check_watched(node, state, store.view())
                except WatchLagged:
                    continue

    def _check_watched(self, node: "SimNode", state: dict[tuple[str, str], StoreObject], view: View) -> None:
        if len(state) != sum(view.count(cls) for cls in KINDS.values()):
            self.violated(f"{node.name}: a watch missed events: it has {len(state)} objects")

    # --- what agents are told ------------------------------------------------------------------------------

    def assigned(self, node_id: str, message: "Assignments") -> None:
        """A node is told of tasks and secrets: only of its own, and of those that they use."""
        if message.full:
            self.sessions += 1
            self.session_began[node_id] = self.world.loop.now
        needed = self._needs.get(node_id, set())
        node = self.world.node_of(node_id)
        for secret in message.secrets:
            if secret.spec.name.startswith(f"{ACME}."):
                if node is not None and not node.machine.door.https:
                    self.violated(f"the key {secret.spec.name} was sent to {node.name}, which takes no HTTPS")
            elif secret.id not in needed:
                self.violated(f"secret {secret.id} was sent to node {node_id}, no task of which uses it")
        for task in message.tasks:
            if task.node_id != node_id:
                self.violated(f"task {task.id} of node {task.node_id} was sent to node {node_id}")

    def _note_needs(self, task: Task) -> None:
        container = task.spec.container_spec
        if task.node_id and container is not None and container.secrets:
            needs = self._needs.setdefault(task.node_id, set())
            needs.update(reference.secret_id for reference in container.secrets)

    def index_at(self, moment: int) -> int:
        """Of the last entry that any manager had applied then."""
        return next((index for at, index in reversed(self._times) if at <= moment), 0)

    def newest(self) -> View | None:
        """The state after the last entry that any manager applied."""
        return self.views.get(self.last_index)


def same(one: View, other: View) -> bool:
    """Whether two views hold equal objects."""
    for cls in KINDS.values():
        if one.count(cls) != other.count(cls):
            return False
        for obj in one.all(cls):
            if other.get(cls, obj.id) != obj:
                return False
    return True
