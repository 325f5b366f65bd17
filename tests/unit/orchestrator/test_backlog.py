"""A team's tasks that no node takes leave the addresses and the controllers' time to other teams."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, Node, Service, StoreObject, Task, User
from cluster.seams import MILLISECOND
from cluster.spec import (
    EndpointSpec,
    NodeSpec,
    Placement,
    ReplicatedJobMode,
    ReplicatedMode,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.allocator import Allocator
from manager.explain.service import explain_service
from manager.orchestrator.backlog import MIN_BACKLOG
from manager.orchestrator.orchestrator import Orchestrator
from manager.orchestrator.reaper import Reaper
from manager.planning import Simulation
from manager.planning.outcome import outcome
from manager.planning.proposal import Applied
from manager.scheduler import Scheduler
from manager.store import Store
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer
from tests.unit.allocator.world import port
from tests.unit.scheduler.cluster_of import node

TEAMS = (User("ann", "deployer", ("a",)), User("bob", "deployer", ("b",)))
SSD = Placement(constraints=["node.labels.disk==ssd"])
REFUSED = "no suitable node (scheduling constraints not satisfied on 2 nodes)"


def replicated(replicas: int) -> ServiceMode:
    return ServiceMode(replicated=ReplicatedMode(replicas=replicas))


def job(at_once: int) -> ServiceMode:
    return ServiceMode(replicated_job=ReplicatedJobMode(max_concurrent=at_once))


def service(name: str, mode: ServiceMode, placement: Placement | None = None) -> Service:
    """Return a service with a published port, in the stack that its name begins with."""
    spec = ServiceSpec(
        name=name,
        labels={STACK: name.partition("_")[0]},
        mode=mode,
        task_template=TaskSpec(placement=placement),
        endpoint_spec=EndpointSpec(ports=[port(80)]),
    )
    return Service(id=name, spec=spec)


class Leader:
    """The controllers that bring tasks to nodes, on a store."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.store = Store(self.clock, random.Random(1))
        LocalProposer(self.store)

    async def create(self, *objects: StoreObject) -> None:
        await self.store.batch([lambda tx, obj=obj: tx.create(obj) for obj in objects])
        await self.rest()

    async def change(self, cls: type, id: str, **fields: object) -> None:
        await self.store.update(lambda tx: tx.update(replace(tx.get(cls, id), **fields)))
        await self.rest()

    async def rest(self) -> None:
        """Wait until nothing more is written."""
        index = -1
        while index != self.store.view().index:
            index = self.store.view().index
            await self.clock.advance(100 * MILLISECOND)
            await settle()

    def tasks(self, name: str, state: TaskState) -> list[Task]:
        return [task for task in self.store.view().tasks_of_service(name) if task.status.state is state]


@pytest.fixture
async def leader() -> AsyncIterator[Leader]:
    made = Leader()
    store, clock, rng = made.store, made.clock, random.Random(1)
    controllers = Allocator(store, clock, rng), Orchestrator(store, clock, rng), Reaper(store, clock)
    running = [asyncio.ensure_future(each.run()) for each in (*controllers, Scheduler(store, clock))]
    try:
        await made.create(Cluster(id="c", users=TEAMS), node("n1"), node("n2"))
        yield made
        assert not any(each.done() for each in running)
    finally:
        for each in running:
            each.cancel()
        await asyncio.gather(*running, return_exceptions=True)


@pytest.mark.parametrize("mode", [replicated(300), job(300)], ids=["service", "job"])
async def test_a_mistyped_constraint_leaves_the_ingress_network_to_others(
    leader: Leader, mode: ServiceMode
) -> None:
    await leader.create(service("a_web", mode, SSD))
    assert [task.status.error for task in leader.tasks("a_web", TaskState.PENDING)] == [REFUSED] * MIN_BACKLOG
    await leader.create(service("b_web", replicated(240)))
    assert len(leader.tasks("b_web", TaskState.ASSIGNED)) == 240


async def test_so_does_a_service_that_fits_in_part(leader: Leader) -> None:
    await leader.create(service("a_web", replicated(300), Placement(max_replicas=40)))
    assert len(leader.tasks("a_web", TaskState.ASSIGNED)) == 80
    assert len(leader.tasks("a_web", TaskState.PENDING)) == 10
    await leader.create(service("b_web", replicated(150)))
    assert len(leader.tasks("b_web", TaskState.ASSIGNED)) == 150


@pytest.mark.parametrize("mode", [replicated(100), job(100)], ids=["service", "job"])
async def test_all_tasks_come_when_a_node_takes_them(leader: Leader, mode: ServiceMode) -> None:
    await leader.create(service("a_web", mode, SSD))
    await leader.change(Node, "n1", spec=NodeSpec(labels={"disk": "ssd"}))
    assert sorted(task.slot for task in leader.tasks("a_web", TaskState.ASSIGNED)) == list(range(1, 101))


async def test_updates_that_mend_nothing_add_no_tasks_and_one_that_does_brings_the_rest(
    leader: Leader,
) -> None:
    await leader.create(service("a_web", replicated(100), SSD))
    for number in range(5):
        still = Placement(constraints=[f"node.labels.disk=={number}"])
        await leader.change(Service, "a_web", spec=service("a_web", replicated(100), still).spec)
        assert leader.store.view().count(Task) == MIN_BACKLOG
    await leader.change(Service, "a_web", spec=service("a_web", replicated(100)).spec)
    assert leader.store.view().count(Task) == 100


async def test_few_writes_come_before_the_other_teams_task(leader: Leader) -> None:
    _, watch = leader.store.watch(Task)
    with watch:
        await leader.create(service("a_web", replicated(100_000), SSD), service("b_web", replicated(1)))
        await leader.change(Node, "n1", spec=NodeSpec(labels={"disk": "hdd"}))
        await leader.create(service("b_api", replicated(1)))
        written = [event.object.service_id for events in watch.pending() for event in events]
    assert len(leader.tasks("b_web", TaskState.ASSIGNED) + leader.tasks("b_api", TaskState.ASSIGNED)) == 2
    assert written.count("a_web") == 3 * MIN_BACKLOG  # made, allocated, told why


async def test_slots_that_have_had_a_node_keep_no_new_ones_waiting(leader: Leader) -> None:
    await leader.create(service("a_web", replicated(10)))
    spec = replace(service("a_web", replicated(10), SSD).spec, update_config=UpdateConfig(parallelism=0))
    await leader.change(Service, "a_web", spec=spec)
    assert len(leader.tasks("a_web", TaskState.PENDING)) == 10
    await leader.change(Service, "a_web", spec=replace(spec, mode=replicated(100)))
    new = [task for task in leader.tasks("a_web", TaskState.PENDING) if task.slot > 10]
    assert len(new) == MIN_BACKLOG


async def test_a_stack_that_is_no_teams_gets_all_its_tasks_at_once(leader: Leader) -> None:
    await leader.create(service("c_web", replicated(30), SSD), service("a_web", replicated(30), SSD))
    assert len(leader.tasks("c_web", TaskState.PENDING)) == 30
    assert len(leader.tasks("a_web", TaskState.PENDING)) == MIN_BACKLOG
    await leader.change(Cluster, "c", users=())
    assert len(leader.tasks("a_web", TaskState.PENDING)) == 30


async def test_explain_tells_of_the_tasks_that_are_not_made(leader: Leader) -> None:
    await leader.create(service("a_web", replicated(300), SSD))
    view = leader.store.view()
    told = explain_service(view, view.get(Service, "a_web"), leader.clock.now())
    assert told.summary == "service a_web: 0 of 300 replicas run"
    assert told.why == ["296 more tasks are made as those that wait get nodes"]
    assert len(told.tasks) == MIN_BACKLOG


async def test_a_plan_names_every_slot_that_would_fit_nowhere(leader: Leader) -> None:
    before = leader.store.view()
    simulation = Simulation(before, leader.clock.now(), random.Random(2))
    simulation.write([lambda tx: tx.create(service("a_web", replicated(300), Placement(max_replicas=10)))])
    await simulation.run({"a_web"})
    (found,) = outcome(before, simulation, Applied(services={"a_web": "create"})).services
    assert len(found.starts) == 20
    assert [each.slot for each in found.unplaced] == list(range(21, 301))
    assert {each.reason for each in found.unplaced} == {
        "no suitable node (max replicas per node limit exceed)"
    }
