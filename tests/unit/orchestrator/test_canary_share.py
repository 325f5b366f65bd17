"""Whatever happens during a canary deployment, the untried version keeps to its share, and an abort ends it.

SHOAL_CANARY_SEQUENCES says how many random sequences are run.
"""

import os
import random

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from cluster.extensions.autoscaling import replicas, with_replicas
from cluster.extensions.canary import CANARY, DEADLINE
from cluster.extensions.parsers import share
from cluster.objects import Node, Service, Task
from cluster.seams import SECOND
from cluster.spec import GlobalMode, ServiceMode, ServiceSpec, UpdateConfig
from cluster.states import Availability, NodeState, TaskState, UpdateState
from manager.admission.services import Origin
from manager.orchestrator.snapshot import TaskFactory
from tests.fakes.world import World
from tests.unit.orchestrator.canaries import abort, images, promote, service, write
from tests.unit.orchestrator.updates import spec

SEQUENCES = int(os.environ.get("SHOAL_CANARY_SEQUENCES", "80"))
OPERATIONS = 30
PARTS = 4
GOOD = "good"


class Story:
    """A story does random things to a service. It knows the share from what the user said, not from the
    record."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.world = World(seed)
        self.everywhere = rng.random() < 0.3
        self.nodes = ["a", "b", "c", "d"]
        self.label = self.share = rng.choice(("1", "2", "25%", "50%"))
        self.attempts = 0
        self.log: list[str] = []
        for name in self.nodes:
            self.world.node(name)
        config = UpdateConfig(
            parallelism=rng.randrange(3),
            order=rng.choice(("stop-first", "start-first")),
            monitor=SECOND,
            failure_action=rng.choice(("pause", "continue", "rollback")),
        )
        budget = {} if self.everywhere else {"shoal.min-running": "50%"}
        labels = {CANARY: self.label} | rng.choice(({}, {}, {DEADLINE: "30s"}, budget))
        first = replace(spec(4, GOOD, config), labels=labels)
        write(
            self.world, replace(first, mode=ServiceMode(global_=GlobalMode())) if self.everywhere else first
        )
        self.work()
        self.attempt()

    @property
    def spec(self) -> ServiceSpec:
        return service(self.world).spec

    @property
    def aborted(self) -> bool:
        return self.spec.task_template.container_spec.image == GOOD

    def places(self) -> int:
        """How many tasks the service should have."""
        if not self.everywhere:
            return replicas(self.spec)
        has_task = {task.node_id for task in self.world.tasks() if not task.desired_state.stops}
        return sum(
            node.status.state is NodeState.READY
            and (
                node.spec.availability is Availability.ACTIVE
                or (node.spec.availability is Availability.PAUSE and node.id in has_task)
            )
            for node in self.world.view.all(Node)
        )

    def untried(self) -> int:
        """How many slots should run an untried version."""
        wanted = (task for task in self.world.tasks() if not task.desired_state.stops)
        return len({each.slot or each.node_id for each in wanted if each.spec.container_spec.image != GOOD})

    def allowed(self) -> int:
        return 0 if self.aborted else share(self.share).of(self.places())

    def step(self) -> bool:
        """One decision and the agents' answer. Where the share has shrunk, the excess must only fall."""
        world, index, allowed, before = self.world, self.world.view.index, self.allowed(), self.untried()
        world.tick()
        assert self.untried() <= max(allowed, before), self.log
        world.schedule()
        for task in world.tasks():
            world.obey(task)
        return world.view.index != index

    def work(self) -> None:
        assert not all(self.step() for _ in range(200)), self.log

    def rest(self) -> None:
        """Let all that is due within some seconds happen."""
        self.work()
        end = self.world.now + 70 * SECOND
        while (wake := self.world.decide().wake_at) is not None and wake <= end:
            self.world.now = max(wake, self.world.now + 1)
            self.work()

    # --- operations -----------------------------------------------------------------------------------

    def attempt(self) -> None:
        if self.aborted and share(self.label).of(max(1, self.places())) >= self.places():
            return  # a share that covers all tasks from the start needs no promotion
        self.attempts += 1
        template = self.spec.task_template
        container = replace(template.container_spec, image=f"untried{self.attempts}")
        origin = self.rng.choice((Origin.USER, Origin.ROTATION))
        write(
            self.world, replace(self.spec, task_template=replace(template, container_spec=container)), origin
        )
        self.share = self.label

    def abort(self) -> None:
        if not self.aborted and self.rng.random() < 0.5:
            abort(self.world)
            assert self.aborted

    def promote(self) -> None:
        if not self.aborted and self.places() > 2:
            self.share = self.rng.choice(("2", "50%"))
            promote(self.world, self.share)

    def scale(self) -> None:
        if not self.everywhere:
            origin = self.rng.choice((Origin.USER, Origin.AUTOSCALER))
            write(self.world, with_replicas(self.spec, self.rng.randrange(7)), origin)

    def relabel(self) -> None:
        write(self.world, replace(self.spec, labels={**self.spec.labels, "team": str(self.rng.random())}))

    def resume(self) -> None:
        write(self.world, self.spec)

    def some(self) -> list[Task]:
        running = self.world.running()
        return self.rng.sample(running, min(len(running), self.rng.choice((1, 1, 9))))

    def crash(self) -> None:
        for task in self.some():
            self.world.report(task, TaskState.FAILED)

    def preempt(self) -> None:
        for task in self.some():
            self.world.put(replace(task, desired_state=TaskState.SHUTDOWN))

    def power_loss(self) -> None:
        for name in self.nodes:
            self.world.set_node(name, NodeState.DOWN)
        self.step()
        for name in self.rng.sample(self.nodes, len(self.nodes)):
            self.world.set_node(name, NodeState.READY)
            self.step()

    def node_state(self) -> None:
        self.world.set_node(self.rng.choice(self.nodes), self.rng.choice((NodeState.DOWN, NodeState.READY)))

    def availability(self) -> None:
        self.world.set_node(self.rng.choice(self.nodes), to=self.rng.choice(list(Availability)))

    def join(self) -> None:
        if len(self.nodes) < 6:
            self.nodes.append(self.world.node(f"n{len(self.nodes)}").id)

    def elect(self) -> None:
        """A new leader has only what is stored."""
        self.world.put(msgpack.decode(msgpack.encode(service(self.world)), type=Service))
        self.world.factory = TaskFactory(random.Random(self.rng.random()))

    def wait(self) -> None:
        self.world.now += 3 * SECOND

    def run(self) -> None:
        operations = (
            *(self.attempt, self.attempt, self.abort, self.promote, self.scale, self.scale, self.relabel),
            *(self.resume, self.crash, self.crash, self.preempt, self.power_loss, self.node_state),
            *(self.availability, self.join, self.elect, self.wait, self.wait),
        )
        for operation in self.rng.choices(operations, k=OPERATIONS):
            self.log.append(operation.__name__)
            operation()
            for _ in range(self.rng.randrange(4)):
                self.step()
        for name in self.nodes:
            self.world.set_node(name, NodeState.READY, Availability.ACTIVE)
        self.rest()
        status = service(self.world).update_status
        if not self.aborted and (status is None or status.state is not UpdateState.PAUSED):
            assert self.untried() <= self.allowed(), self.log
            assert self.untried() >= min(self.allowed(), self.places() - 1), self.log
        places = self.places()
        if not self.aborted:
            abort(self.world)
        self.rest()
        assert images(self.world) == ({GOOD: places} if places else {}), self.log


@pytest.mark.parametrize("part", range(PARTS))
def test_random_sequences(part: int) -> None:
    for seed in range(part, SEQUENCES, PARTS):
        try:
            Story(seed).run()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
