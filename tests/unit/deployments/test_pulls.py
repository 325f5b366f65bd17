"""Nothing of a safe stack is changed before the nodes have its new images."""

import base64
import json
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import ClusterImage, Node, NodeStatus, Task, TaskStatus
from cluster.states import Availability, NodeState, TaskState
from cluster.values.logins import registry_of
from manager.images.needs import FRESH, may_have, named, spare, unneeded
from tests.unit.deployments.live import PATH, Json, Live, migration, service
from tests.unit.deployments.shop import built, change_node

PULLING = TaskStatus(state=TaskState.PREPARING)
DENIED = TaskStatus(state=TaskState.REJECTED, error="No such image")


def pulls(live: Live) -> list[Task]:
    return [task for task in live.view.all(Task) if task.pulls_for]


def running(live: Live, name: str) -> list[Task]:
    return [task for task in live.view.tasks_of_service(live.service(name).id) if task.running]


def on(host: str, **more: Any) -> Json:
    return {"Placement": {"Constraints": [f"node.hostname=={host}"]}, **more}


async def step(live: Live, number: int = 2) -> Json:
    return dict((await live.api.ok("GET", f"{PATH}/{number}"))["Steps"][0])


async def test_a_missing_image_changes_nothing(live: Live) -> None:
    await live.deploy(service("web", port=80), service("worker"), migration())
    before, starts = [live.service(name) for name in ("web", "worker", "migrate")], live.starts.copy()
    release = await live.deploy(service("web", "v2", port=80), service("worker", "missing"), migration("v2"))
    node = running(live, "worker")[0].node_id
    assert release["Status"] == "failed"
    assert release["Message"] == f"node {node} cannot pull the image of service shop_worker: no such image"
    assert [live.service(name) for name in ("web", "worker", "migrate")] == before
    assert (live.starts, pulls(live)) == (starts, [])


async def test_only_new_images_of_a_safe_stack_that_runs_are_pulled(live: Live) -> None:
    def images(release: Json) -> list[str]:
        assert release["Status"] == "deployed"
        return [each["Name"] for each in release["Steps"] if each["Kind"] == "image"]

    data = {"Mounts": [{"Type": "image", "Source": "data", "Target": "/data", "ReadOnly": True}]}
    assert images(await live.deploy(service("a"), service("b"))) == []
    assert images(await live.deploy(service("a", Container={"Env": ["A=1"]}), service("b"))) == []
    assert images(await live.deploy(service("a", "v2"), service("b", "v2", Container=data))) == ["v2", "data"]
    assert images(await live.deploy(service("a", "v3"), Defaults="plain")) == []


async def test_a_slow_pull_is_shown_and_outlasts_the_leader(live: Live) -> None:
    await live.deploy(service("worker", replicas=2))
    live.pull = lambda task: PULLING if task.node_id == "host2" else None
    release = await live.post(service("worker", "v2", replicas=2))
    await live.run(5)
    asked = pulls(live)
    for id in ("host1", "host2"):
        await change_node(live, id, status=NodeStatus(state=NodeState.UNKNOWN))
    await live.elect()
    await live.run(5)
    assert (pulls(live), len(asked)) == (asked, 2)
    assert (await step(live))["Message"] == "is being pulled by host2"
    assert live.service("worker").spec.task_template.image == "v1"
    assert spare(live.view, "host1", {"sha256:1": ["v2:latest"], "sha256:2": ["other:1"]}) == ["sha256:2"]
    assert len(await live.api.ok("GET", "/tasks")) == 2
    for id in ("host1", "host2"):
        await change_node(live, id, status=NodeStatus(state=NodeState.READY))
    live.pull = lambda _: None
    assert (await live.ended(release))["Status"] == "deployed"
    assert (live.images(), pulls(live)) == ({"worker": {"v2"}}, [])


@pytest.mark.parametrize("status", ["cancelled", "failed"])
async def test_a_pull_that_never_ends_leaves_nothing(live: Live, status: str) -> None:
    await live.deploy(service("worker"))
    before, live.pull = live.service("worker"), lambda _: PULLING
    release = await live.post(service("worker", "v2"), Timeout=20)
    await live.run(2)
    assert pulls(live)
    if status == "cancelled":
        await live.api.ok("POST", f"{PATH}/2/cancel")
    assert (await live.ended(release))["Status"] == status
    assert (live.service("worker"), pulls(live)) == (before, [])


async def test_a_node_that_is_down_is_not_waited_for(live: Live) -> None:
    await live.deploy(service("worker", replicas=2))
    live.pull = lambda task: PULLING if task.node_id == "host2" else None
    await live.post(service("worker", "v2", replicas=2))
    await live.run(2)
    await change_node(live, "host2", status=NodeStatus(state=NodeState.DOWN))
    await live.run(2)
    assert (await step(live))["Progress"] == "done"
    assert live.service("worker").spec.task_template.image == "v2"


@pytest.mark.parametrize("host", ["host1", "host2"])
async def test_a_migration_runs_on_the_one_node_that_has_its_image(live: Live, host: str) -> None:
    await live.deploy(service("worker", Template=on(host)))
    live.pull = lambda task: None if task.node_id == host else DENIED
    release = await live.deploy(service("worker", Template=on(host)), migration("loaded"))
    assert release["Status"] == "deployed"
    assert [task.node_id for task in live.view.tasks_of_service(live.service("migrate").id)] == [host]


@pytest.mark.parametrize("port", [None, "ingress", "host"])
async def test_a_successor_goes_where_the_image_is(live: Live, port: str | None) -> None:
    ports = [{"TargetPort": 80, "PublishedPort": 80, "PublishMode": port}] if port else []
    spec = {"EndpointSpec": {"Ports": ports}}
    await live.deploy(service("app", Spec=spec))
    node = running(live, "app")[0].node_id
    busy = service("busy", replicas=3, Template=on(node))
    await live.deploy(service("app", Spec=spec), busy)
    assert (await live.deploy(service("app", "v2", Spec=spec), busy))["Status"] == "deployed"
    assert [task.node_id for task in running(live, "app")] == [node]


async def test_a_service_that_moves_has_its_image_pulled_where_it_goes(live: Live) -> None:
    await live.deploy(service("app", Template=on("host1")))
    live.pull = lambda _: PULLING
    await live.post(service("app", "v2", Template=on("host2")))
    await live.run(2)
    assert [task.node_id for task in pulls(live)] == ["host2"]


async def test_further_replicas_are_spread_as_ever(live: Live) -> None:
    await live.deploy(service("web", port=80, replicas=1))
    await live.deploy(service("web", "v2", port=80, replicas=4))
    assert sorted(task.node_id for task in running(live, "web")) == ["host1", "host1", "host2", "host2"]


async def test_a_login_goes_only_with_the_images_of_its_registry(live: Live) -> None:
    login = base64.urlsafe_b64encode(json.dumps({"username": "u", "password": "p"}).encode()).decode()
    await live.deploy(*(service(name, "a.example/app:1", RegistryAuth=login) for name in ("same", "other")))
    live.pull = lambda _: PULLING
    await live.post(
        service("same", "a.example/app:2"),
        service("other", "b.example/app:2"),
        service("new", "c.example/app:2", RegistryAuth=login),
    )
    await live.run(2)
    logins = {
        task.service_name: task.registry_auth and registry_of(task.registry_auth) for task in pulls(live)
    }
    assert logins == {"shop_same": "a.example", "shop_other": "", "shop_new": "c.example"}


async def test_cluster_images_are_kept_for_the_way_back(live: Live) -> None:
    images = [await built(live, number) for number in range(4)]
    for image in images[:3]:
        assert (await live.deploy(service("web", image)))["Status"] == "deployed"
    live.pull = lambda _: PULLING
    await live.post(service("web", images[3]))
    assert images[3] in named(live.view)
    await live.run(2)
    assert may_have(live.view, pulls(live)[0].node_id, live.view.get(ClusterImage, images[3]))
    assert [live.view.is_held(image) for image in images] == [False, True, True, True]
    await live.api.ok("POST", f"{PATH}/4/cancel")
    await live.run(2)
    assert [each.id for each in unneeded(live.view, live.clock.now() + 2 * FRESH)] == [images[3]]


async def test_a_rollback_to_a_cluster_image_that_was_deleted_is_refused(live: Live) -> None:
    images = [await built(live, number) for number in range(2)]
    for image in images:
        await live.deploy(service("web", image))
    await live.store.update(lambda tx: tx.delete(ClusterImage, images[0]))
    with pytest.raises(AssertionError, match=f"{images[0]} is not in the cluster"):
        await live.roll_back()
    assert live.images() == {"web": {images[1]}}


@pytest.mark.parametrize("defaults", ["safe", "plain"])
async def test_a_rollback_to_an_image_that_is_gone_changes_nothing(live: Live, defaults: str) -> None:
    for image in ("v1", "v2"):
        await live.deploy(service("worker", image), Defaults=defaults)
    before, live.pull = live.service("worker"), lambda _: DENIED
    release = await live.roll_back()
    assert release["Status"] == "failed"
    assert release["Message"].endswith("cannot pull the image of service shop_worker: No such image")
    assert (live.service("worker"), live.images()) == (before, {"worker": {"v2"}})


async def during_a_registry_outage(live: Live, *services: Json) -> Json:
    """Deploy on host1, and let the emptier host2 get no image. Return the service that keeps host1 busy."""
    spec = live.view.get(Node, "host2").spec
    await change_node(live, "host2", spec=replace(spec, availability=Availability.PAUSE))
    busy = service("busy", replicas=3, Template=on("host1"))
    await live.deploy(*services, busy)
    await change_node(live, "host2", spec=spec)
    live.amend = lambda task, status: DENIED if task.node_id == "host2" else status
    return busy


@pytest.mark.parametrize("change", [{"Container": {"Env": ["A=1"]}}, {"Recreate": True}], ids=str)
async def test_a_release_with_the_same_images_needs_no_registry(live: Live, change: Json) -> None:
    def stack(**more: Any) -> list[Json]:
        return [service("worker", **more), service("web", port=80, replicas=2, **more), migration(**more)]

    busy = await during_a_registry_outage(live, *stack())
    assert (await live.deploy(*stack(**change), busy))["Status"] == "deployed"
    assert (await live.roll_back(Release=1))["Status"] == "deployed"
    assert {task.node_id for task in live.view.all(Task)} == {"host1"}


async def test_the_way_back_and_a_restart_need_no_registry(live: Live) -> None:
    busy = await during_a_registry_outage(live, service("worker"))
    assert (await live.deploy(service("worker", "crash"), busy))["Status"] == "rolled-back"
    await live.api.ok("POST", "/shoal/services/shop_worker/restart", {})
    await live.run(10)
    assert live.starts["worker", "v1"] == 3
    assert {task.node_id for task in live.view.all(Task)} == {"host1"}


async def test_no_task_stops_to_move_to_a_node_that_cannot_get_its_image(live: Live) -> None:
    busy = await during_a_registry_outage(live, service("worker"))
    before = running(live, "worker")
    assert (await live.deploy(service("worker", Template=on("host2")), busy))["Status"] == "failed"
    assert running(live, "worker") == before
