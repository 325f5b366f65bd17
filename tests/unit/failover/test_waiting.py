"""A task whose node is down: for how long it is waited for, and what happens meanwhile."""

import random

import pytest
from msgspec.structs import replace

from cluster.extensions.failover import AWAITED
from cluster.objects import Node, ReplicatedVolume, Service
from cluster.seams import SECOND
from cluster.spec import (
    DriverConfig,
    GlobalMode,
    Mount,
    Placement,
    ServiceMode,
    ServiceSpec,
    UpdateConfig,
    VolumeOptions,
)
from cluster.states import Availability, NodeState, TaskState, UpdateState
from manager.api.workloads.services import _status
from manager.api.workloads.task_moves import _refusal
from manager.explain import explain_service
from manager.explain.ports import Notices
from manager.orchestrator.start_order import standing
from manager.planning.simulation import Simulation
from tests.unit.failover.cluster import DATA, Cluster, spec

REPLICATED = Mount(
    type="volume",
    source="rows",
    target="/r",
    volume_options=VolumeOptions(driver_config=DriverConfig(name="shoal")),
)
ON_A = Placement(constraints=["node.hostname==a"])
DAY = 86400


@pytest.mark.parametrize("wanted", [spec(), spec(DATA, after="0")], ids=["no data", "label 0"])
async def test_a_task_that_is_not_waited_for_is_replaced_at_once(
    cluster: Cluster, wanted: ServiceSpec
) -> None:
    await cluster.deploy(wanted)
    await cluster.down("a")
    assert cluster.places() == ["b"]
    assert [(task.given_up, task.data_node) for task in cluster.tasks] == [(None, "")] * 2


@pytest.mark.parametrize(
    ("wanted", "seconds"), [(spec(DATA), 60), (spec(DATA, after="10m"), 600), (spec(after="20s"), 20)]
)
async def test_a_task_is_replaced_when_its_delay_is_over(
    cluster: Cluster, wanted: ServiceSpec, seconds: int
) -> None:
    await cluster.deploy(wanted)
    before = cluster.tasks
    await cluster.down("a")
    await cluster.wait(seconds - 2)
    assert cluster.tasks == before
    await cluster.wait(2)
    assert cluster.places() == ["b"]


async def test_each_outage_and_each_leader_counts_anew(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA))
    before = cluster.tasks
    await cluster.down("a")
    await cluster.wait(50)
    await cluster.up("a")
    await cluster.down("a")
    await cluster.wait(50)
    await cluster.elect()
    await cluster.wait(50)
    await cluster.up("a")
    await cluster.wait(100)
    assert cluster.running() == cluster.tasks == before


async def test_a_node_that_an_older_leader_marked_down_is_waited_for(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA))
    node = cluster.node("a")
    await cluster.put(replace(node, status=replace(node.status, state=NodeState.DOWN)))
    assert len(cluster.tasks) == 1
    await cluster.wait(60)
    assert cluster.places() == ["b"]


@pytest.mark.parametrize("wanted", [spec(placement=ON_A), spec(DATA, after="never")], ids=["pinned", "never"])
async def test_an_endless_wait_orphans_nothing(cluster: Cluster, wanted: ServiceSpec) -> None:
    await cluster.deploy(wanted)
    before = cluster.tasks
    await cluster.down("a")
    await cluster.wait(2 * DAY)
    await cluster.up("a")
    assert cluster.running() == cluster.tasks == before


async def test_a_pinned_task_without_data_leaves_when_another_node_fits(cluster: Cluster) -> None:
    await cluster.deploy(spec(placement=Placement(constraints=["node.hostname!=b", "node.hostname!=c"])))
    await cluster.down("a")
    assert len(cluster.tasks) == 1
    await cluster.join("d")
    assert cluster.places() == ["d"]


async def test_a_new_label_ends_the_wait_and_does_not_begin_one_for_a_replaced_task(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA, after="never"))
    await cluster.down("a")
    await cluster.deploy(spec(DATA, after="0"))
    assert cluster.places() == ["b"]
    await cluster.deploy(spec(DATA, after="never"))
    await cluster.end(cluster.running()[0])
    assert cluster.places() == ["b"]


async def test_a_task_is_not_given_up_while_no_other_node_could_run_it(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA, replicas=3, placement=Placement(max_replicas=1)))
    before = cluster.tasks
    await cluster.down("a")
    await cluster.wait(600)
    assert cluster.tasks == before
    await cluster.join("d")
    await cluster.wait(2)
    assert sorted(cluster.places()) == ["b", "c", "d"]


@pytest.mark.parametrize("how", ["drain", "remove"])
async def test_an_operator_ends_the_wait(cluster: Cluster, how: str) -> None:
    await cluster.deploy(spec(DATA, after="never"))
    await cluster.down("a")
    if how == "drain":
        await cluster.set("a", Availability.DRAIN)
    else:
        await cluster.write(lambda tx: tx.delete(Node, "a"))
    assert cluster.places() == ["b"]


@pytest.mark.parametrize("change", ["stop-first", "start-first", "scale", "make anew"])
@pytest.mark.parametrize("returns", [True, False])
async def test_no_change_starts_a_successor_beside_it(cluster: Cluster, change: str, returns: bool) -> None:
    await cluster.deploy(spec(DATA))
    (old,) = cluster.tasks
    await cluster.down("a")
    if change == "scale":
        await cluster.deploy(spec(DATA, replicas=0))
        await cluster.deploy(spec(DATA))
    elif change == "make anew":
        await cluster.write(lambda tx: tx.delete(Service, cluster.db.id))
        await cluster.deploy(spec(DATA))
    else:
        await cluster.deploy(replace(spec(DATA, force_update=1), update_config=UpdateConfig(order=change)))
    await cluster.wait(50)
    assert cluster.running() == []
    await (cluster.up("a") if returns else cluster.wait(10))
    (new,) = cluster.running()
    assert new.id != old.id
    assert new.node_id == ("a" if returns else "b")


async def test_scaling_down_removes_the_awaited_task_first(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA, replicas=2))
    await cluster.down("a")
    await cluster.deploy(spec(DATA))
    assert cluster.places() == ["b"]


async def test_a_global_task_is_kept_and_holds_no_update_up(cluster: Cluster) -> None:
    everywhere = ServiceMode(global_=GlobalMode())
    await cluster.deploy(replace(spec(DATA), mode=everywhere))
    await cluster.down("a")
    await cluster.deploy(replace(spec(DATA, force_update=1), mode=everywhere))
    await cluster.wait(600)
    assert cluster.db.update_status.state is UpdateState.COMPLETED
    assert [task.desired_state for task in cluster.view.tasks_on_node("a")] == [TaskState.RUNNING]
    assert _status(cluster.view, cluster.db) == (2, 2, 0)
    assert standing(cluster.view, cluster.db, "service_started").met


@pytest.mark.parametrize("local", [False, True])
async def test_a_task_goes_when_its_replicated_volume_has_another_owner(
    cluster: Cluster, local: bool
) -> None:
    await cluster.put(ReplicatedVolume(id="rows", node_id="a"))
    await cluster.deploy(spec(REPLICATED, DATA) if local else spec(REPLICATED))
    await cluster.down("a")
    await cluster.put(ReplicatedVolume(id="rows", node_id="c"))
    assert cluster.places() == ([] if local else ["c"])
    await cluster.wait(300)
    assert cluster.places() == ["c"]


async def test_neither_time_nor_a_drain_takes_a_task_from_its_replicated_volume(cluster: Cluster) -> None:
    await cluster.put(ReplicatedVolume(id="rows", node_id="a"))
    await cluster.deploy(spec(REPLICATED))
    before = cluster.tasks
    await cluster.down("a")
    await cluster.set("a", Availability.DRAIN)
    await cluster.wait(2 * DAY)
    assert cluster.tasks == before


async def test_an_awaited_task_does_not_count_as_running_and_says_why(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA))
    await cluster.down("a")
    await cluster.wait(20)
    view, service = cluster.view, cluster.db
    assert _status(view, service) == (0, 1, 0)
    assert not standing(view, service, "service_started").met
    assert "its node is down" in _refusal(view, service, cluster.tasks[0], cluster.node("b"))
    shown = Notices(view).told(cluster.tasks[0]).status
    assert (shown.message, shown.error) == (AWAITED, "node a is down: the service waits for the node")
    told = explain_service(view, service, cluster.node("a").status.down_at + 20 * SECOND)
    assert told.summary == "service db: 0 of 1 replicas run"
    waits = "node a is down and has its data: the task waits for the node for about 40 s more"
    assert told.tasks[0].why == [f"{waits}, and then starts elsewhere without that data"]


@pytest.mark.parametrize(("after", "place"), [("1m", "b"), ("never", "a")])
async def test_a_plan_knows_how_the_wait_ends(cluster: Cluster, after: str, place: str) -> None:
    await cluster.deploy(spec(DATA, after=after))
    await cluster.down("a")
    simulation = Simulation(cluster.view, cluster.clock.now(), random.Random(3))
    await simulation.run([cluster.db.id])
    tasks = simulation.view.tasks_of_service(cluster.db.id)
    assert simulation.settled
    assert [task.node_id for task in tasks if not task.desired_state.stops] == [place]
