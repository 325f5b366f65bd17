"""The API on a store of its own: one manager that always leads, without Raft, sockets or processes."""

import random
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from typing import Any

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.objects import Node, NodeDescription, NodeStatus, StoreObject
from cluster.protocol.diagnosis import DataPath, NodeReport, TraceQuery
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.protocol.registries import RegistryAnswer, RegistryQuestion
from cluster.seams import Clock, SystemClock
from cluster.spec import ClusterSpec
from cluster.states import NodeState
from cluster.telemetry.tracing import Tracer
from manager.api.access import Managers, Read
from manager.api.app import engine_app
from manager.ca.authority import Authority, found_cluster, founding_objects
from manager.controller.board import Board
from manager.dispatcher.queries.answers import Heard
from manager.dispatcher.queries.observed import Observed
from manager.store import Store, View
from manager.trends.day import Day
from tests.fakes.private_registry import PrivateRegistry
from tests.fakes.proposer import LocalProposer

REFUSED = "rpc error: code = InvalidArgument desc = "
"""What stands before a manager's words, as in dockerd."""


class LoneManager:
    """Implements the API's `Access`."""

    def __init__(self, clock: Clock | None = None) -> None:
        self.node_id = "founder"
        self.clock = clock or SystemClock()
        self.rng = random.Random(7)
        self.day = Day()
        self.store = Store(self.clock, self.rng)
        self.authority = Authority(self.store, self.clock, self.rng)
        self.proposer = LocalProposer(self.store)
        self.reachable = {"founder"}
        self.members = {"founder"}
        self.chunks: Sequence[LogChunk] = ()
        self.log_requests: list[LogRequest] = []
        self.removed: list[str] = []
        self.left: set[str] = set()
        self.known = Observed()
        self.lost_images: set[str] = set()
        self.vacant_paths: set[tuple[str, str]] = set()
        self.postgres_report = NodeReport()
        self.access_reports: dict[str, NodeReport] = {}
        self.traced: list[tuple[str, TraceQuery]] = []
        self.report: NodeReport | None = None
        self.tracer = Tracer(self.clock, self.rng)
        self.age: int | None = 0
        self.board = Board()
        self.agents = self
        self.describe_hosts: Callable[[Sequence[str], Sequence[str]], dict[str, NodeReport]] = lambda *_: {}
        self.registry = PrivateRegistry()

    def leading(self) -> bool:
        return True

    def error(self) -> str:
        return ""

    def trends(self) -> Day:
        return self.day

    def known_leader(self) -> str:
        return self.node_id

    def in_touch_since(self) -> int | None:
        return 0

    def warnings(self) -> list[str]:
        return []

    def no_leader(self) -> str:
        return "no leader"

    async def confirmed(self) -> View:
        return self.store.view()

    async def confirmed_read(self) -> Read:
        managers = Managers(self.node_id, frozenset(self.members), frozenset(self.reachable))
        return Read(self.store.view(), managers, confirmed=True)

    def own_read(self) -> Read:
        managers = Managers(self.node_id, frozenset(self.members), frozenset((self.node_id,)), known=False)
        return Read(self.store.view(), managers, confirmed=False, age=self.age)

    async def forward(self, request: web.Request) -> web.StreamResponse:
        raise AssertionError("this manager leads")

    async def logs(self, query: LogRequest) -> AsyncIterator[LogChunk]:
        self.log_requests.append(query)
        for chunk in self.chunks:
            yield chunk

    def has_left(self, node_id: str) -> bool:
        return node_id in self.left

    async def trace(self, node_id: str, query: TraceQuery) -> NodeReport | None:
        self.traced.append((node_id, query))
        return self.report

    async def access_logs(self, node_ids: Sequence[str], tail: int) -> dict[str, NodeReport]:
        return {id: self.access_reports[id] for id in node_ids if id in self.access_reports}

    async def vacant(self, paths: Collection[DataPath]) -> frozenset[DataPath]:
        return frozenset(each for each in paths if (each.source, each.path) in self.vacant_paths)

    async def host_paths(self, paths: Sequence[str], images: Sequence[str]) -> dict[str, NodeReport]:
        return self.describe_hosts(paths, images)

    async def postgres_data(self, paths: Sequence[DataPath], images: Sequence[str]) -> dict[str, NodeReport]:
        return {each.node_id: self.postgres_report for each in paths}

    async def absent_images(self, names: Sequence[str]) -> frozenset[str]:
        return frozenset(self.lost_images.intersection(names))

    async def ask_registries(
        self, node_id: str, questions: Sequence[RegistryQuestion]
    ) -> Sequence[RegistryAnswer]:
        return [self.registry.answer(question) for question in questions]

    def answers(self, node_ids: object, probes: object) -> Heard:
        return Heard()

    def last_used(self) -> dict[str, int]:
        return {}

    def observed(self) -> Observed:
        return self.known

    async def remove_member(self, node_id: str) -> None:
        self.removed.append(node_id)


class Api:
    """A client of the API, with the manager behind it."""

    def __init__(self, client: TestClient[web.Request, web.Application], manager: LoneManager) -> None:
        self.client = client
        self.manager = manager

    async def __call__(
        self, method: str, path: str, body: Any = None, *, raw: bytes | None = None, **headers: str
    ) -> tuple[int, Any]:
        async with self.client.request(method, path, json=body, data=raw, headers=headers) as answer:
            content = await answer.read()
            if answer.content_type == "application/json":
                return answer.status, await answer.json()
            return answer.status, content

    async def ok(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        status, content = await self(method, path, body, **headers)
        assert status in (200, 201, 204), (status, content)
        return content

    async def service(self, name: str = "web", **changes: Any) -> str:
        return str((await self.ok("POST", "/services/create", service_body(name, **changes)))["ID"])

    async def put(self, *objects: StoreObject) -> None:
        await self.manager.store.update(lambda tx: [tx.create(obj) for obj in objects])

    async def node(self, id: str, hostname: str, **changes: Any) -> None:
        description = NodeDescription(hostname=hostname)
        status = NodeStatus(state=NodeState.READY)
        await self.put(Node(**{"id": id, "description": description, "status": status, **changes}))

    @property
    def index(self) -> int:
        """How many writes there were."""
        return self.manager.proposer.index


def service_body(name: str = "web", **changes: Any) -> dict[str, Any]:
    template = {"ContainerSpec": {"Image": "nginx:1.27"}}
    return {"Name": name, "TaskTemplate": template, "Mode": {"Replicated": {}}, **changes}


async def start(clock: Clock | None = None) -> Api:
    manager = LoneManager(clock)
    cluster = found_cluster(ClusterSpec(), clock=manager.clock, rng=manager.rng)
    await manager.store.update(
        lambda tx: founding_objects(tx, cluster, "founder", "10.0.0.1:2377", data_path_address="")
    )
    client = TestClient(TestServer(engine_app(manager)))
    await client.start_server()
    return Api(client, manager)
