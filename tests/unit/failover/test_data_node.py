"""A slot's next task goes where its local volumes are; one that runs without them is a problem."""

from operator import methodcaller

import pytest
from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume, Service
from cluster.spec import Mount, Placement, ReplicatedJobMode, ResourceRequirements, Resources, ServiceMode
from cluster.states import Availability, TaskState
from manager.explain import explain_service
from manager.explain.addresses import data_warnings
from manager.explain.failover import left_data
from tests.unit.failover.cluster import DATA, GIB, Cluster, cluster_of, spec

OWN = Mount(type="volume", source="data{{.Task.Slot}}", target="/d")


def problems(cluster: Cluster) -> list[str]:
    return [each.why for each in left_data(cluster.view, cluster.db)]


@pytest.mark.parametrize(("after", "stays"), [(None, True), ("0", False)])
async def test_a_crash_loop_stays_with_its_volume(cluster: Cluster, after: str | None, stays: bool) -> None:
    await cluster.deploy(spec(DATA, after=after))
    places = set()
    for _ in range(8):
        await cluster.end(cluster.running()[0])
        await cluster.wait(1)
        places.update(cluster.places())
    assert (places == {"a"}) is stays
    assert problems(cluster) == []


@pytest.mark.parametrize(
    "tight",
    [
        {"resources": ResourceRequirements(reservations=Resources(memory_bytes=GIB))},
        {"placement": Placement(max_replicas=1)},
    ],
)
async def test_an_update_waits_for_the_room_of_the_slots_own_task(
    cluster: Cluster, tight: dict[str, object]
) -> None:
    await cluster.deploy(spec(DATA, **tight))
    await cluster.deploy(spec(DATA, force_update=1, **tight))
    assert [(task.node_id, task.spec.force_update) for task in cluster.running()] == [("a", 1)]


async def test_a_volume_that_was_filled_beforehand_draws_its_slot(cluster: Cluster) -> None:
    await cluster.report_volumes("c", data1=1, data2=1)
    await cluster.deploy(spec(OWN, replicas=3))
    assert cluster.places() == ["c", "c", "a"]
    await cluster.write(lambda tx: tx.delete(Service, cluster.db.id))
    await cluster.deploy(spec(OWN, replicas=3))
    assert cluster.places() == ["c", "c", "a"]


async def test_replicas_that_share_a_volume_name_spread() -> None:
    async with cluster_of("a") as cluster:
        await cluster.deploy(spec(DATA, replicas=3))
        await cluster.join("b")
        await cluster.join("c")
        await cluster.deploy(spec(DATA, replicas=3, force_update=1))
        assert cluster.places() == ["a", "b", "c"]
        assert problems(cluster) == []


async def test_a_volume_of_one_task_draws_no_successor(cluster: Cluster) -> None:
    await cluster.deploy(spec(replace(DATA, source="tmp-{{.Task.ID}}")))
    await cluster.end(cluster.running()[0])
    assert cluster.running()[0].data_node == ""


async def test_a_node_that_the_constraints_rule_out_is_not_waited_for(cluster: Cluster) -> None:
    await cluster.report_volumes("a", data=1)
    await cluster.down("a")
    await cluster.deploy(spec(DATA, placement=Placement(constraints=["node.hostname!=a"])))
    assert cluster.places() == ["b"]
    assert len(problems(cluster)) == 1


@pytest.mark.parametrize(("after", "moved"), [(None, False), ("0", True)])
async def test_the_rebalancer_leaves_tasks_with_their_data(after: str | None, moved: bool) -> None:
    async with cluster_of("a") as cluster:
        wanted = spec(OWN, replicas=2, after=after)
        await cluster.deploy(replace(wanted, labels={**wanted.labels, "shoal.rebalance": "true"}))
        await cluster.join("b")
        for _ in range(5):
            await cluster.wait(2)
        assert ("b" in cluster.places()) is moved


async def test_a_job_that_names_a_replicated_volume_follows_its_owner(cluster: Cluster) -> None:
    job = replace(spec(DATA), mode=ServiceMode(replicated_job=ReplicatedJobMode()))
    for owner in ("c", "b"):
        await cluster.put(ReplicatedVolume(id="data", node_id=owner))
        await cluster.deploy(job)
        assert cluster.places() == [owner]
        await cluster.end(cluster.running()[0], TaskState.COMPLETE)


@pytest.mark.parametrize("cure", ["go back", "remove the volume", "label 0"])
async def test_data_that_was_left_behind_is_a_problem_until_it_is_cured(cluster: Cluster, cure: str) -> None:
    await cluster.deploy(spec(DATA))
    await cluster.set("a", Availability.DRAIN)
    await cluster.set("a", Availability.ACTIVE)
    for _ in range(7):  # longer than the history of tasks
        await cluster.end(cluster.running()[0])
        await cluster.wait(1)
    problem = "task db.1 runs on node b without the data of its volume data, which is on node a"
    told = explain_service(cluster.view, cluster.db, cluster.clock.now())
    assert told.why[0] == problem
    assert list(data_warnings(cluster.view, [cluster.db])) == [f"{problem}. {told.advice[0]}"]
    assert "`shoal task move db.1 a`" in told.advice[0]
    if cure == "go back":
        await cluster.deploy(spec(DATA, placement=Placement(constraints=["node.hostname==a"])))
    elif cure == "remove the volume":
        await cluster.report_volumes("a")
    else:
        await cluster.deploy(spec(DATA, after="0"))
    assert (len(cluster.running()), problems(cluster)) == (1, [])


async def test_data_on_a_node_that_was_removed_is_a_problem_again_when_that_returns(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA))
    await cluster.write(lambda tx: tx.delete(Node, "a"))
    await cluster.end(cluster.running()[0])
    assert (cluster.places(), problems(cluster)) == (["b"], [])
    await cluster.join("again", data=1)
    (problem,) = problems(cluster)
    assert "node again" in problem


async def test_a_machine_that_joins_anew_gets_its_task_back(cluster: Cluster) -> None:
    await cluster.deploy(spec(DATA))
    await cluster.join("z", data=1)
    for name in ("a", "z"):
        node = cluster.node(name)
        await cluster.put(replace(node, status=replace(node.status, address="192.0.2.1")))
    await cluster.down("a")
    await cluster.wait(61)
    assert (cluster.places(), problems(cluster)) == (["z"], [])


@pytest.mark.parametrize(("hostname", "places"), [("a", ["z"]), ("z", [])])
async def test_never_does_not_wait_for_a_machine_that_is_back_under_a_new_id(
    cluster: Cluster, hostname: str, places: list[str]
) -> None:
    await cluster.deploy(spec(DATA, after="never"))
    await cluster.join("z", data=1)
    for name, host in (("a", "a"), ("z", hostname)):
        node = cluster.node(name)
        status, description = (
            replace(node.status, address="192.0.2.1"),
            replace(node.description, hostname=host),
        )
        await cluster.put(replace(node, status=status, description=description))
    await cluster.down("a")
    await cluster.wait(5)
    assert [each for each in cluster.places() if each != "a"] == places


async def test_a_new_service_takes_the_volume_that_was_used_last(cluster: Cluster) -> None:
    for id, created, used in (("b", 1, 30), ("c", 2, 20)):
        found = cluster.view.get(Node, id)
        assert found is not None
        has = replace(found.description, local_volumes={"data1": created}, used_volumes={"data1": used})
        await cluster.write(methodcaller("update", replace(found, description=has)))
    await cluster.deploy(spec(OWN))
    assert (cluster.places(), problems(cluster)) == (["b"], [])
