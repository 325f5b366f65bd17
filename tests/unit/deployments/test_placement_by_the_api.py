"""Placement that the managers decide alone, from the API's request to the tasks that the API lists."""

import pytest
from msgspec.structs import replace

from cluster.objects import Node
from cluster.spec import Resources
from tests.unit.deployments.live import Json, Live, service

HOSTS = ["host1", "host2", "host3"]
GIB = 1 << 30


@pytest.fixture(autouse=True)
async def three_nodes_with_6_gib(live: Live) -> None:
    model = live.view.get(Node, "host1")
    await live.api.put(Node(id="host3", status=model.status))
    for host in HOSTS:
        description = replace(model.description, hostname=host, resources=Resources(memory_bytes=6 * GIB))
        node = replace(live.view.get(Node, host), description=description)
        await live.store.update(lambda tx, node=node: tx.update(node))


async def create(live: Live, name: str, replicas: int, **template: Json) -> None:
    await live.api.ok("POST", "/services/create", service(name, replicas=replicas, Template=template)["Spec"])
    await live.run(3)


async def update(live: Live, path: str, **fields: Json) -> None:
    found = await live.api.ok("GET", path)
    await live.api.ok("POST", f"{path}/update?version={found['Version']['Index']}", found["Spec"] | fields)
    await live.run(3)


async def tasks(live: Live, name: str, state: str) -> list[Json]:
    listed, id = await live.api.ok("GET", "/tasks"), live.service(name).id
    return [task for task in listed if task["ServiceID"] == id and task["Status"]["State"] == state]


async def places(live: Live, name: str) -> list[str]:
    return sorted(task["NodeID"] for task in await tasks(live, name, "running"))


async def why_pending(live: Live, name: str) -> str:
    (task,) = await tasks(live, name, "pending")
    return task["Status"]["Err"]


async def test_a_waiting_task_starts_once_a_node_fits(live: Live) -> None:
    await create(live, "web", 1, Placement={"Constraints": ["node.labels.disk==ssd"]})
    assert "constraints not satisfied" in await why_pending(live, "web")
    await update(live, "/nodes/host2", Labels={"disk": "ssd"})
    assert await places(live, "web") == ["host2"]


async def test_at_most_so_many_replicas_on_a_node(live: Live) -> None:
    await create(live, "web", 4, Placement={"MaxReplicas": 1})
    assert await places(live, "web") == HOSTS
    assert "max replicas per node limit exceed" in await why_pending(live, "web")


async def test_reserved_memory_is_counted(live: Live) -> None:
    await create(live, "big", 4, Resources={"Reservations": {"MemoryBytes": 4 * GIB}})
    assert await places(live, "big") == HOSTS
    assert "insufficient resources on 3 nodes" in await why_pending(live, "big")
    await update(live, "/services/shop_big", Mode={"Replicated": {"Replicas": 3}})
    await create(live, "small", 1, Resources={"Reservations": {"MemoryBytes": 3 * GIB}})
    assert "insufficient resources" in await why_pending(live, "small")
    await update(live, "/services/shop_big", Mode={"Replicated": {"Replicas": 2}})
    assert sorted(await places(live, "big") + await places(live, "small")) == HOSTS


async def test_tasks_spread_over_a_label_preference(live: Live) -> None:
    for host, rack in zip(HOSTS, "abb", strict=True):
        await update(live, f"/nodes/{host}", Labels={"rack": rack})
    by_rack = {"Spread": {"SpreadDescriptor": "node.labels.rack"}}
    await create(live, "web", 4, Placement={"Preferences": [by_rack]})
    assert await places(live, "web") == ["host1", "host1", "host2", "host3"]
