"""The managers place, move and replace a sidecar with the task whose network it uses."""

import pytest
from msgspec.structs import replace

from cluster.extensions.sidecar import LABEL
from cluster.objects import DataClaim, Service, Task, TaskStatus
from cluster.states import Availability, NodeState, TaskReason, TaskState
from manager.data.hold import HoldKind
from manager.sidecars.groups import has_owner_beside, owner_tasks
from tests.support.holds import held_by
from tests.unit.data_moves.cluster import make, mark, on_host1, running, stateful
from tests.unit.deployments.live import PATH, Json, Live, remove, service

NEVER = {"RestartPolicy": {"Condition": "none"}}


def follower(name="app", image="v1", *sources, owner="vpn", labels=None, **more) -> Json:
    labels = {LABEL: owner, **(labels or {})}
    return stateful(name, *sources, image=image, labels=labels, DependsOn=owner, **more)


def as_nodes_do(live: Live) -> None:
    """A node starts a follower after its owner, and stops it with its owner."""
    joined: dict[str, str] = {}

    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        if LABEL not in task.service_labels or status.state not in (TaskState.STARTING, TaskState.RUNNING):
            return status
        beside = [each for each in owner_tasks(live.view, task) if each.node_id == task.node_id]
        up = [each.id for each in beside if each.status.state >= TaskState.STARTING]
        if task.id not in joined and not up:
            return TaskStatus(state=TaskState.READY)
        if joined.setdefault(task.id, up[0] if up else "") in up:
            return status
        return replace(status, state=TaskState.SHUTDOWN, reason=TaskReason.OWNER_ENDED)

    live.amend = amend


def places(live: Live, name: str) -> set[tuple[int, str]]:
    return {(task.slot, task.node_id) for task in running(live, name)}


def ids(live: Live, *names: str) -> set[str]:
    return {task.id for name in names for task in running(live, name)}


async def crash(live: Live, name: str) -> None:
    (task,) = running(live, name)
    failed = replace(task, status=replace(task.status, state=TaskState.FAILED))
    await live.store.update_retrying(lambda tx: tx.update(failed))
    await live.run(15)


@pytest.fixture
def live(live: Live) -> Live:
    as_nodes_do(live)
    return live


async def test_each_replica_has_its_own_sidecars_also_after_scaling(live: Live) -> None:
    for count in (4, 1, 3, 2):
        wanted = service("vpn", port=8080, replicas=count), follower(replicas=count)
        assert (await live.deploy(*wanted))["Status"] == "deployed"
        assert places(live, "app") == places(live, "vpn")
        assert len(places(live, "app")) == count
    assert {node for _, node in places(live, "app")} == {"host1", "host2"}


async def test_a_sidecar_takes_the_slots_that_its_owner_has_kept(live: Live) -> None:
    await live.deploy(service("vpn", replicas=2))
    before = ids(live, "vpn")
    await live.store.update_retrying(
        lambda tx: [tx.update(replace(task, slot=task.slot + 4)) for task in running(live, "vpn")]
    )
    await live.deploy(service("vpn", replicas=2), follower(replicas=2))
    assert not ids(live, "vpn") & before, "their networks were not set up for sidecars"
    assert {slot for slot, _ in places(live, "app")} == {5, 6}
    assert places(live, "app") == places(live, "vpn")


@pytest.mark.parametrize("event", ["crash", "release", "restart", "stop"])
async def test_a_sidecar_comes_back_with_its_owner_whatever_its_policy(live: Live, event: str) -> None:
    app = follower(Template=NEVER)
    await live.deploy(service("vpn", port=8080), app)
    before = ids(live, "vpn", "app")
    if event == "crash":
        await crash(live, "vpn")
    elif event == "release":
        assert (await live.deploy(service("vpn", "v2", port=8080), app))["Status"] == "deployed"
    for verb in {"restart": ["restart"], "stop": ["stop", "start"]}.get(event, ()):
        await live.api.ok("POST", f"/shoal/services/shop_vpn/{verb}")
        await live.run(20)
        assert bool(running(live, "app")) == (verb != "stop")
    assert places(live, "app") == places(live, "vpn") != set()
    assert not ids(live, "vpn", "app") & before
    assert running(live, "app")[0].restarts.count == 0


async def test_a_sidecar_crashes_and_is_released_alone(live: Live) -> None:
    await live.deploy(service("vpn", port=8080), follower(), follower("other"))
    untouched = ids(live, "vpn", "other")
    await crash(live, "app")
    await live.deploy(service("vpn", port=8080), follower(image="v2"), follower("other"))
    assert live.images()["app"] == {"v2"}
    assert ids(live, "vpn", "other") == untouched


async def test_a_slot_never_has_two_groups_and_the_groups_are_replaced_in_turn(live: Live) -> None:
    await live.deploy(service("vpn", port=8080, replicas=3), follower(replicas=3))
    seen = []
    live.each_tick = lambda: seen.append([task.slot for task in running(live, "vpn")])
    release = await live.deploy(service("vpn", "v2", port=8080, replicas=3), follower(image="v2", replicas=3))
    assert release["Status"] == "deployed"
    assert all(len(set(slots)) == len(slots) >= 2 for slots in seen)
    assert places(live, "app") == places(live, "vpn")


async def test_with_several_replicas_no_owner_takes_traffic_without_its_sidecar(live: Live) -> None:
    await live.deploy(service("vpn", port=8080, replicas=3), follower(replicas=3))
    old, serving = ids(live, "vpn"), []

    def look() -> None:
        with_sidecar = {task.slot for task in running(live, "app")}
        assert {task.slot for task in running(live, "vpn") if task.id in old} <= with_sidecar
        serving.append(len(running(live, "vpn")))

    live.each_tick = look
    release = await live.deploy(service("vpn", port=8080, replicas=3), follower(image="v2", replicas=3))
    assert (release["Status"], live.images()["app"]) == ("deployed", {"v2"})
    assert min(serving) == 2
    assert places(live, "app") == places(live, "vpn")


@pytest.mark.parametrize(("vpn", "app"), [("crash", "v2"), ("v2", "crash"), ("crash", "v1")])
async def test_a_failed_release_brings_the_whole_group_back(live: Live, vpn: str, app: str) -> None:
    await live.deploy(service("vpn", port=8080), follower())
    release = await live.deploy(service("vpn", vpn, port=8080), follower(image=app))
    assert (release["Status"], release["Failing"]) == ("rolled-back", [])
    assert live.images() == {"vpn": {"v1"}, "app": {"v1"}}
    assert places(live, "app") == places(live, "vpn")


@pytest.mark.parametrize("of_vpn", [(), ("shop_keys",)])
@pytest.mark.parametrize("of_app", [(), ("shop_data",)])
async def test_a_drain_moves_the_group_with_all_its_data(of_vpn, of_app) -> None:
    async with on_host1(stateful("vpn", *of_vpn, port=8080), follower("app", "v1", *of_app)) as live:
        as_nodes_do(live)
        stopped_early = []
        live.each_tick = lambda: stopped_early.extend(
            task
            for task in live.view.tasks_of_service(live.service("app").id)
            if task.desired_state.stops and task.status.state is TaskState.RUNNING
            if any(each.running for each in owner_tasks(live.view, task) if has_owner_beside(live.view, task))
        )
        await make(live, "host1", Availability.DRAIN)
        await live.run(40)
        ((_, node),) = places(live, "app")
        assert places(live, "vpn") == {(1, node)} != {(1, "host1")}
        assert {claim.node_id for claim in live.view.all(DataClaim)} <= {node}
        assert not stopped_early


async def test_the_owner_waits_for_the_lost_node_that_has_its_sidecars_data() -> None:
    async with on_host1(stateful("vpn"), follower("app", "v1", "shop_data")) as live:
        as_nodes_do(live)
        live.silent.add("host1")
        await mark(live, "host1", NodeState.DOWN)
        await live.run(400)
        assert {node for _, node in places(live, "vpn")} <= {"host1"}
        assert held_by(live.view, "shop_vpn") == {HoldKind.TIED}
        assert "volume abandon --node host1 shop_data" in str(
            await live.api.ok("GET", "/shoal/services/shop_vpn/explain")
        )
        live.silent.clear()
        await mark(live, "host1", NodeState.READY)
        await live.run(30)
        assert places(live, "app") == places(live, "vpn") == {(1, "host1")}


async def test_a_sidecar_points_to_its_owner_while_that_waits_for_a_lost_node() -> None:
    async with on_host1(stateful("vpn", "shop_keys"), follower()) as live:
        as_nodes_do(live)
        live.silent.add("host1")
        await mark(live, "host1", NodeState.DOWN)
        await live.run(30)
        assert "shoal service explain shop_vpn" in str(
            await live.api.ok("GET", "/shoal/services/shop_app/explain")
        )


async def test_a_group_without_data_leaves_a_lost_node() -> None:
    async with on_host1(stateful("vpn"), follower(Template=NEVER)) as live:
        as_nodes_do(live)
        live.silent.add("host1")
        await mark(live, "host1", NodeState.DOWN)
        await live.run(30)
        assert places(live, "app") == places(live, "vpn") not in (set(), {(1, "host1")})


@pytest.mark.parametrize("node", ["host1", "host2"])
@pytest.mark.parametrize("need", ["constraint", "data", "path"])
async def test_the_owner_goes_where_its_sidecar_can_run(live: Live, need: str, node: str) -> None:
    there = {"Placement": {"Constraints": [f"node.hostname=={node}"]}}
    app = follower(Template=there) if need == "constraint" else follower("app", "v1", "shop_data")
    if need == "data":
        await live.deploy(stateful("app", "shop_data", Template=there))
        await remove(live)
    if need == "path":
        app, usual = follower("app", "v1", "/mnt/media", read_only=True), live.amend
        lacking = TaskStatus(state=TaskState.REJECTED, missing_path="/mnt/media", error="no such path")
        live.amend = lambda task, status: (
            lacking if task.spec.mounts and task.node_id != node else usual(task, status)
        )
    assert (await live.deploy(service("vpn"), app))["Status"] == "deployed"
    assert places(live, "app") == places(live, "vpn") == {(1, node)}


async def test_a_migration_runs_in_the_network_of_any_replica(live: Live) -> None:
    job = follower("migrate", Template=NEVER)
    job["Spec"]["Mode"] = {"ReplicatedJob": {}}
    web = service("web", DependsOn="migrate:service_completed_successfully")
    assert (await live.deploy(service("vpn", replicas=2), job, web))["Status"] == "deployed"
    assert live.starts["migrate", "v1"] == 1


async def test_an_owner_whose_routed_port_is_closed_does_not_wait_for_ever(live: Live) -> None:
    """Its sidecar opens the port, and may itself be waiting for something that needs the owner."""
    route = {"Labels": {"shoal.http.host": "app.test", "shoal.http.port": "81"}}
    await live.post(service("vpn", Spec=route), follower())
    await live.run(30)
    assert not running(live, "vpn")
    assert running(live, "app")
    await live.run(40)
    assert running(live, "vpn")


@pytest.mark.parametrize(
    "wanted",
    [
        [service("vpn", replicas=2), follower(replicas=1)],
        [service("vpn", Spec={"Mode": {"Global": {}}}), follower()],
        [service("vpn", Spec={"Labels": {"shoal.scale.max": "3", "shoal.scale.cpu": "70%"}}), follower()],
        [service("vpn"), follower(labels={"shoal.rebalance": "true"})],
        [service("vpn"), follower(port=8080)],
        [service("vpn"), follower(labels={"shoal.depends-on": "vpn:service_healthy"})],
        [service("vpn", Template={"Networks": [{"Target": "host"}]}), follower()],
        [service("vpn"), follower(Template={"Networks": [{"Target": "bridge"}]})],
        [service("vpn"), follower(), follower("third", owner="app")],
        [service("vpn"), follower(owner="nobody")],
    ],
)
async def test_a_group_that_cannot_work_is_refused_before_anything_changes(live: Live, wanted) -> None:
    status, answer = await live.api("POST", PATH, {"Services": wanted})
    assert status == 400
    assert "network" in answer["message"]
    assert not live.view.count(Service)


async def test_single_writes_cannot_break_a_group(live: Live) -> None:
    await live.deploy(service("vpn"), follower())
    for name in ("vpn", "app"):
        stored = await live.api.ok("GET", f"/services/shop_{name}")
        spec = {**stored["Spec"], "Mode": {"Replicated": {"Replicas": 2}}}
        path = f"/services/shop_{name}/update?version={stored['Version']['Index']}"
        assert (await live.api("POST", path, spec))[0] == 400
        (task,) = running(live, name)
        other = "host1" if task.node_id == "host2" else "host2"
        assert (await live.api("POST", f"/shoal/tasks/{task.id}/move", {"Node": other}))[0] == 400


@pytest.mark.parametrize("owner", ["there", "removed"])
@pytest.mark.parametrize(("dns", "status"), [({}, 200), ({"Nameservers": ["10.0.0.1"]}, 400)])
async def test_an_update_of_a_sidecar_is_refused_only_for_what_it_adds(
    live: Live, owner, dns, status
) -> None:
    await live.deploy(service("vpn"), follower())
    if owner == "removed":
        await live.store.update_retrying(lambda tx: tx.delete(Service, live.service("vpn").id))
    stored = await live.api.ok("GET", "/services/shop_app")
    # Docker's client adds an empty DNSConfig to every update.
    stored["Spec"]["TaskTemplate"]["ContainerSpec"] |= {"DNSConfig": dns, "Env": ["NEW=1"]}
    path = f"/services/shop_app/update?version={stored['Version']['Index']}"
    assert (await live.api("POST", path, stored["Spec"]))[0] == status


async def test_a_service_outside_the_stack_cannot_use_its_network(live: Live) -> None:
    await live.deploy(service("vpn"))
    spec = {**service("spy")["Spec"], "Name": "spy", "Labels": {LABEL: "shop_vpn"}}
    assert (await live.api("POST", "/services/create", spec))[0] == 400


async def test_a_sidecar_that_waits_for_its_owner_is_not_advised_to_give_up_its_data(live: Live) -> None:
    await live.deploy(service("vpn"), follower("app", "v1", "shop_data"))
    await live.api.ok("POST", "/shoal/services/shop_vpn/stop")
    await live.run(20)
    explained = str(await live.api.ok("GET", "/shoal/services/shop_app/explain"))
    assert "start shop_vpn" in explained.lower()
    assert "abandon" not in explained
