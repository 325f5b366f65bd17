"""A plan says what will happen, and a result says what the cluster has."""

from typing import Any

import pytest

from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.objects import Task, TaskStatus
from cluster.states import TaskState
from manager.deployments.releases import RESTORABLE
from tests.unit.deployments.live import PATH, Json, Live, service
from tests.unit.deployments.shop import AFTER, ONCE, preview, secret, shop, with_secret

DATA = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}


async def test_a_service_that_is_not_taken_back_fails_the_release(live: Live) -> None:
    await live.deploy(service("web", port=80), service("worker"))
    release = await live.post(service("web", "slow", port=80), service("worker", "v2"))
    await live.run(5)
    worker = await live.api.ok("GET", "/services/shop_worker")
    worker["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["HAND=1"]
    path = f"/services/shop_worker/update?version={worker['Version']['Index']}"
    await live.api.ok("POST", path, worker["Spec"])
    release = await live.ended(release)
    assert release["Status"] == "failed"
    assert "service shop_worker stays on the new version" in release["Message"]
    assert (await preview(live, service("worker")))["Warnings"] == [
        "service shop_worker was changed manually, and this deployment reverts the changes to: environment "
        "HAND"
    ]
    await live.roll_back()
    assert live.images() == {"web": {"v1"}, "worker": {"v1"}}


@pytest.mark.parametrize("defaults", ["safe", "plain"])
async def test_a_migration_that_still_runs_is_named(live: Live, defaults: str) -> None:
    await live.deploy(*shop(), Defaults=defaults)
    release = await live.post(*shop("v2", migrate="long"))
    await live.run(5)
    await live.api.ok("POST", f"{PATH}/2/cancel")
    assert "Still running when the deployment ended: shop_migrate" in (await live.ended(release))["Message"]


@pytest.mark.parametrize(("image", "kept"), [("pg", []), ("pg2", ["shop_db"])])
async def test_a_failed_migration_is_a_failure_whether_its_database_goes_back_or_not(
    live: Live, image: str, kept: list[str]
) -> None:
    await live.deploy(*shop())
    db = service("db", image, Container={**DATA, "Env": ["NEW=1"]})
    release = await live.deploy(*shop("v2", migrate="crash")[:3], db)
    assert (release["Status"], release["Kept"], live.images()["db"]) == ("failed", kept, {image})
    assert bool(live.service("db").spec.task_template.container_spec.env) == bool(kept)
    assert "Still running" not in release["Message"]


async def test_a_crashed_release_must_outlive_itself(live: Live) -> None:
    web = service("web", "late", Template=ONCE, StartsAgain=True)
    await live.deploy(service("web", Template=ONCE))
    assert (await live.deploy(web))["Status"] == "deployed"
    await live.run(90)
    [warning] = (await preview(live, web))["Warnings"]
    assert warning.startswith("release 2 was crashing: service shop_web has crashed")
    assert "`restart: unless-stopped`" in warning
    assert warning.endswith("returns to release 1")
    for _ in range(2):
        assert (await live.deploy(web))["Status"] == "rolled-back"
        await live.run(30)


@pytest.mark.parametrize(("recovers", "status"), [(True, "deployed"), (False, "failed")])
async def test_an_unchanged_service_is_judged_only_by_its_crashes_during_the_deployment(
    live: Live, recovers: bool, status: str
) -> None:
    def crash(_: Task, reported: TaskStatus) -> TaskStatus:
        runs = reported.state is TaskState.RUNNING
        return TaskStatus(state=TaskState.FAILED, error="exit 1") if runs else reported

    live.amend = crash
    assert (await live.deploy(service("web")))["Status"] == "failed"
    live.amend = lambda _, reported: reported
    while not live.images():
        await live.run(0)
    release = await live.post(service("web"))
    if not recovers:
        live.amend = crash
    assert (await live.ended(release))["Status"] == status


async def test_releases_that_only_run_a_service_again_take_no_place(live: Live) -> None:
    status = live._status

    def completing(task: Task) -> TaskStatus:
        ends = task.spec.image == "seed" and task.running
        return TaskStatus(state=TaskState.COMPLETE) if ends else status(task)

    live._status = completing
    once = service("once", "seed", Template=ONCE, StartsAgain=True)
    for image in ("v1", "v2", "v3"):
        await live.deploy(service("web", image), once)
    assert (await preview(live, service("web", "v3"), once))["Lines"] == [
        "~ service shop_once (has ended, and runs again)",
        "Unchanged: 1 service",
    ]
    for _ in range(RESTORABLE):
        assert (await live.deploy(service("web", "v3"), once))["Status"] == "deployed"
    assert live.starts["once", "seed"] == 3 + RESTORABLE
    for image in ("v2", "v1"):
        await live.roll_back()
        assert live.images() == {"web": {image}}


async def test_a_service_stops_with_its_network(live: Live) -> None:
    def stack(image: str, **network: Any) -> tuple[Json, Json]:
        web = service("web", image, port=80, Template={"Networks": [{"Target": "shop_net"}]})
        return web, {"Name": "shop_net", "Driver": "overlay", **network}

    web, network = stack("v1")
    await live.deploy(web, Networks=[network])
    web, network = stack("v2", Internal=True)
    lines = (await preview(live, web, Networks=[network]))["Lines"]
    assert "~ service shop_web (unavailable while its network is recreated)" in lines


async def test_the_database_of_a_partial_deployment_gets_a_secret_before_the_migration(live: Live) -> None:
    job = {"Spec": {"Mode": {"ReplicatedJob": {}}}, "Template": ONCE}
    part = with_secret("web", DependsOn=AFTER), with_secret("migrate", DependsOn="db", **job)
    await live.deploy(*part, with_secret("db"), **secret("one"))
    lines = (await preview(live, *part, Partial=True, **secret("two")))["Lines"]
    headings = [line.split()[2] for line in lines if not line.startswith(" ")]
    assert headings == ["shop_key", "shop_db", "shop_migrate", "shop_web"]

    def in_order() -> None:
        assert live.starts["migrate", "v1"] <= live.starts["db", "v1"]

    live.each_tick = in_order
    assert (await live.deploy(*part, Partial=True, **secret("two")))["Status"] == "deployed"
    assert live.starts["migrate", "v1"] == 2
    lines = (await live.api.ok("POST", "/shoal/stacks/shop/rollback?dry-run=1", {}))["Lines"]
    assert lines[0] == "~ secret shop_key (reverts to its earlier content)"


async def test_a_plan_has_no_line_that_the_user_has_not_caused(live: Live) -> None:
    await live.deploy(service("web", port=80), service("worker"))
    await live.deploy(service("web", "crash", port=80), service("worker", "v2"))
    web = service("web", port=80, Container={**DATA, "Hosts": ["10.0.0.1 hunter2"]})
    assert (await preview(live, web, service("worker")))["Lines"] == [
        "~ service shop_web (has a volume, so the old task stops first: new connections wait up to 60 s)",
        "    volumes: added /data (shop_data)",
        "    extra_hosts: added",
        "Unchanged: 1 service",
    ]


@pytest.mark.parametrize(("defaults", "told"), [("safe", "Refusals"), ("plain", "Warnings")])
async def test_a_renamed_database_needs_prune(live: Live, defaults: str, told: str) -> None:
    db, pg = service("db", Container=DATA), service("pg", Container=DATA)
    await live.deploy(db, Defaults=defaults)
    assert "at the same time as service shop_db" in str((await preview(live, pg))[told])
    for plan in (
        await preview(live, pg, Prune=True),
        await preview(live, pg, db),
        await preview(live, pg, Spare=["shop_db"], Partial=True),
    ):
        assert "--prune" not in str(plan)


async def test_a_changed_cron_job_is_not_said_to_run(live: Live) -> None:
    cron = {"Mode": {"ReplicatedJob": {}}, "Labels": {SCHEDULE: "0 3 1 1 *"}}
    await live.deploy(service("cron", Spec=cron))
    plan = await preview(live, service("cron", "v2", Spec=cron))
    assert plan["Lines"][0] == "~ service shop_cron (applies from its next run)"
