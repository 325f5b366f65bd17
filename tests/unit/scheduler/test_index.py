"""What the index finds is what a look at every node finds, in clusters that change between decisions."""

import random
from collections import Counter, defaultdict

import pytest
from msgspec.structs import replace

from cluster.objects import (
    EngineDescription,
    Network,
    NetworkAttachment,
    Node,
    NodeEncryption,
    NodeStatus,
    Task,
    TaskStatus,
)
from cluster.seams import SECOND
from cluster.spec import (
    DiscreteResource,
    DriverConfig,
    GenericResource,
    NamedResource,
    NetworkSpec,
    Platform,
)
from cluster.states import Availability, NodeState, Role, TaskState
from manager.scheduler import Decision, NodeTable, Placement, decide
from tests.unit.scheduler import plain
from tests.unit.scheduler.cluster_of import GIB, node, task

DECISIONS = 60
NETWORKS = [
    Network(id="plain", spec=NetworkSpec(name="plain"), driver="overlay"),
    Network(id="encrypted", spec=NetworkSpec(name="encrypted", options={"encrypted": ""}), driver="overlay"),
    Network(id="special", spec=NetworkSpec(name="special"), driver="macvlan"),
]
KEYS = ("node.labels.zone", "node.labels.rack", "node.hostname", "node.colour", "engine.labels.gpu")
CONSTRAINTS = (
    "node.labels.zone==A",
    "node.labels.zone!=b",
    "node.labels.rack!=1",
    "engine.labels.gpu==yes",
    "node.id==n07",
    "node.hostname!=N03",
    "node.role==worker",
    "node.platform.arch==amd64",
    "node.platform.arch!=ARM64",
    "node.ip==10.0.0.0/30",
    "node.ip!=10.0.0.2",
    "node.colour!=red",
    "nonsense",
)


class Cluster:
    """Nodes and tasks that change as a seed says, and the scheduler's table, which is told of each change."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.now = 0
        self.nodes: dict[str, Node] = {}
        self.tasks: dict[str, Task] = {}
        self.failures: defaultdict[tuple[str, int], list[tuple[str, int]]] = defaultdict(list)
        self.table = NodeTable((), (), NETWORKS)
        self.made = 0
        for _ in range(self.random.choice((0, 1, 5, 40))):
            self.change_node()

    def sometimes(self, chance: float = 0.2) -> bool:
        return self.random.random() < chance

    # --- changes --------------------------------------------------------------------------------------

    def change(self) -> None:
        self.now += self.random.choice((0, SECOND, 70 * SECOND))
        match self.random.randrange(5):
            case 0:
                self.change_node()
            case 1 if self.nodes and self.sometimes():
                id = self.random.choice(sorted(self.nodes))
                del self.nodes[id]
                self.table.drop_node(id)
                self.tasks = {task.id: task for task in self.tasks.values() if task.node_id != id}
                for failed in self.failures.values():
                    failed[:] = [(node_id, at) for node_id, at in failed if node_id != id]
            case 2 | 3 if self.tasks:
                self.change_task(self.tasks[self.random.choice(sorted(self.tasks))])

    def change_node(self) -> None:
        pick = self.random.choice
        made = node(
            f"n{self.random.randrange(50):02}",
            cpus=pick((0, 4, 64, 64)),
            memory=pick((1, 64, 64)) * GIB,
            labels={"zone": pick("aAbc"), "rack": pick("12")} if self.sometimes(0.8) else None,
            state=NodeState.DOWN if self.sometimes(0.1) else NodeState.READY,
            availability=pick((*[Availability.ACTIVE] * 8, Availability.DRAIN, Availability.PAUSE)),
            architecture=pick(("x86_64", "amd64", "aarch64")),
            generic=pick((None, None, [gpu("one"), gpu("two"), some("ssd", 3)], [some("ssd", 1)])),
        )
        engine = EngineDescription(
            labels={"gpu": "yes"} if self.sometimes() else {},
            plugins=pick(((), (("Network", "overlay"),), (("Network", "overlay"), ("Network", "macvlan")))),
        )
        encryption = pick((NodeEncryption(method="kernel"), NodeEncryption(), NodeEncryption(trouble="none")))
        made = replace(
            made,
            description=replace(
                made.description,
                engine=engine,
                encryption=encryption,
                devices=pick((None, (), ("nvidia.com/gpu=0",), ("amd.com/gpu=0", "v.com/c=x"))),
            ),
            status=NodeStatus(
                state=made.status.state, address=pick(("10.0.0.1", "10.0.0.2", "10.0.0.9", ""))
            ),
            role=pick((Role.WORKER, Role.MANAGER)),
        )
        self.nodes[made.id] = made
        self.table.put_node(made)

    def change_task(self, before: Task) -> None:
        state = self.random.choice((TaskState.RUNNING, TaskState.FAILED, TaskState.COMPLETE))
        desired = TaskState.SHUTDOWN if self.sometimes() else before.desired_state
        after = replace(before, status=TaskStatus(state=state), desired_state=desired)
        if state is TaskState.FAILED:
            for _ in range(self.random.choice((1, 5, 30))):
                self.failures[(after.service_id, after.spec_version)].append((after.node_id, self.now))
                self.table.task_failed(after, self.now)
        if state.terminal:
            del self.tasks[after.id]
        else:
            self.tasks[after.id] = after
        self.table.put_task(after)

    def assign(self, placement: Placement) -> None:
        assigned = replace(
            placement.task,
            node_id=placement.node_id,
            generic_resources=placement.generic_resources,
            status=TaskStatus(state=TaskState.ASSIGNED),
        )
        self.tasks[assigned.id] = assigned
        self.table.put_task(assigned)

    # --- decisions ------------------------------------------------------------------------------------

    def group(self) -> list[Task]:
        """New tasks of one of a few services, each of which asks for the same every time."""
        service = self.random.randrange(12)
        asks = random.Random(f"{self.seed} {service}")
        some_of = asks.sample(CONSTRAINTS[:-1], asks.choice((0, 0, 1, 2)))
        template = task(
            "",
            f"s{service}",
            cpus=asks.choice((0, 0.3, 2)),
            memory=asks.choice((0, GIB // 2, 3 * GIB)),
            constraints=some_of if service else [CONSTRAINTS[-1]],
            spread=asks.choice(((), (), KEYS[:1], KEYS[:2], KEYS[2:4])),
            max_replicas=asks.choice((0, 0, 1, 3)),
            platforms=asks.choice((None, [Platform(architecture="amd64", os="linux")], [Platform()])),
            host_port=asks.choice((0, 0, 80, 81)),
            generic=asks.choice((None, None, [some("ssd", 1)], [some("gpu", 1)], [gpu("two")])),
        )
        attachments = [NetworkAttachment(network_id=asks.choice(("plain", "encrypted", "special")))]
        spec = replace(template.spec, log_driver=DriverConfig(name="journald"))
        labels = asks.choice(({}, {}, {"gpus": "1"}, {"device": "v.com/c=x"}, {"device": "/dev/fuse"}))
        template = replace(
            template,
            networks=tuple(attachments) if asks.random() < 0.5 else (),
            spec=spec,
            service_labels={f"shoal.container.{name}": value for name, value in labels.items()},
        )
        self.made += 1
        count = self.random.choice((1, 1, 2, 7, 60))
        return [replace(template, id=f"t{self.made}-{number}") for number in range(count)]

    def plain_decision(self, group: list[Task]) -> Decision:
        """What comes of looking at every node of a table that is made anew."""
        table = NodeTable(self.nodes.values(), self.tasks.values(), NETWORKS)
        recent: Counter[str] = Counter()
        for node_id, at in self.failures[(group[0].service_id, group[0].spec_version)]:
            recent[node_id] += self.now - at < 300 * SECOND
        most_kept = Counter({node_id: min(count, 20) for node_id, count in recent.items()})
        return plain.decide(table, group, most_kept)


def gpu(name: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedResource(kind="gpu", value=name))


def some(kind: str, amount: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteResource(kind=kind, value=amount))


@pytest.mark.parametrize("seed", range(40))
def test_the_index_finds_what_a_look_at_every_node_finds(seed: int) -> None:
    cluster = Cluster(seed)
    for _ in range(DECISIONS):
        group = cluster.group()
        decision = decide(cluster.table, group, cluster.now)
        assert decision == cluster.plain_decision(group)
        for placement in decision.placements:
            cluster.assign(placement)
        for _ in range(cluster.random.choice((0, 1, 20))):
            cluster.change()
