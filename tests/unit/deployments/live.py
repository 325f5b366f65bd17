"""The API with the leader's real controllers in virtual time. Nodes run each task as its image's name says.

`crash`: fails at once. `late`: fails after 20 s. `deaf`: never listens. `slow`: listens after 25 s.
`on81`: listens on port 81, not on 80. `local`: listens only on loopback.
`missing`: can't be pulled. `long`: a job that takes 30 s. Any other runs, or completes if it is a job.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import (
    ContainerStatus,
    DataMove,
    EngineDescription,
    Node,
    NodeDescription,
    NodeStatus,
    Service,
    StackRemoval,
    Task,
    TaskStatus,
)
from cluster.objects.data_move import MovePhase
from cluster.objects.formats import KNOWS_NEWEST
from cluster.objects.service import Served
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import MILLISECOND, SECOND
from cluster.states import NodeState, TaskReason, TaskState
from cluster.values.version import VERSION
from cluster.volumes.catalog import Leftovers, NodeVolume
from cluster.volumes.moves import MoveOrder, MoveReport
from manager.allocator import Allocator
from manager.controller.board import Board
from manager.data.claims import ClaimController
from manager.data_moves import nodes as moves
from manager.data_moves.controller import DataMover
from manager.deployments.controller import AskRoutes, Deployer
from manager.deployments.judging.watchdog import DeploymentWatchdog
from manager.dispatcher.queries.answers import Heard
from manager.orchestrator.failover import TaskFailover
from manager.orchestrator.orchestrator import Orchestrator
from manager.orchestrator.reaper import Reaper
from manager.orchestrator.start_order import StartOrder
from manager.removals import nodes as removals
from manager.removals.controller import Remover
from manager.removals.expiry import Expirer
from manager.removals.stack_controller import StackController
from manager.replicated_volumes.adoption import AdoptionController
from manager.restores.upgrader import Upgrader
from manager.scheduler import Scheduler
from manager.store import Transaction, View
from manager.versions import VersionCollector
from tests.fakes.clock import ManualClock, is_idle, settle
from tests.unit.api.manager import Api, start
from worker.agent.execution.port_rules import PortRules, Sockets, is_observed
from worker.agent.execution.ports import why_closed

Json = dict[str, Any]
PATH = "/shoal/stacks/shop/deployments"
REMOVAL = "/shoal/stacks/shop/removal"
CI = {CALLER: Caller("ci", UserRole.DEPLOYER, ("shop",)).header()}
_TICK = 250 * MILLISECOND


def service(name: str, image: str = "v1", *, port: int = 0, replicas: int | None = None, **more: Any) -> Json:
    """Return a wanted service of the stack shop. Keys of `Container` and `Spec` go into those."""
    spec = {
        "Name": f"shop_{name}",
        "TaskTemplate": {"ContainerSpec": {"Image": image, **more.pop("Container", {})}},
        "Mode": {"Replicated": {"Replicas": replicas}},
        **({"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": port}]}} if port else {}),
        **more.pop("Spec", {}),
    }
    spec["TaskTemplate"] |= more.pop("Template", {})
    return {"Spec": spec, **more}


def migration(image: str = "v1", **more: Any) -> Json:
    once = {"RestartPolicy": {"Condition": "none"}}
    return service("migrate", image, Spec={"Mode": {"ReplicatedJob": {}}}, Template=once, **more)


class Live:
    """`starts` counts the tasks that were started, by service and image."""

    def __init__(self, api: Api, clock: ManualClock) -> None:
        self.api, self.clock, self.store = api, clock, api.manager.store
        self.starts: Counter[tuple[str, str]] = Counter()
        self.each_tick: Callable[[], object] = lambda: None
        self.generation = 0
        self.ask_routes: AskRoutes = lambda nodes, probes: Heard()
        self.pull: Callable[[Task], TaskStatus | None] = lambda _: None
        """A status from this overrules the one that a node reports of an image's pull."""
        self.amend: Callable[[Task, TaskStatus], TaskStatus] = lambda _, status: status
        """This changes what a node reports of a task."""
        self.silent: set[str] = set()
        """These nodes report nothing."""
        self.move: Callable[[MoveOrder], MoveReport | None] = lambda order: MoveReport(order, done=True)
        """This is a node's report on its part in a move of data, at each tick. None: it is still at work."""
        self.volumes: dict[str, list[NodeVolume]] = {}
        """The nodes have these local volumes, as far as removals go."""
        self._began: dict[str, int] = {}
        self._port_rules: dict[str, tuple[Task, PortRules]] = {}
        self._running: list[asyncio.Task[None]] = []

    @property
    def view(self) -> View:
        return self.store.view()

    async def elect(self, board: Board | None = None) -> None:
        """End the leader's controllers, and start those of the next term."""
        await self.depose()
        store, clock, rng = self.store, self.clock, self.api.manager.rng
        scheduler = Scheduler(store, clock)
        controllers = [
            *(Allocator(store, clock, rng), Orchestrator(store, clock, rng), StartOrder(store, clock)),
            *(ClaimController(store, clock), TaskFailover(store, clock, lambda: scheduler.table)),
            *(DataMover(store, clock, rng, lambda *_: True), AdoptionController(store, clock)),
            *(scheduler, Reaper(store, clock), VersionCollector(store, clock)),
            Deployer(store, clock, rng, lambda: self.generation, lambda *asked: self.ask_routes(*asked)),
            DeploymentWatchdog(store, clock),
            Remover(store, clock, rng, lambda *_: True),
            StackController(store, clock),
            Upgrader(store, clock),
            Expirer(store, clock, rng, lambda: self.generation),
        ]
        self._running = [asyncio.create_task(each.run(board)) for each in controllers]

    async def depose(self) -> None:
        await cancel_and_wait(*self._running)
        self._running = []

    async def run(self, seconds: float) -> None:
        """Let time pass. The controllers run only at their next timer, or when a node has news.

        The nodes are still asked at every tick, because a test's hooks may depend on the time.
        """
        for _ in range(max(1, int(seconds * SECOND / _TICK))):
            if not self.clock.skip(_TICK):
                await self.clock.advance(_TICK)
            await self._report()
            if not is_idle():
                await settle()
            self.each_tick()
        await settle()
        for task in self._running:
            if task.done():
                task.result()

    async def _report(self) -> None:
        """Write what the nodes report of their tasks, moves and removals."""
        await self.store.update_retrying(lambda tx: [self._act(tx, task.id) for task in self.view.all(Task)])
        await self.store.batch([self._move] if self.view.count(DataMove) else [])
        await self.store.batch([self._clear] if self.view.count(StackRemoval) else [])

    @asynccontextmanager
    async def ticking(self) -> AsyncIterator[None]:
        """Let time pass while a client works in another thread."""

        async def tick() -> None:
            while True:
                await self.run(0)
                await asyncio.sleep(0.002)

        ticks = asyncio.create_task(tick())
        try:
            yield
        finally:
            await cancel_and_wait(ticks)

    async def post(self, *services: Json, **wanted: Any) -> Json:
        return dict(await self.api.ok("POST", PATH, {"Services": services, **wanted}))

    async def ended(self, release: Json, seconds: int = 700) -> Json:
        for _ in range(seconds):
            if not self.view.active_deployments():
                return dict(await self.api.ok("GET", f"{PATH}/{release['Number']}"))
            await self.run(1)
        raise AssertionError(await self.api.ok("GET", f"{PATH}/{release['Number']}"))

    async def deploy(self, *services: Json, **wanted: Any) -> Json:
        return await self.ended(await self.post(*services, **wanted))

    async def roll_back(self, **wanted: Any) -> Json:
        return await self.ended(await self.api.ok("POST", "/shoal/stacks/shop/rollback", wanted))

    def service(self, name: str) -> Service:
        stored = self.view.by_name(Service, f"shop_{name}")
        assert stored is not None
        return stored

    def images(self) -> dict[str, set[str]]:
        """Return the images that run, by the services' own names."""
        images: dict[str, set[str]] = {}
        for task in self.view.all(Task):
            if task.running and task.service_id:
                images.setdefault(task.service_name.removeprefix("shop_"), set()).add(task.spec.image)
        return images

    def _move(self, tx: Transaction) -> None:
        for node in list(tx.all(Node)):
            works = node.status.state is NodeState.READY and node.id not in self.silent
            for order in moves.orders(tx, node.id) if works else ():
                its_turn = bool(order.source_id) != (order.phase is MovePhase.RETIRING)
                if its_turn and order.phase is not MovePhase.STOPPING and (report := self.move(order)):
                    moves.record(tx, node.id, report, self.clock.now())

    def _clear(self, tx: Transaction) -> None:
        for node in list(tx.all(Node)):
            works = node.status.state is NodeState.READY and node.id not in self.silent
            for stack in removals.orders(tx, node.id) if works else ():
                has = self.volumes.setdefault(node.id, [])
                report = Leftovers(stack, tuple(each for each in has if each.stack == stack))
                doomed = removals.record(tx, node.id, report, self.api.manager.rng).names
                has[:] = [each for each in has if each.name not in doomed]

    def _act(self, tx: Transaction, id: str) -> None:
        task = tx.get(Task, id)
        if task is None or not TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING:
            return
        if task.node_id in self.silent:
            return
        status, now = self.amend(task, self._status(task)), self.clock.now()
        if status != task.status:
            running_at = task.running_at or (now if status.state is TaskState.RUNNING else 0)
            tx.update(replace(task, status=status, running_at=running_at))

    def _rules_of(self, task: Task) -> PortRules:
        """The rules are costly to derive, and hold until the task changes."""
        known = self._port_rules.get(task.id)
        if known is None or known[0] is not task:
            known = self._port_rules[task.id] = task, PortRules(task)
        return known[1]

    def _status(self, task: Task) -> TaskStatus:
        image = task.spec.image
        if task.desired_state.stops:
            return TaskStatus(state=TaskState.SHUTDOWN, served=task.status.served)
        if task.pulls_for and (status := self.pull(task)):
            return status
        if "missing" in image:
            return TaskStatus(state=TaskState.REJECTED, error="no such image", reason=TaskReason.NO_IMAGE)
        if task.desired_state < TaskState.RUNNING:
            return TaskStatus(state=TaskState.READY)
        if task.id not in self._began:
            self._began[task.id] = self.clock.monotonic()
            self.starts[task.service_name.removeprefix("shop_"), image] += 1
        age = (self.clock.monotonic() - self._began[task.id]) / SECOND
        container = ContainerStatus(container_id=task.id, pid=7)
        if "crash" in image or ("late" in image and age > 20):
            return TaskStatus(state=TaskState.FAILED, error="task: non-zero exit (1)", container=container)
        if task.job_iteration is not None and age > (30 if "long" in image else 0):
            return TaskStatus(state=TaskState.COMPLETE, container=container)
        listens = "deaf" not in image and ("slow" not in image or age > 25)
        ports = (81 if "on81" in image else 80,) * listens
        listening, loopback = ((), ports) if "local" in image else (ports, ())
        rules = self._rules_of(task)
        missing = rules.missing(Sockets(frozenset(listening), frozenset(loopback)))
        if missing is not None and (missing.limit is None or age * SECOND < missing.limit):
            return TaskStatus(
                state=TaskState.STARTING,
                error=why_closed(missing.port, {port: ["127.0.0.1"] for port in loopback}),
                reason=TaskReason.WARMING_UP if missing.limit else TaskReason.NOT_LISTENING,
                container=container,
                loopback=loopback,
            )
        served = Served(ports=listening, declared=rules.declared) if is_observed(task) else None
        return TaskStatus(
            state=TaskState.RUNNING,
            container=container,
            listening=listening,
            loopback=loopback,
            served=served,
        )


@asynccontextmanager
async def live_cluster() -> AsyncIterator[Live]:
    clock = ManualClock()
    api = await start(clock)
    engine = EngineDescription(
        version=VERSION,
        knows=(KNOWS_NEWEST,),
        plugins=(("Volume", "local"), ("Volume", "shoal")),
    )
    for name in ("host1", "host2"):
        description = NodeDescription(hostname=name, engine=engine)
        await api.put(Node(id=name, description=description, status=NodeStatus(state=NodeState.READY)))
    live = Live(api, clock)
    await live.elect()
    try:
        yield live
    finally:
        await live.depose()
        await api.client.close()


async def remove(live: Live, **wanted: bool) -> Json:
    removal = await live.api.ok("POST", REMOVAL, wanted, **CI)
    for _ in range(400):
        if removal["Ended"]:
            return dict(removal)
        await live.run(0)
        removal = await live.api.ok("GET", REMOVAL, **CI)
    raise AssertionError(removal)
