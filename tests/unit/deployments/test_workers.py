"""A worker's successor starts while the old task finishes its last job, unless data or the file forbid it."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import ContainerStatus, Node, Task, TaskStatus
from cluster.objects.task import Served
from cluster.seams import SECOND
from cluster.states import Availability, TaskState
from tests.unit.deployments.live import Json, Live, service
from tests.unit.deployments.shop import preview, running

UPLOADS = {"Mounts": [{"Type": "volume", "Source": "shop_uploads", "Target": "/media"}]}
WEB = service("web", "web", port=8080, Container=UPLOADS)


def worker(image: str, mounts: Json | None = None, **more: Any) -> Json:
    return service("worker", image, Container={"StopGracePeriod": 1800 * SECOND, **(mounts or {})}, **more)


def have_endless_jobs(live: Live, **found: Any) -> None:
    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        if task.service_name != "shop_worker":
            return status
        if task.desired_state.stops and task.status.state is TaskState.RUNNING:
            return replace(task.status, finishing=True)
        return replace(status, **{"listening": (), "served": None, **found}) if status.container else status

    live.amend = amend


@pytest.mark.parametrize("mounts", [None, UPLOADS])
async def test_neither_a_release_nor_a_rollback_waits_for_the_last_job(
    live: Live, mounts: Json | None
) -> None:
    have_endless_jobs(live)
    await live.deploy(WEB, worker("v1", mounts))
    assert (await preview(live, WEB, worker("v1", mounts)))["Lines"] == []
    assert (await preview(live, WEB, worker("v2", mounts)))["Lines"][:3] == [
        "~ service shop_worker (the new task starts while the old one finishes)",
        "    image: v1 → v2",
        "Unchanged: 1 service",
    ]
    release = await live.ended(await live.post(WEB, worker("v2", mounts)), 60)
    assert release["Status"] == "deployed"
    assert "an old task is still finishing" in release["Finishing"][0]
    await live.roll_back()
    assert live.images()["worker"] == {"v1"}


async def test_a_drain_does_not_wait_for_the_last_job(live: Live) -> None:
    have_endless_jobs(live)
    await live.deploy(worker("v1"))
    node = live.view.get(Node, running(live, "v1")[0].node_id)
    assert node is not None
    drained = replace(node, spec=replace(node.spec, availability=Availability.DRAIN))
    await live.store.batch([lambda tx: tx.update(drained)])
    await live.run(5)
    (successor,) = running(live, "v1")
    assert successor.node_id != node.id


@pytest.mark.parametrize(
    ("written", "found"),
    [
        ({"Spec": {"UpdateConfig": {"Order": "stop-first"}}}, {}),
        ({"mounts": {"Mounts": [{"Type": "volume", "Source": "shop_own", "Target": "/own"}]}}, {}),
        ({"mounts": UPLOADS}, {"databases": {"shop_uploads": "PostgreSQL"}}),
        ({"mounts": UPLOADS}, {"served": Served(ports=(80,))}),
        ({}, {"container": ContainerStatus(container_id="c", image_volumes=("shop_worker.data.1",))}),
    ],
)
async def test_the_successor_waits_and_the_plan_says_so(live: Live, written: Json, found: Json) -> None:
    have_endless_jobs(live, **found)
    await live.deploy(WEB, worker("v1", **written))
    assert "up to its stop_grace_period" in (await preview(live, WEB, worker("v2", **written)))["Lines"][0]
    await live.post(WEB, worker("v2", **written))
    await live.run(10)
    assert "worker" not in live.images()
