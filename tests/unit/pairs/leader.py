"""A site is a store with the leader's real controllers and with agents that obey, in virtual time."""

import asyncio
import random
from collections.abc import Callable

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import Cluster, Node, NodeStatus, ReplicatedVolume, Service, Task, TaskStatus
from cluster.objects.formats import NEWEST_FORMAT
from cluster.seams import MILLISECOND, SECOND
from cluster.spec import Resources, ServiceSpec
from cluster.states import Availability, NodeState, TaskState
from cluster.volumes.replicated import volumes_of
from manager.admission.revisions import promoted
from manager.admission.services import Origin, admit
from manager.allocator import Allocator
from manager.autoscaler import Autoscaler
from manager.dispatcher.activation import ServiceActivity
from manager.orchestrator.failover import TaskFailover
from manager.orchestrator.jobs.cron import PeriodicJobs
from manager.orchestrator.orchestrator import Orchestrator
from manager.orchestrator.reaper import Reaper
from manager.orchestrator.rebalancer import Rebalancer
from manager.orchestrator.start_order import StartOrder
from manager.replicated_volumes import decide as volumes
from manager.replicated_volumes.controller import ReplicationController
from manager.scheduler import Scheduler
from manager.store import Store, Transaction, View
from tests.fakes.proposer import LocalProposer
from tests.simulator.clock import NodeClock
from tests.simulator.loop import VirtualLoop
from tests.unit.replicated_volumes.volumes import node

CPU = 1_000_000_000
CPUS_OF_A_NODE = 3
USER, AGENT = "user", "agent"
BROKEN = "broken"
"""A task whose image has this in its name fails as soon as it runs."""

Observer = Callable[[View, View, str], None]
"""An observer gets the states before and after each write, and the name of the writer."""


class _Observed(LocalProposer):
    def __init__(self, store: Store, observer: Observer) -> None:
        super().__init__(store)
        self._observer = observer

    def commit(self, entry: bytes) -> object:
        before, writer = self.stores[0].view(), asyncio.current_task()
        outcome = super().commit(entry)
        name = writer.get_name() if writer else ""
        self._observer(before, self.stores[0].view(), "scheduler" if name.startswith("Task-") else name)
        return outcome


class Site:
    """`load` is the number of tasks that an autoscaled service needs."""

    def __init__(self, loop: VirtualLoop, rng: random.Random, observer: Observer) -> None:
        self.rng = rng
        self.clock = NodeClock(loop, 0)
        self.store = Store(self.clock, rng)
        self.load = 3
        _Observed(self.store, observer)
        self._leader: list[asyncio.Task[None]] = []
        self._agents: dict[str, asyncio.Task[None]] = {}
        self._dispatcher = asyncio.create_task(self._dispatch(), name=AGENT)

    @property
    def view(self) -> View:
        return self.store.view()

    async def found(self) -> None:
        """Create the cluster, with three nodes and a leader."""
        await self.store.update(lambda tx: tx.create(Cluster(id="cluster", format=NEWEST_FORMAT.value)))
        for name in "abc":
            await self.join(name)
        await self.elect()

    async def elect(self) -> None:
        """Begin a new leader's term: its controllers know only what is stored."""
        await cancel_and_wait(*self._leader)
        store, clock, rng = self.store, self.clock, self.rng
        scheduler = Scheduler(store, clock)
        controllers = (
            Allocator(store, clock, rng),
            Orchestrator(store, clock, rng),
            PeriodicJobs(store, clock),
            StartOrder(store, clock),
            Autoscaler(store, clock, lambda _: {}, self._ask, ServiceActivity(clock)),
            TaskFailover(store, clock, lambda: scheduler.table),
            Reaper(store, clock),
            ReplicationController(store, clock, lambda *_: True),
            scheduler,
            Rebalancer(store, clock, rng, lambda: scheduler.table),
        )
        self._leader = [asyncio.create_task(each.run(), name=each.name) for each in controllers]

    async def _ask(self, query: str) -> float:
        return self.load

    async def wait(self, seconds: float) -> None:
        """Let time pass. Raises what ended a controller or an agent."""
        await asyncio.sleep(seconds)
        for task in (*self._leader, *self._agents.values(), self._dispatcher):
            if task.done():
                task.result()

    async def close(self) -> None:
        await cancel_and_wait(*self._leader, self._dispatcher, *self._agents.values())

    # --- what users do, and what happens to them --------------------------------------------------------

    async def write(self, spec: ServiceSpec, origin: Origin = Origin.USER) -> None:
        """Create or update a service as the API does. Its id is its name."""

        def write(tx: Transaction) -> None:
            old = tx.get(Service, spec.name)
            new = admit(tx, spec, old, self.clock.now(), origin=origin, new_id=spec.name).service
            tx.update(new) if old else tx.create(new)

        await self.store.update_retrying(write)

    async def promote(self, name: str) -> None:
        def write(tx: Transaction) -> None:
            if (new := promoted(tx, tx.get(Service, name), "100%", self.clock.now())) is not None:
                tx.update(new)

        await self.store.update_retrying(write)

    async def join(self, name: str) -> None:
        made = node(name)
        description = replace(made.description, resources=Resources(nano_cpus=CPUS_OF_A_NODE * CPU))
        await self.store.update_retrying(lambda tx: tx.create(replace(made, description=description)))

    async def set_availability(self, name: str, availability: Availability) -> None:
        def write(tx: Transaction) -> None:
            found = tx.get(Node, name)
            tx.update(replace(found, spec=replace(found.spec, availability=availability)))

        await self.store.update_retrying(write)

    async def set_state(self, name: str, state: NodeState) -> None:
        status = NodeStatus(state=state, down_at=self.clock.now())
        await self.store.update_retrying(lambda tx: tx.update(replace(tx.get(Node, name), status=status)))

    async def crash(self, task: Task) -> None:
        await self.store.update_retrying(lambda tx: self._report(tx, task.id, TaskState.FAILED))

    # --- the agents -------------------------------------------------------------------------------------

    async def _dispatch(self) -> None:
        _, watch = self.store.watch(Task, Node)
        async for events in watch:
            for event in events:
                found = event.object
                for task in [found] if isinstance(found, Task) else self.view.tasks_on_node(found.id):
                    if task.id not in self._agents and _next_state(self.view, task.id) is not None:
                        self._agents[task.id] = asyncio.create_task(self._obey(task.id), name=AGENT)

    async def _obey(self, id: str) -> None:
        while (state := _next_state(self.view, id)) is not None:
            longest = 40 * SECOND if state is TaskState.COMPLETE else 900 * MILLISECOND
            until = self.clock.monotonic() + self.rng.randrange(longest // 10, longest)
            while (left := until - self.clock.monotonic()) > 0 and _next_state(self.view, id) is state:
                await self.clock.sleep(min(left, SECOND))
            if _next_state(self.view, id) is state:
                await self.store.update_retrying(lambda tx, state=state: self._report(tx, id, state))
        del self._agents[id]

    def _report(self, tx: Transaction, id: str, state: TaskState) -> None:
        now, starts = self.clock.now(), state is TaskState.RUNNING
        if starts and not all(self._take(tx, id, name) for name in volumes_of(tx.get(Task, id))):
            return
        task = tx.get(Task, id)
        status = TaskStatus(state=state, timestamp=now)
        tx.update(replace(task, status=status, running_at=now if starts else task.running_at))

    def _take(self, tx: Transaction, id: str, name: str) -> bool:
        """Ask for a replicated volume as a node does; the copy takes no time."""
        task, now, stored = tx.get(Task, id), self.clock.now(), tx.get(ReplicatedVolume, name)
        volume = stored or volumes.wanted(None, name, volumes_of(task)[name], now)
        volume, answer = volumes.take(tx, volume, task, now)
        if answer.last:
            volume, answer = volumes.take(tx, volume, task, now, answer.generation)
        if volume != stored:
            tx.update(volume) if stored else tx.create(volume)
        return not answer.wait


def _next_state(view: View, id: str) -> TaskState | None:
    """Return the state to which a task's agent takes it next, if any."""
    task = view.get(Task, id)
    if task is None or not TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING:
        return None
    if view.get(Node, task.node_id).status.state is not NodeState.READY:
        return None
    if task.desired_state.stops:
        return TaskState.SHUTDOWN
    if task.status.state is TaskState.RUNNING and BROKEN in task.spec.container_spec.image:
        return TaskState.FAILED
    following = (TaskState.READY, TaskState.RUNNING, TaskState.COMPLETE)
    return next((state for state in following if task.status.state < state <= task.desired_state), None)
