"""One node's machine: containers, images, and what its network plane has been told. It outlives shoald."""

import asyncio
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import cached_property
from random import Random
from typing import TYPE_CHECKING

from cluster.objects import Task
from cluster.protocol.messages import UsageRequest
from cluster.protocol.usage import NodeUsage, TaskUsage
from cluster.seams import MILLISECOND, SECOND
from cluster.volumes.replicated import volumes_of
from tests.fakes.drbd.kernel import Kernel
from tests.simulator.door import ERRING, Door
from tests.simulator.folders import Folders
from tests.simulator.loop import Process, VirtualLoop
from tests.simulator.network import NOBODY
from tests.simulator.numbers import LONG_JOBS
from tests.simulator.watchdog import SimWatchdog
from worker.agent.records import DataplaneRecords

if TYPE_CHECKING:
    from tests.simulator.world import World

GRACE = 10 * SECOND


@dataclass(frozen=True)
class Behaviour:
    """How an image's containers behave; times in ns."""

    stops_after: int = 100 * MILLISECOND
    lives: int = 0  # ends by itself after up to so long; 0: never
    exit_code: int = 1
    start_takes: int = 50 * MILLISECOND
    start_fails: bool = False
    deaf: bool = False  # it never listens
    busy: bool = False  # it is not ready now and then
    fails: float = 0.0  # how often it ends with 1 instead, while things go wrong


BEHAVIOURS = {
    "steady": Behaviour(),
    ERRING: Behaviour(),
    "slow": Behaviour(stops_after=4 * SECOND, start_takes=2 * SECOND),
    "stubborn": Behaviour(stops_after=GRACE),
    LONG_JOBS: Behaviour(stops_after=2 * GRACE),
    "crashing": Behaviour(lives=20 * SECOND),
    "broken": Behaviour(start_fails=True),
    "deaf": Behaviour(deaf=True),
    "busy": Behaviour(busy=True),
    "ending": Behaviour(lives=10 * SECOND, exit_code=0),
    "work": Behaviour(lives=3 * SECOND, exit_code=0),
    "flaky": Behaviour(lives=3 * SECOND, exit_code=0, fails=0.3),
}


def behaviour_of(image: str) -> Behaviour:
    """By the image's name, without its tag."""
    return BEHAVIOURS[image.partition(":")[0]]


@dataclass(eq=False)
class Container:
    """One container: created, running, exited."""

    task: Task
    machine: "Machine"
    addresses: dict[str, str]
    state: str = "created"
    exit_code: int = 0
    started_at: int = 0
    stopping: bool = False
    lost: bool = False  # it went with its machine
    warm: bool = False  # its commands after the start have ended well
    hook_failed: bool = False
    waiters: list[tuple[Process, "asyncio.Future[None]"]] = field(default_factory=list)
    paused: bool = False
    frozen: bool = False  # while it is paused, or its volume is copied
    silent: bool = False
    memory_of: str = ""  # the task from which it goes on
    with_connections: bool = False
    files: dict[str, bytes] = field(default_factory=dict)  # those beside it
    writing: bool = False  # it waits for a sync volume, and no signal ends that
    ends_with: int | None = None  # its exit code, once that write is complete

    @cached_property
    def volumes(self) -> tuple[str, ...]:
        """The names of its replicated volumes."""
        return tuple(volumes_of(self.task))

    @cached_property
    def mirrored(self) -> tuple[str, ...]:
        """Those of them that are sync volumes."""
        return tuple(name for name, wanted in volumes_of(self.task).items() if wanted.size)

    @cached_property
    def copied(self) -> tuple[str, ...]:
        """The others."""
        return tuple(name for name in self.volumes if name not in self.mirrored)

    @property
    def running(self) -> bool:
        return self.state == "running"

    @property
    def answers(self) -> bool:
        """Whether others hear of its program."""
        return self.running and not self.paused and not self.silent


class Machine:
    """Containers and kernel state of one node."""

    def __init__(self, world: "World", number: int, loop: VirtualLoop, rng: Random) -> None:
        self.world, self.number, self.name, self.loop, self.rng = world, number, f"h{number}", loop, rng
        self.folders = Folders(self)
        self.kernel = Kernel(world.checks.sync.wire, self.name, f"192.0.2.{number}", self._uses)
        self.watchdog = SimWatchdog(self)
        self.door = Door(self, number)
        self.containers: dict[str, Container] = {}
        self.images: set[str] = set()
        self.records = DataplaneRecords()
        self.pulls_fail = False
        self.hangs_until = 0
        self.plane_slow = 0

    def _uses(self, volume: str) -> bool:
        return any(each.running and volume in each.mirrored for each in self.containers.values())

    def start(self, container: Container) -> None:
        """The container's process begins."""
        container.state, container.started_at = "running", self.loop.now
        self.world.checks.containers.started(self.name, container)
        self.watchdog.started()
        behaviour = behaviour_of(image_of(container.task))
        if behaviour.lives:
            fails = behaviour.fails and not self.world.healing and self.rng.random() < behaviour.fails
            exit_code = 1 if fails else behaviour.exit_code
            self._later(SECOND + self.rng.randrange(behaviour.lives), container, exit_code)

    def _later(self, delay: int, container: Container, exit_code: int) -> None:
        self.loop.at(self.loop.now + delay, self.exit, container, exit_code, context=NOBODY)

    def exit(self, container: Container, exit_code: int) -> None:
        """The container's process ended."""
        if not container.running:
            return
        if container.writing:
            container.ends_with = exit_code
            return
        container.state, container.exit_code = "exited", exit_code
        self.world.checks.containers.ended(self.name, container)
        waiters, container.waiters = container.waiters, []
        for process, future in waiters:
            process.call(_resolve, future)

    def thaw(self, container: Container) -> None:
        """Its processes run again."""
        container.frozen = container.paused = False
        self.world.checks.moves.answers(container)

    def signal(self, container: Container, grace: int) -> None:
        """SIGTERM, and SIGKILL when its grace period is over."""
        if container.running and not container.stopping:
            container.stopping = True
            takes = behaviour_of(image_of(container.task)).stops_after
            self._later(min(takes, grace), container, 137 if takes >= grace else 0)

    async def usage(self, request: UsageRequest) -> NodeUsage:
        """What a node says of its tasks: their share of their service's connections."""
        found = {}
        for id in frozenset(request.connections) & self.containers.keys():
            service = self.containers[id].task.service_name
            sharing = sum(
                container.running and container.task.service_name == service
                for node in self.world.nodes
                for container in node.machine.containers.values()
            )
            if self.containers[id].running:
                found[id] = TaskUsage(connections=self.world.connections.get(service, 0) // sharing)
        requests, trials = self.door.count(), self.door.count_trials(request.trials)
        return NodeUsage(at=self.loop.now, tasks=found, requests=requests, trials=trials)

    async def visited(self) -> Collection[str]:
        """The services that may have no tasks, and that clients want something of."""
        return {
            record.service_id
            for record in self.records.services.values()
            if record.awaited and self.world.connections.get(record.name)
        }

    def stop_devices(self) -> None:
        """DRBD's devices are gone, and so are the containers that had them."""
        self.kernel.lose_power()
        for container in self.containers.values():
            if container.mirrored:
                container.writing = False
                self.exit(container, 255)

    def lose_power(self) -> None:
        """Processes and kernel state are gone; images and containers' files stay."""
        self.stop_devices()
        for container in self.containers.values():
            if container.running:
                container.lost = True
                self.exit(container, 255)
            container.waiters.clear()
        self.records = DataplaneRecords()
        self.watchdog.clear()
        self.door.lose_power()
        self.hangs_until = 0


def _resolve(future: "asyncio.Future[None]") -> None:
    if not future.done():
        future.set_result(None)


def image_of(task: Task) -> str:
    spec = task.spec.container_spec
    return spec.image if spec is not None else ""
