"""A member's slot keeps its address from task to task, and no two tasks that may run share an address."""

import pytest

from cluster.objects import Task
from cluster.states import NodeState
from manager.data.members import member_name
from tests.unit.deployments.groups import CRASHED, Group, add_nodes, as_replicas, as_services, drain
from tests.unit.deployments.live import Json, Live, service
from tests.unit.deployments.stack_data import change

NETWORK = {"Networks": [{"Name": "shop_net", "Driver": "overlay"}]}
ATTACHED = {"Template": {"Networks": [{"Target": "shop_net"}]}}
STOPS_FIRST = {"Spec": {"UpdateConfig": {"Order": "stop-first"}}}


def addresses(live: Live) -> dict[str, str]:
    return {member_name(task): task.networks[0].addresses[0] for task in live.view.all(Task) if task.running}


async def deployed(live: Live, services: list[Json], **wanted: str) -> dict[str, str]:
    def assert_one_holder_each() -> None:
        alive = (task for task in live.view.all(Task) if not task.status.state.terminal)
        held = [each.addresses for task in alive for each in task.networks]
        assert len(held) == len(set(held))

    live.each_tick = assert_one_holder_each
    assert (await live.deploy(*services, **NETWORK, **wanted))["Status"] == "deployed"
    return addresses(live)


def peers(revision: int, parallelism: int = 1) -> list[Json]:
    return as_replicas(revision, **ATTACHED, Spec={"UpdateConfig": {"Parallelism": parallelism}})


def redis(name: str, revision: int, *options: str) -> Json:
    container = {"Args": ["redis-server", *options], "Env": [f"REV={revision}"]}
    return service(name, "redis:7", Container=container, **ATTACHED, **STOPS_FIRST)


@pytest.mark.parametrize("parallelism", [0, 1])
async def test_members_keep_their_addresses_through_a_release(live: Live, parallelism: int) -> None:
    before = await deployed(live, peers(1, parallelism))
    assert len(before) == 3
    assert await deployed(live, peers(2, parallelism)) == before


async def test_a_plain_stack_gets_new_addresses(live: Live) -> None:
    before = await deployed(live, peers(1), Defaults="plain")
    assert not {*before.values()} & {*(await deployed(live, peers(2), Defaults="plain")).values()}


async def test_members_keep_their_addresses_through_crashes_an_election_and_a_drain(live: Live) -> None:
    await add_nodes(live, "host3")
    group = Group(live)
    before = await deployed(live, as_services(1, **ATTACHED))
    first = {task.id for task in group.tasks()}
    group.fault = lambda task: CRASHED if task.id in first else None
    await live.run(0.25)
    await live.elect()
    await live.run(12)
    assert not first & {task.id for task in group.tasks()}
    assert addresses(live) == before
    await drain(live, "host3")
    await live.run(15)
    assert "host3" not in group.nodes()
    assert addresses(live) == before


async def test_the_successor_of_a_task_on_a_lost_node_gets_another_address(live: Live) -> None:
    members = service("kv", replicas=2, Spec={"Labels": {"shoal.role": "member"}}, **ATTACHED)
    before = await deployed(live, [members])
    (lost,) = (member_name(task) for task in live.view.tasks_on_node("host2") if task.running)
    live.silent.add("host2")
    await change(live, "host2", NodeState.DOWN)
    await live.run(15)
    after = addresses(live)
    assert after.keys() == before.keys()
    assert [name for name in after if after[name] != before[name]] == [lost]


async def test_redis_servers_keep_their_addresses_only_in_cluster_mode(live: Live) -> None:
    def servers(revision: int) -> list[Json]:
        replica = redis("copy", revision, "--replicaof", "main", "6379")
        clustered = redis("shard", revision, "--cluster-enabled", "yes")
        return [redis("main", revision), replica, clustered]

    before, after = await deployed(live, servers(1)), await deployed(live, servers(2))
    assert [name for name in before if after[name] == before[name]] == ["shop_shard.1"]
