"""A healthy cluster behind the API, with the real notifiers, a local webhook, and time that a test moves."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

from aiohttp import web
from aiohttp.test_utils import RawTestServer
from msgspec.structs import replace

from cluster.objects import (
    Cluster,
    EngineDescription,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeStatus,
    Service,
    StoreObject,
    Task,
    TaskStatus,
)
from cluster.objects.formats import NEWEST_FORMAT
from cluster.seams import SECOND
from cluster.spec import ContainerSpec, Mount, NodeSpec, ReplicatedMode, ServiceMode, ServiceSpec, TaskSpec
from cluster.states import NodeState, Role, TaskState
from manager.health import ClusterHealth, ManagerHealth, judge
from manager.metrics.counts import Counts
from manager.metrics_endpoint import MetricsAnswer
from manager.notifications.notifier import WARM_UP, Notifier
from manager.notifications.quorum import QuorumNotifier
from manager.raft import RaftStatus
from manager.raft.storage.latency import SyncLatency
from manager.store import Transaction, View
from tests.unit.api.manager import Api, start
from tests.unit.api.users import STACK

STEP = 5
"""The notifiers look every so many seconds."""
MINUTE, HOUR, DAY = 60 * SECOND, 3600 * SECOND, 86400 * SECOND
MANAGERS = ("founder", "m2", "m3", "m4", "m5")
RUNNING = TaskStatus(state=TaskState.RUNNING)


class Clock:
    """Nothing sleeps by this clock."""

    def __init__(self) -> None:
        self.time = 1_700_000_000 * SECOND

    def now(self) -> int:
        return self.time

    monotonic = now

    async def sleep(self, nanoseconds: int) -> None:
        raise AssertionError("only the test moves the time")


class Heard(NamedTuple):
    """The webhook got this entry, in its list `event`."""

    event: str
    entry: dict[str, Any]

    @property
    def name(self) -> str:
        return f"{self.event} {self.entry['kind']}"


class Scene:
    """It has five managers, the workers n1 to n3 (host1 to host3), and the service web of stack shop, whose
    task t1 runs on n1. The attributes are what the leader observes beyond the state."""

    def __init__(self, api: Api, clock: Clock, state_dir: Path) -> None:
        self.api, self.clock, self.manager, self._state_dir = api, clock, api.manager, state_dir
        self.trouble = ""
        self.observations: dict[str, Any] = {}
        self.reports: dict[str, dict[str, Any]] = {id: {} for id in MANAGERS}
        """Each manager's report differs from a good one in these fields."""
        self.each_step: Callable[[], object] = lambda: None
        self.heard: list[Heard] = []
        self.refused_paths: set[str] = set()
        self.url = ""
        manager: Any = self.manager
        manager.error, manager.cluster_health = lambda: self.trouble, self.health
        manager.observed = lambda: manager.known._replace(managers=self._health(), **self.observations)
        self._notifier = Notifier(manager.store, clock, manager, manager.board)
        self._quorum = QuorumNotifier("founder", clock, self.health)

    @property
    def view(self) -> View:
        return self.manager.store.view()

    @property
    def now(self) -> int:
        return self.clock.time

    def _health(self) -> ClusterHealth:
        reports = [
            ManagerHealth(
                **{
                    "id": id,
                    "hostname": id,
                    "address": f"{id}:2377",
                    "advertised": f"{id}:2377",
                    "role": "leader" if id == "founder" else "follower",
                    "last_index": 5000,
                    "free_bytes": 10 << 30,
                    "certificate_expires": self.now + 30 * DAY,
                    **changes,
                }
            )
            for id, changes in self.reports.items()
        ]
        return judge("founder", {each.id: each.address for each in reports}, reports, self.now)

    async def health(self) -> ClusterHealth:
        return self._health()

    async def metrics(self) -> str:
        """Return what the leader's metrics endpoint serves. The scene has no Raft, so that part is idle."""

        raft = SimpleNamespace(
            status=lambda: RaftStatus("founder"), applied_index=0, sync_latency=SyncLatency
        )
        manager = self.manager
        core: Any = SimpleNamespace(
            **{name: getattr(manager, name) for name in ("store", "board", "clock", "logs")},
            **{name: getattr(manager, name) for name in ("leading", "error", "own_read")},
            agents=SimpleNamespace(connected=(), observed=manager.observed),
            raft=raft,
            reachable=lambda _: set(),
            counts=Counts(),
        )
        response = await MetricsAnswer(core, self._state_dir).get(core)
        assert isinstance(response.body, bytes)
        return response.body.decode()

    async def hook(self, request: web.BaseRequest) -> web.Response:
        if request.path in self.refused_paths:
            return web.Response(status=500)
        body = await request.json()
        if request.path == "/ops":
            self.heard += [Heard(event, e) for event in ("began", "worse", "ended") for e in body[event]]
        return web.Response()

    async def after(self, seconds: int, step: int = STEP) -> list[Heard]:
        """Let time pass, and return what the webhook has heard meanwhile."""
        self.heard = []
        for _ in range(seconds // step):
            self.clock.time += step * SECOND
            self.each_step()
            has_leader = self._health().quorum.may_fail >= 0
            await self._quorum.look(self.cluster, has_leader=has_leader)
            if has_leader:
                await self._notifier.look(self.trouble)
        return self.heard

    async def news(self, seconds: int, step: int = STEP) -> list[str]:
        """Let time pass, and return "EVENT KIND" of what the webhook has heard meanwhile."""
        return [each.name for each in await self.after(seconds, step)]

    @property
    def cluster(self) -> Cluster:
        cluster = self.view.cluster()
        assert cluster is not None
        return cluster

    def get(self, kind: type[StoreObject], id: str) -> Any:
        stored = self.view.get(kind, id)
        assert stored is not None
        return stored

    async def change(self, kind: type[StoreObject], id: str, **fields: Any) -> None:
        await self.manager.store.update(lambda tx: tx.update(replace(self.get(kind, id), **fields)))

    async def remove(self, kind: type[StoreObject], id: str) -> None:
        await self.manager.store.update(lambda tx: tx.delete(kind, id))

    async def set(self, **fields: Any) -> None:
        """Change the cluster's own object."""
        await self.change(Cluster, self.cluster.id, **fields)

    async def describe(self, node_id: str, **fields: Any) -> None:
        description = replace(self.get(Node, node_id).description, **fields)
        await self.change(Node, node_id, description=description)

    async def lose(self, node_id: str) -> None:
        await self.change(Node, node_id, status=NodeStatus(state=NodeState.DOWN, down_at=self.now))

    async def bring_back(self, node_id: str) -> None:
        await self.change(Node, node_id, status=NodeStatus(state=NodeState.READY))

    async def configure(self, node_id: str, **fields: Any) -> None:
        await self.change(Node, node_id, spec=replace(self.get(Node, node_id).spec, **fields))

    async def status(self, state: TaskState = TaskState.RUNNING, **fields: Any) -> None:
        """Replace t1, whose state can't go back, by a task with this status. By default it is well."""
        status = TaskStatus(state=state, timestamp=self.now, **fields)
        desired = TaskState.RUNNING if self.get(Task, "t1").job_iteration is None else TaskState.COMPLETE
        task = replace(self.get(Task, "t1"), status=status, desired_state=desired, not_replaced=False)
        await self.remove(Task, "t1")
        await self.api.put(task)

    async def respecify(
        self, labels: dict[str, str] | None = None, *mounts: Mount, image: str = "web", **fields: Any
    ) -> None:
        """Give web and its task another spec; by default, the first."""
        spec = replace(spec_of("web", *mounts, image=image), **fields)
        spec = replace(spec, labels={STACK: "shop", **(labels or {})})
        await self.change(Service, "web", spec=spec)
        await self.change(Task, "t1", spec=spec.task_template, service_labels=spec.labels)

    async def add_service(self, spec: ServiceSpec, task_id: str, node_id: str = "n1") -> None:
        task = Task(id=task_id, service_id=spec.name, service_name=spec.name, slot=1, node_id=node_id)
        task = replace(task, spec=spec.task_template, service_labels=spec.labels or {}, running_at=self.now)
        service = Service(id=spec.name, spec=spec)
        await self.api.put(service, replace(task, status=RUNNING, desired_state=TaskState.RUNNING))


def spec_of(name: str, *mounts: Mount, image: str = "web") -> ServiceSpec:
    template = TaskSpec(container_spec=ContainerSpec(image=image, mounts=list(mounts)))
    mode = ServiceMode(replicated=ReplicatedMode(replicas=1))
    return ServiceSpec(name=name, labels={STACK: "shop"}, task_template=template, mode=mode)


def _add_nodes(tx: Transaction) -> None:
    tx.update(replace(tx.cluster(), format=int(NEWEST_FORMAT)))  # type: ignore[type-var]
    for id in (*MANAGERS, "n1", "n2", "n3"):
        role, engine = Role.MANAGER if id in MANAGERS else Role.WORKER, EngineDescription()
        node = replace(
            tx.get(Node, id) or Node(id=id),
            role=role,
            spec=NodeSpec(role=role),
            description=NodeDescription(hostname=id if id in MANAGERS else f"host{id[1]}", engine=engine),
            status=NodeStatus(state=NodeState.READY),
            manager_status=ManagerStatus(address=f"{id}:2377") if id in MANAGERS else None,
        )
        (tx.update if id == "founder" else tx.create)(node)


@asynccontextmanager
async def healthy_scene(state_dir: Path) -> AsyncIterator[Scene]:
    clock = Clock()
    api = await start(clock)
    scene = Scene(api, clock, state_dir)
    try:
        async with RawTestServer(scene.hook) as server:
            scene.url = str(server.make_url("/"))
            await api.manager.store.update(_add_nodes)
            await scene.add_service(spec_of("web"), "t1")
            await api.ok("POST", "/shoal/notifications", {"Name": "ops", "URL": f"{scene.url}ops"})
            assert await scene.after(2 * WARM_UP // SECOND, 30) == []
            assert await api.ok("GET", "/shoal/problems") == []
            yield scene
    finally:
        await api.client.close()


Steps = Callable[[Scene], AsyncIterator[None]]


class Case(NamedTuple):
    """`steps` causes a problem, yields, and cures it. The message of its end has the words `ended`. The test
    watches it for `lasts` seconds."""

    steps: Steps
    ended: str
    lasts: int = 600


class Cases(dict[str, Case]):
    """These are the cases of one area, by the names of their kinds."""

    def __call__(self, kind: str, ended: str, lasts: int = 600) -> Callable[[Steps], Steps]:
        def add(steps: Steps) -> Steps:
            assert kind not in self
            self[kind] = Case(steps, ended, lasts)
            return steps

        return add
