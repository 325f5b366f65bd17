"""A leader in virtual time whose lines of Python are counted as they run, which is exact on a busy machine.

Lines, not calls: a loop over all services need not call anything.

The core, its controllers and its API are the real ones. Raft is left out: entries are applied at once. Nodes
have sessions without sockets, and report each task as running at once.
"""

import asyncio
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from random import Random
from types import FrameType, SimpleNamespace
from typing import Any, cast

import msgspec

from cluster.ids import new_id
from cluster.objects import EngineDescription, NodeDescription, Task, TaskStatus
from cluster.objects.formats import NEWEST_FORMAT
from cluster.protocol import messages
from cluster.protocol.join import JoinRequest
from cluster.protocol.usage import NodeUsage, TaskUsage
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.spec import ClusterSpec, DispatcherConfig, Platform, Resources
from cluster.states import Role, TaskState
from manager.api.app import engine_app
from manager.ca.authority import found_cluster
from manager.controller.board import Failure
from manager.core import Core
from manager.dispatcher.channel import PeerIdentity
from manager.dispatcher.encoding import frame_of
from manager.metrics_endpoint import MetricsAnswer
from manager.raft.status import RaftStatus
from manager.raft.storage.latency import SyncLatency
from manager.settings import Founding
from manager.store import Store
from tests.simulator import http
from tests.simulator.clock import NodeClock
from tests.simulator.loop import VirtualLoop, close_tasks
from tests.simulator.network import Certificate
from tests.simulator.stand_ins import simulated
from tests.simulator.story import Story

Lines = Counter[tuple[str, str]]
"""How many lines ran in each function, by its file and name."""

HEARTBEAT = 2 * SECOND
_ADDRESS = "10.0.0.1:2377"
_PRODUCT = tuple(f"{Path(__file__).parents[1] / package}/" for package in ("cluster", "manager"))


class _SoleRaft:
    """Stands in for the Raft of a manager that is alone and leads."""

    term = 1
    is_leader = True

    def __init__(self, store: Store, node_id: str, cluster_id: str) -> None:
        self._store, self.leader_id, self.cluster_id = store, node_id, cluster_id
        self.members = {node_id: _ADDRESS}
        self.applied_index = 0

    async def start(self) -> None:
        pass

    stop = start

    def watch_leadership(self, watcher: Callable[[bool, int], None]) -> Callable[[], None]:
        watcher(True, self.term)
        return lambda: None

    async def propose(self, entry: bytes) -> object:
        await asyncio.sleep(MILLISECOND / SECOND)
        self.applied_index += 1
        return self._store.apply(self.applied_index, entry)

    async def read_barrier(self) -> int:
        return self.applied_index

    async def remove_member(self, node_id: str) -> None:
        raise AssertionError("there is only one")

    def status(self) -> RaftStatus:
        return RaftStatus(self.leader_id, self.leader_id, is_leader=True, members=self.members, member=True)

    def sync_latency(self) -> SyncLatency:
        return SyncLatency()

    def age(self) -> int:
        return 0


class _StrictCore(Core):
    def failed(self, failure: Failure, error: Exception) -> None:
        """A controller that fails is cheap, so its counts would mean nothing."""
        asyncio.get_running_loop().call_exception_handler({"message": str(failure), "exception": error})


class Agent:
    """A node's end of its session, which is also the dispatcher's channel."""

    def __init__(self, node_id: str, hello: messages.Hello, clock: Clock) -> None:
        self.node_id = node_id
        self.running: set[str] = set()
        self.lost = False
        self._clock = clock
        self._outgoing: asyncio.Queue[messages.AgentMessage] = asyncio.Queue()
        self.tell(hello)

    def tell(self, message: messages.AgentMessage) -> None:
        """Send the leader a message, unless the node is lost."""
        if not self.lost:
            self._outgoing.put_nowait(message)

    async def receive(self) -> messages.AgentMessage:
        """Return the node's next message."""
        return await self._outgoing.get()

    async def send(self, message: messages.ManagerMessage) -> None:
        """Encode a message as a socket needs it, and answer it."""
        frame_of(message)
        if isinstance(message, messages.UsageRequest):
            now = self._clock.monotonic()
            tasks = dict.fromkeys(self.running, TaskUsage(cpu=now // 100, memory=1 << 20))
            self.tell(messages.Usage(usage=NodeUsage(now, now // 10, 8, 1 << 30, 32 << 30, tasks=tasks)))
        elif isinstance(message, messages.Assignments):
            self.tell(messages.Applied(sequence=message.sequence))
            self.running.difference_update(message.removed_tasks)
            if updates := tuple(filter(None, map(self._follow, message.tasks))):
                self.tell(messages.StatusReport(number=message.sequence, updates=updates))

    def _follow(self, task: Task) -> messages.TaskStatusUpdate | None:
        state = TaskState.SHUTDOWN if task.desired_state.stops else task.desired_state
        (self.running.add if state is TaskState.RUNNING else self.running.discard)(task.id)
        status = TaskStatus(state=state, timestamp=self._clock.now())
        return messages.TaskStatusUpdate(task.id, status) if task.status.state < state else None

    async def close(self) -> None:
        """There is no socket to close."""


class Leader:
    """The only manager of a cluster, with its nodes."""

    def __init__(self, loop: VirtualLoop) -> None:
        self.clock, rng = NodeClock(loop, 0), Random(1)
        self.core = _StrictCore(new_id(rng), _ADDRESS, self.clock, rng)
        self.agents: list[Agent] = []
        spec = ClusterSpec(dispatcher=DispatcherConfig(heartbeat_period=HEARTBEAT))
        self._cluster = found_cluster(spec, clock=self.clock, rng=rng, subnet_size=20)
        self._app = engine_app(cast(Any, self.core))
        self._app.router.add_get("/internal/metrics", MetricsAnswer(self.core, Path("/nonexistent")).get)
        self._app.freeze()

    @asynccontextmanager
    async def leading(self) -> AsyncIterator[None]:
        """Found the cluster and run its controllers."""
        core = self.core
        async with AsyncExitStack() as stack:
            raft: Any = _SoleRaft(core.store, core.node_id, self._cluster.id)
            await core.start(stack, raft, cast(Any, None))
            await core.found(self._cluster, Founding())
            self.start(core._leadership.run())
            await self.clock.sleep(SECOND)
            self._connect(core.node_id, Role.MANAGER, "10.0.0.1", {})
            yield

    def start(self, work: Awaitable[None]) -> None:
        """Run something beside the rest, until the end."""
        asyncio.ensure_future(work).add_done_callback(lambda done: done.cancelled() or done.result())

    async def join(self, labels: Mapping[str, str]) -> Agent:
        """Let a worker with these engine labels join and open its session."""
        number = len(self.agents) + 1
        address, token = f"10.1.{number >> 8}.{number & 255}", self._cluster.root_ca.join_tokens.worker
        joined = await self.core.authority.admit(
            JoinRequest(token=token, csr="", address=address, format=NEWEST_FORMAT)
        )
        return self._connect(joined.node_id, Role.WORKER, address, labels)

    def _connect(self, node_id: str, role: Role, address: str, labels: Mapping[str, str]) -> Agent:
        description = NodeDescription(
            hostname=f"node-{len(self.agents)}",
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=64 * 10**9, memory_bytes=256 << 30),
            engine=EngineDescription(labels=dict(labels)),
            http_port=80,
        )
        agent = Agent(
            node_id, messages.Hello(description=description, address=address, usage=True), self.clock
        )
        self.agents.append(agent)
        self.start(self.core.sessions().serve(PeerIdentity(node_id, role, address), cast(Any, agent)))
        return agent

    async def ask(self, method: str, path: str, body: object = None) -> bytes:
        """Return the answer to a request of the API, which must succeed."""
        request = http.Request(method, path, {}, b"" if body is None else msgspec.json.encode(body))
        end: Any = SimpleNamespace(certificate=Certificate(self.core.node_id, "manager", self._cluster.id))
        answer = await http.handle(self._app, request, end)
        assert answer.status < 300, (method, path, answer.body)
        return answer.body

    async def wait(self, periods: int = 1) -> None:
        """Let so many heartbeat periods pass. The heartbeats themselves are not counted."""
        for _ in range(periods):
            await self.clock.sleep(HEARTBEAT)
            tracer = sys.gettrace()
            sys.settrace(None)
            for agent in self.agents:
                agent.tell(messages.Heartbeat())
            await self.clock.sleep(1)
            sys.settrace(tracer)

    async def count(self, work: Awaitable[object], periods: int = 1) -> Lines:
        """Return the lines of Shoal's code that run during some work, and for so many periods after it."""
        lines = Lines()

        def line(frame: FrameType, event: str, _: object) -> Any:
            if event == "line":
                lines[frame.f_code.co_filename, frame.f_code.co_qualname] += 1
            return line

        tracer = sys.gettrace()
        sys.settrace(lambda frame, *_: line if frame.f_code.co_filename.startswith(_PRODUCT) else None)
        try:
            await work
            await self.wait(periods)
        finally:
            sys.settrace(tracer)
        return lines


def lead(story: Callable[[Leader], Awaitable[dict[str, Lines]]]) -> dict[str, Lines]:
    """Run a story on a new leader, and return what it has counted."""
    loop = VirtualLoop()

    async def main() -> dict[str, Lines]:
        leader = Leader(loop)
        async with leader.leading():
            return await story(leader)

    with simulated(Story(loop)):
        try:
            return cast("dict[str, Lines]", loop.run(main()))
        finally:
            loop.bury()
            close_tasks(loop, loop.free_tasks)
