"""Tasks move to nodes that have less to do, and nobody notices."""

import asyncio
from collections import Counter
from functools import partial
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.canary import CANARY
from cluster.extensions.rebalance import LABEL, may_move
from cluster.objects import Node, Service, Task, UpdateStatus
from cluster.seams import SECOND
from cluster.spec import (
    ContainerSpec,
    GlobalMode,
    Placement,
    PlacementPreference,
    ReplicatedMode,
    ServiceMode,
    ServiceSpec,
    SpreadOver,
    TaskSpec,
    UpdateConfig,
)
from cluster.states import Availability, NodeState, TaskState, UpdateState
from cluster.validation.combinations import check_extensions, precedence_warnings
from manager.admission.revisions import respecified
from manager.controller.plan import Plan
from manager.orchestrator.rebalance import moves
from manager.orchestrator.rebalancer import Rebalancer, is_rebalanced
from manager.orchestrator.task_move import Move
from manager.scheduler.decide import decide
from manager.scheduler.table import NodeTable
from manager.store import Store, Transaction
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer
from tests.fakes.world import World
from tests.unit.replicated_volumes import volumes


def spec(name: str = "web", replicas: int = 6, image: str = "v1", over: str = "") -> ServiceSpec:
    preferences = [PlacementPreference(spread=SpreadOver(spread_descriptor=over))] if over else None
    return ServiceSpec(
        name=name,
        labels={LABEL: "true"},
        mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)),
        task_template=TaskSpec(
            container_spec=ContainerSpec(image=image),
            placement=Placement(preferences=preferences) if preferences else None,
        ),
    )


class Cluster(World):
    """Counts the moves, and looks whether enough tasks run at every step."""

    def __init__(self, *nodes: str) -> None:
        super().__init__()
        self.moves = 0
        for name in nodes:
            self.node(name)

    def table(self) -> NodeTable:
        return NodeTable(self.view.all(Node), self.view.all(Task))

    def schedule(self) -> None:
        """As the scheduler does it."""
        for task in self.tasks():
            if task.status.state < TaskState.ASSIGNED and not task.desired_state.stops:
                for placement in decide(self.table(), [task], self.now).placements:
                    self.report(replace(task, node_id=placement.node_id), TaskState.ASSIGNED)

    def begin(self, *services: Service) -> int:
        """Begin the next moves of these services; how many there are."""
        plan = Plan()
        for found in moves(services, self.view, self.table(), self.now):
            if found is not None:
                service, task, _ = found
                new = self.factory.new_task(service, self.now, slot=task.slot)
                plan.do(Move(replace(new, moves=task.id), service))
        self.write(plan)
        self.moves += len(plan.steps)
        return len(plan.steps)

    def rebalance(self) -> None:
        """Move until all are well where they are."""
        for _ in range(100):
            if not self.begin(*self.view.all(Service)):
                return
            self.advance(2)
        raise AssertionError("tasks are moved for ever")

    def report(self, task: Task, state: TaskState, error: str = "") -> None:
        super().report(task, state, error)
        for service in self.view.all(Service):
            if self.moves and state is TaskState.SHUTDOWN:
                wanted = service.spec.mode.replicated.replicas
                assert len(self.running(service.id)) >= wanted, "a task stopped before its successor ran"

    def spread(self, service: str = "") -> dict[str, int]:
        return dict(Counter(task.node_id for task in self.running(service)))


def test_a_node_that_joins_gets_its_share() -> None:
    cluster = Cluster("a", "b")
    cluster.service(spec())
    cluster.work()
    cluster.rebalance()
    assert cluster.moves == 0
    cluster.node("c")
    cluster.rebalance()
    assert cluster.spread() == {"a": 2, "b": 2, "c": 2}
    assert cluster.moves == 2


def test_the_next_move_waits_until_the_last_old_task_has_stopped() -> None:
    cluster = Cluster("a")
    cluster.service(spec())
    cluster.work()
    cluster.node("b")
    assert cluster.begin(*cluster.view.all(Service)) == 1
    cluster.work()
    cluster.now += 2 * SECOND
    cluster.tick()
    (old,) = (task for task in cluster.tasks() if task.desired_state.stops)
    assert cluster.begin(*cluster.view.all(Service)) == 0
    cluster.report(old, TaskState.SHUTDOWN)
    assert cluster.begin(*cluster.view.all(Service)) == 1


def test_services_of_one_task_each_share_the_nodes_too() -> None:
    cluster = Cluster("a")
    for number in range(12):
        cluster.service(spec(f"s{number}", replicas=1))
    cluster.work()
    cluster.node("b")
    cluster.rebalance()
    assert sorted(cluster.spread().values()) == [6, 6]


def test_zones_are_evened_out_before_nodes() -> None:
    cluster = Cluster()
    for name, zone in (("a", "x"), ("b", "x"), ("c", "y")):
        cluster.node(name, zone=zone)
    cluster.set_node("c", to=Availability.DRAIN)
    cluster.service(spec(replicas=4, over="node.labels.zone"))
    cluster.work()
    cluster.set_node("c", to=Availability.ACTIVE)
    cluster.rebalance()
    assert cluster.spread() == {"a": 1, "b": 1, "c": 2}


def test_nothing_moves_while_the_service_is_updated() -> None:
    cluster = Cluster("a")
    service = cluster.service(spec())
    cluster.work()
    cluster.node("b")
    for state in (UpdateState.UPDATING, UpdateState.PAUSED, UpdateState.ROLLBACK_STARTED):
        assert not cluster.begin(replace(service, update_status=UpdateStatus(state=state)))
    changed = replace(service, spec=spec(image="v2"), spec_version=service.spec_version + 1)
    assert not cluster.begin(changed), "an update is about to begin"
    assert cluster.begin(service)
    assert not cluster.begin(service), "one at a time"


def test_a_task_stays_when_the_new_one_fails_and_it_is_not_tried_again() -> None:
    cluster = Cluster("a")
    service = cluster.service(spec(replicas=2))
    cluster.work()
    before = cluster.running()
    cluster.node("b")
    assert cluster.begin(service)
    cluster.schedule()
    (new,) = (task for task in cluster.tasks() if task.moves)
    assert new.node_id == "b"
    cluster.report(new, TaskState.REJECTED, "no such image")
    cluster.advance(60)
    assert cluster.running() == before
    assert not cluster.begin(service)
    failed = cluster.view.get(Task, new.id)
    assert failed is not None
    assert "no such image" in failed.stopped_because


@pytest.mark.parametrize("lost", ["a", "b"])
def test_a_node_is_lost_in_the_midst_of_a_move(lost: str) -> None:
    cluster = Cluster("a", "c")
    cluster.set_node("c", to=Availability.DRAIN)
    service = cluster.service(spec(replicas=2))
    cluster.work()
    cluster.node("b")
    assert cluster.begin(service)
    cluster.tick()
    cluster.schedule()
    cluster.moves = 0  # a lost node's tasks stop without successors
    cluster.set_node(lost, state=NodeState.DOWN)
    cluster.advance(60)
    assert cluster.spread() == {"b" if lost == "a" else "a": 2}


def test_tasks_stay_with_their_replicated_volumes_and_the_user_is_told() -> None:
    with_volume = replace(volumes.service(), labels={LABEL: "true"})
    assert not is_rebalanced(Service(id="db", spec=with_volume))
    assert "has no effect" in "".join(precedence_warnings(with_volume))
    assert is_rebalanced(Service(id="web", spec=spec()))
    assert not list(precedence_warnings(spec()))


def test_a_move_without_room_is_given_up() -> None:
    cluster = Cluster("a")
    service = cluster.service(spec(replicas=2))
    cluster.work()
    before = cluster.running()
    cluster.node("b")
    assert cluster.begin(service)
    for name in ("a", "b"):
        cluster.set_node(name, to=Availability.PAUSE)
    cluster.advance(30)
    assert cluster.running() == before
    assert [task for task in cluster.tasks() if not task.desired_state.stops] == before


@given(
    st.lists(st.integers(0, 6), min_size=1, max_size=8),
    st.integers(1, 4),
    st.integers(0, 3),
)
def test_moves_come_to_an_end_whatever_runs(services: list[int], nodes: int, more: int) -> None:
    cluster = Cluster(*(f"n{number}" for number in range(nodes)))
    for number, replicas in enumerate(services):
        cluster.service(spec(f"s{number}", replicas))
    cluster.work()
    for number in range(more):
        cluster.node(f"m{number}")
    cluster.rebalance()
    assert len(cluster.running()) == sum(services)
    for number in range(len(services)):
        counts = [cluster.spread(f"s{number}").get(node.id, 0) for node in cluster.view.all(Node)]
        assert max(counts) - min(counts) <= 1


async def test_slow_disks_of_managers_do_not_hold_up_the_next_move() -> None:
    cluster = Cluster("a")
    cluster.service(spec(replicas=4))
    cluster.work()
    cluster.node("b")
    clock, looks = ManualClock(), list[int]()
    store = Store(clock, Random(1))
    LocalProposer(store, clock=clock, delay=2 * SECOND)

    def table() -> NodeTable:
        looks.append(clock.monotonic())
        return NodeTable.of(store.view())

    objects = [obj for kind in (Node, Service, Task) for obj in cluster.view.all(kind)]
    filled = asyncio.ensure_future(store.batch([partial(Transaction.create, obj=obj) for obj in objects]))
    await clock.advance(2 * SECOND)
    await filled
    running = asyncio.ensure_future(Rebalancer(store, clock, Random(2), table).run())
    await clock.advance(10 * SECOND)
    running.cancel()
    assert store.view().count(Task) == 5
    assert len(looks) > 1


def in_state(task: Task, state: TaskState) -> Task:
    return replace(task, status=replace(task.status, state=state))


@pytest.mark.parametrize("late", ["the scheduler", "the tasks"])
async def test_a_node_that_is_back_gets_a_task_though_others_are_late(late: str) -> None:
    cluster = Cluster("a")
    cluster.service(spec(replicas=2))
    cluster.work()
    cluster.node("b")
    clock = ManualClock()
    store = Store(clock, Random(1))
    LocalProposer(store, clock=clock)
    objects = [obj for kind in (Node, Service, Task) for obj in cluster.view.all(kind)]
    if late == "the tasks":
        objects = [in_state(obj, TaskState.STARTING) if isinstance(obj, Task) else obj for obj in objects]
    await store.batch([partial(Transaction.create, obj=obj) for obj in objects])

    async def make_b(availability: Availability) -> None:
        node = store.view().get(Node, "b")
        changed = replace(node, spec=replace(node.spec, availability=availability))
        await store.batch([partial(Transaction.update, obj=changed)])

    await make_b(Availability.DRAIN)
    table = NodeTable.of(store.view())
    running = asyncio.ensure_future(Rebalancer(store, clock, Random(2), lambda: table).run())
    await clock.advance(10 * SECOND)
    await make_b(Availability.ACTIVE)
    if late == "the tasks":
        table = NodeTable.of(store.view())
    await clock.advance(10 * SECOND)
    assert store.view().count(Task) == 2
    tasks = [in_state(task, TaskState.RUNNING) for task in store.view().all(Task)]
    await store.batch([partial(Transaction.update, obj=task) for task in tasks])
    table = NodeTable.of(store.view())
    await clock.advance(10 * SECOND)
    running.cancel()
    assert store.view().count(Task) == 3


def test_the_label_is_checked() -> None:
    for text in ("true", " Yes ", "on", "1"):
        check_extensions(replace(spec(), labels={LABEL: text}))
        assert may_move({LABEL: text})
    assert not any(map(may_move, (None, {}, {LABEL: "false"}, {LABEL: ""})))
    with pytest.raises(InvalidArgument, match="write true or false, not 'always'"):
        check_extensions(replace(spec(), labels={LABEL: "always"}))
    with pytest.raises(InvalidArgument, match="replicated services only"):
        check_extensions(replace(spec(), mode=ServiceMode(global_=GlobalMode())))


def test_a_slot_does_not_wait_for_a_node_that_refused_a_move_once_its_old_task_is_gone() -> None:
    cluster = Cluster("a", "b")
    service = cluster.service(spec(replicas=1))
    cluster.work()
    (old,) = cluster.running()
    other = "b" if old.node_id == "a" else "a"
    new = replace(Move.of(old, service, cluster.factory, cluster.now, "a user moves it").task, node_id=other)
    cluster.put(new)
    cluster.report(new, TaskState.PENDING, "no suitable node (missing device on 1 node)")
    cluster.report(old, TaskState.FAILED)
    cluster.settle()
    (wanted,) = (task for task in cluster.tasks() if not task.desired_state.stops)
    assert (wanted.node_id, wanted.moves) == ("", "")


@pytest.mark.parametrize(
    ("config", "labels"),
    [(UpdateConfig(parallelism=1), {}), (UpdateConfig(parallelism=0, order="start-first"), {CANARY: "1"})],
    ids=["parallelism", "canaries"],
)
def test_an_update_keeps_to_its_pace_among_tasks_that_move(
    config: UpdateConfig, labels: dict[str, str]
) -> None:
    cluster = World()
    cluster.node("a")
    service = cluster.service(spec(replicas=3))
    cluster.work()
    for old in cluster.running():
        cluster.put(Move.of(old, service, cluster.factory, cluster.now, "a user moves it").task)
    new = replace(spec(replicas=3, image="v2"), update_config=config, labels=labels)
    cluster.put(respecified(cluster.view, cluster.view.get(Service, service.id), new, cluster.now))
    cluster.settle()
    assert [task.spec.container_spec.image for task in cluster.tasks()].count("v2") == 1
    assert sum(not task.desired_state.stops for task in cluster.running()) >= 2
