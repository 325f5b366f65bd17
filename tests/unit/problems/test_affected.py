"""A problem of a node affects the stacks that depend on what it harms, and no others."""

import pytest
from msgspec.structs import replace

from cluster.objects import ClosedPorts, DataClaim, Endpoint, ReplicatedVolume, Service, Task
from cluster.protocol.usage import NodeUsage
from cluster.spec import Mount, PortConfig
from cluster.states import Availability, Role, TaskState
from cluster.values.stack_label import STACK
from manager.dispatcher.queries.usages import Used
from shoal.client.stacks.problems import of_stack
from tests.unit.api.users import ANN
from tests.unit.problems.data_cases import REPLICATED
from tests.unit.problems.scene import Scene, spec_of

FULL = {"disk_full": "images take 9 GiB"}
BLOCKED = {"http_port": 80, "http_blocked": (("ufw drops 80/tcp", "ufw allow 80/tcp"),)}
CLOSED = ClosedPorts(protocol="tcp", ranges=((8080, 8081),), cause="ufw blocks 8080-8081/tcp", remedy="…")
ROUTE = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}


async def shown(scene: Scene, stack: str = "shop") -> list[str]:
    """Return the kind and subject of what a report on the stack shows."""
    rows = (await scene.api.ok("GET", "/shoal/overview"))["ProblemDetails"]
    return [f"{each['Kind']} {each['Subject']}" for each in of_stack(rows, stack) if not each["Stack"]]


async def add_blog(scene: Scene, node_id: str) -> None:
    await scene.add_service(replace(spec_of("blog_web"), labels={STACK: "blog"}), "t2", node_id)


async def test_a_full_disk_affects_only_the_stacks_on_its_node(scene: Scene) -> None:
    await add_blog(scene, "n2")
    for node_id in ("n1", "n3"):
        await scene.describe(node_id, **FULL)
    assert await shown(scene) == ["node-disk-full host1"]
    assert await shown(scene, "blog") == []


async def test_a_firewall_affects_only_stacks_with_routes(scene: Scene) -> None:
    await add_blog(scene, "n2")
    await scene.respecify(ROUTE)
    await scene.describe("n2", **BLOCKED, **FULL)
    assert await shown(scene) == ["node-firewall host2"]
    assert await shown(scene, "blog") == ["node-disk-full host2"]


@pytest.mark.parametrize(
    ("mode", "labels", "hosts"),
    [
        ("ingress", {}, ["host1", "host2"]),
        ("ingress", {"shoal.publish": "0.0.0.0"}, ["host1", "host2"]),
        ("host", {}, ["host1"]),
        ("ingress", {"shoal.publish.policy": "local"}, ["host1"]),
        ("ingress", {"shoal.publish": "127.0.0.1"}, []),
        ("ingress", {"shoal.publish.proxy-protocol": "v2"}, ["host1", "host2"]),
    ],
)
async def test_closed_ports_are_a_problem_only_where_a_stack_publishes_one(
    scene: Scene, mode: str, labels: dict[str, str], hosts: list[str]
) -> None:
    await add_blog(scene, "n2")
    await scene.respecify(labels)
    for node_id in ("n1", "n2"):
        await scene.describe(node_id, ports_blocked=(CLOSED,))
    assert await scene.api.ok("GET", "/shoal/problems") == []
    port = PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode=mode)
    await scene.change(Service, "web", endpoint=Endpoint(ports=(port,)))
    assert await shown(scene) == [f"node-firewall {each}" for each in hosts]
    assert len(await scene.api.ok("GET", "/shoal/problems")) == len(hosts)
    assert await shown(scene, "blog") == []


@pytest.mark.parametrize(
    ("protocol", "number", "closed"),
    [("tcp", 8079, False), ("tcp", 8081, True), ("tcp", 8082, False), ("udp", 8080, False)],
)
async def test_a_closed_port_affects_only_the_stacks_that_publish_it(
    scene: Scene, protocol: str, number: int, closed: bool
) -> None:
    await add_blog(scene, "n2")
    await scene.describe("n1", ports_blocked=(CLOSED,))
    port = PortConfig(protocol="tcp", target_port=80, published_port=8080)
    await scene.change(Service, "web", endpoint=Endpoint(ports=(port,)))
    other = replace(port, protocol=protocol, published_port=number)
    await scene.change(Service, "blog_web", endpoint=Endpoint(ports=(other,)))
    assert await shown(scene) == ["node-firewall host1"]
    assert await shown(scene, "blog") == (["node-firewall host1"] if closed else [])


@pytest.mark.parametrize(("free", "level"), [(0, "critical"), (5 << 20, "warning")])
async def test_a_disk_without_room_is_critical_also_if_the_node_takes_tasks(
    scene: Scene, free: int, level: str
) -> None:
    usage = NodeUsage(at=0, disk=(700 << 20) - free, disk_total=700 << 20)
    scene.observations["used"] = {"n1": Used(usage, 0, {}, 0)}
    (problem,) = await scene.api.ok("GET", "/shoal/problems")
    assert (problem["Kind"], problem["Severity"]) == ("node-disk-full", level)


async def test_a_lost_node_affects_routes_only_if_it_ran_the_ingress(scene: Scene) -> None:
    await scene.respecify(ROUTE)
    for node_id in ("n1", "n2"):
        await scene.describe(node_id, http_port=80)
    await scene.lose("n2")
    await scene.lose("n3")
    assert await shown(scene) == ["node-down host2"]


@pytest.mark.parametrize(("mode", "expected"), [("ingress", ["node-down host2"]), ("host", [])])
async def test_a_lost_node_affects_the_ports_of_the_mesh(
    scene: Scene, mode: str, expected: list[str]
) -> None:
    port = PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode=mode)
    await scene.change(Service, "web", endpoint=Endpoint(ports=(port,)))
    await scene.lose("n2")
    await scene.describe("n3", **FULL)
    assert await shown(scene) == expected


@pytest.mark.parametrize("has_volume", [True, False])
async def test_a_stopped_service_depends_on_the_node_of_its_volume(scene: Scene, has_volume: bool) -> None:
    await scene.respecify(None, *[Mount(type="volume", source="data", target="/data")] * has_volume)
    await scene.status(TaskState.SHUTDOWN)
    await scene.change(Task, "t1", desired_state=TaskState.SHUTDOWN)
    await scene.change(Service, "web", stopped=True)
    await scene.describe("n1", **FULL)
    assert await shown(scene) == ["node-disk-full host1"] * has_volume


@pytest.mark.parametrize("stopped", [False, True])
async def test_a_service_whose_task_a_node_has_rejected_depends_on_the_node(scene: Scene, stopped: bool):
    await scene.status(TaskState.REJECTED)
    await scene.change(Task, "t1", desired_state=TaskState.SHUTDOWN)
    await scene.change(Service, "web", stopped=stopped)
    await scene.describe("n1", **FULL)
    assert await shown(scene) == ([] if stopped else ["node-disk-full host1"])


async def test_claimed_data_needs_its_node_s_disk_and_not_its_memory(scene: Scene) -> None:
    await scene.api.put(DataClaim(id="c", service_name="web", source="data", stack="shop", node_id="n2"))
    usage = NodeUsage(at=0, memory=99, memory_total=100, disk=99, disk_total=100)
    scene.observations["used"] = {"n2": Used(usage, 0, {}, 0)}
    assert await shown(scene) == ["node-disk-full host2"]


async def test_a_volume_s_copy_needs_its_node(scene: Scene) -> None:
    await scene.respecify(None, REPLICATED)
    await scene.api.put(ReplicatedVolume(id="db", node_id="n1", receivers=("n2",)))
    for node_id in ("n2", "n3"):
        await scene.describe(node_id, **FULL)
    assert await shown(scene) == ["node-disk-full host2"]


async def test_planned_work_and_a_promotion_affect_no_stack(scene: Scene) -> None:
    await scene.configure("n1", availability=Availability.PAUSE, role=Role.MANAGER)
    assert len(await scene.api.ok("GET", "/shoal/problems")) == 2
    assert await shown(scene) == []


async def test_managers_affect_every_stack_once_nothing_can_be_changed(scene: Scene) -> None:
    scene.reports["m2"] = {"problem": "its disk is full"}
    assert await shown(scene) == []
    scene.trouble = "the disk is full"
    assert await shown(scene) == ["no-writes managers"]


async def test_a_team_learns_of_no_other_stack(scene: Scene) -> None:
    await add_blog(scene, "n1")
    await scene.describe("n1", **FULL)
    await scene.lose("n1")
    scene.trouble = "the disk is full"
    rows = await scene.api.ok("GET", "/shoal/problems")
    assert {tuple(each["Affects"]) for each in rows if not each["Stack"]} == {("blog", "shop")}
    rows = await scene.api.ok("GET", "/shoal/problems", **ANN)
    assert {tuple(each["Affects"]) for each in rows if not each["Stack"]} == {("shop",)}
    for path in ("/shoal/problems", "/shoal/overview", "/shoal/cluster/health"):
        assert "blog" not in str(await scene.api.ok("GET", path, **ANN))


async def test_a_summary_affects_the_stacks_of_its_parts(scene: Scene) -> None:
    await add_blog(scene, "n3")
    for node_id in ("m2", "m3", "m4", "m5", "n1", "n2", "n3"):
        await scene.lose(node_id)
    assert await shown(scene, "blog") == ["node-down further nodes"]
