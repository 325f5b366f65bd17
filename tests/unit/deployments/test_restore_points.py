"""A release backs its stack up before a service with data gets another image."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import ContainerStatus, DeploymentStep, Node, Task, TaskStatus
from cluster.objects.backup import BackupRun, Backups
from cluster.objects.data_claim import DataMark
from cluster.states import TaskState
from manager.backup.schedule import BROKEN_OFF
from manager.data.upgrades import may_upgrade_while_listening
from manager.deployments.releases import newest
from manager.deployments.restore_points.reporting import restore_advice
from tests.unit.deployments.following import problems
from tests.unit.deployments.live import CI, PATH, Json, Live, migration, remove, service
from tests.unit.deployments.shop import preview

VOLUME = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
DEVICE = {
    "VolumeOptions": {"DriverConfig": {"Name": "local", "Options": {"type": "ext4", "device": "/dev/x"}}}
}
STORED = {"Complete": True, "Volumes": [{"name": "shop_data", "node": "host1"}]}


def db(image: str, mount: Json = VOLUME, **more: Any) -> Json:
    return service("db", image, Container={"Mounts": [mount]}, **more)


def backups(live: Live) -> Backups:
    return live.view.cluster().backups


async def set_backups(live: Live, record: Backups | None) -> None:
    await live.store.update(lambda tx: tx.update(replace(tx.cluster(), backups=record)))


async def begin_run(live: Live) -> BackupRun:
    await live.run(2)
    (run,) = backups(live).asked
    await set_backups(live, replace(backups(live), asked=(), running=run))
    return run


async def end_run(live: Live, result: Json) -> str:
    run = await begin_run(live)
    await live.api.ok("POST", f"/shoal/backup/runs/{run.id}/result", result)
    return run.id


@pytest.fixture
async def shop(live: Live) -> Live:
    await set_backups(live, Backups())
    await live.deploy(db("v1"), migration(Migration=True))
    return live


async def test_the_backup_comes_between_pulls_and_changes_and_outlasts_deadline_and_leader(
    shop: Live,
) -> None:
    starts, shop.pull = shop.starts.copy(), lambda _: TaskStatus(state=TaskState.PREPARING)
    wanted = {"Services": [db("v2"), migration("v2", Migration=True)], "Timeout": 15}
    release = await shop.api.ok("POST", PATH, wanted, **CI)
    await shop.run(2)
    assert not backups(shop).asked
    shop.pull = lambda _: None
    await end_run(shop, {"Error": BROKEN_OFF})
    await shop.elect()
    await shop.run(20)
    step = (await shop.api.ok("GET", f"{PATH}/2"))["Steps"][1]
    assert (step["Kind"], step["Progress"]) == ("backup", "running")
    assert shop.starts == starts
    await end_run(shop, STORED)
    assert (await shop.ended(release))["Status"] == "deployed"
    assert replace(backups(shop), restore_points=()) == Backups()


async def test_a_failed_release_names_its_restore_point(shop: Live) -> None:
    release = await shop.post(db("crash"))
    id = await end_run(shop, STORED)
    assert f"`shoal restore stack shop --backup {id}`" in (await shop.ended(release))["WayOut"][-1]


async def test_a_rollback_names_the_restore_point_and_waits_for_none(shop: Live) -> None:
    release = await shop.post(db("v2"))
    id = await end_run(shop, STORED)
    await shop.ended(release)
    assert (
        f"--backup {id}"
        in (await shop.api.ok("POST", "/shoal/stacks/shop/rollback?dry-run=1", {}))["Lines"][-1]
    )
    assert (await shop.roll_back())["Status"] == "deployed"


@pytest.mark.parametrize(
    ("result", "cause"),
    [
        ({"Error": "s3:bucket is full"}, "s3:bucket"),
        (STORED | {"Warnings": ["a dump failed"]}, "a dump failed"),
        ({"Complete": True}, "does not include volume shop_data"),
    ],
)
async def test_a_failed_backup_changes_nothing(shop: Live, result: Json, cause: str) -> None:
    before, release = shop.service("db"), await shop.post(db("v2"))
    await end_run(shop, result)
    release = await shop.ended(release)
    assert (release["Status"], shop.service("db")) == ("failed", before)
    assert cause in release["Message"]
    assert "--no-backup" in release["Message"]
    for path in (PATH, f"{PATH}/2"):
        assert cause not in str(await shop.api.ok("GET", path, **CI))
    assert (await shop.deploy(db("v2"), NoBackup=True))["Status"] == "deployed"


async def test_cancelling_the_release_ends_only_its_own_backup(shop: Live) -> None:
    release = await shop.post(db("v2"))
    await shop.run(2)
    whole = (await shop.api("POST", "/shoal/backup/runs", {}))[1]["ID"]
    await shop.api.ok("POST", f"{PATH}/2/cancel")
    assert (await shop.ended(release))["Status"] == "cancelled"
    assert [(run.id, run.stack) for run in backups(shop).asked] == [(whole, "")]


@pytest.mark.parametrize(
    ("record", "more", "said"),
    [
        (Backups(), {}, "is taken first"),
        (Backups(), {"mount": VOLUME | DEVICE}, "No backup is taken of volume"),
        (Backups(), {"Spec": {"Labels": {"shoal.data.shared": "/data"}}}, "is taken first"),
        (None, {}, "backups are not set up"),
        (Backups(paused=True), {}, "backups are paused"),
        (
            Backups(),
            {"mount": VOLUME | {"Type": "bind", "Source": "/srv"}},
            "No backup is taken of folder /srv",
        ),
        (Backups(), {"Spec": {"Labels": {"shoal.backup.exclude": "/data"}}}, "No backup is taken of volume"),
    ],
)
async def test_the_plan_says_whether_there_is_one(live: Live, record: Backups, more: Json, said: str) -> None:
    await set_backups(live, record)
    await live.deploy(db("v1", **more), service("web"))
    assert said in (await preview(live, db("v2", **more), service("web")))["Lines"][-1]
    assert "backup" not in str(
        (await preview(live, db("v1", Recreate=True, **more), service("web", "v2")))["Lines"]
    )


async def test_a_guarded_volume_on_its_own_disk_gets_a_restore_point(live: Live) -> None:
    await set_backups(live, Backups())
    await live.deploy(db("v1", VOLUME | DEVICE))
    (task,) = live.view.all(Task)
    node = live.view.get(Node, task.node_id)
    marked = replace(node.description, local_volumes={"shop_data": 1}, data_marks={"shop_data": DataMark()})
    await live.store.update(lambda tx: tx.update(replace(node, description=marked)))
    assert "is taken first" in (await preview(live, db("v2", VOLUME | DEVICE)))["Lines"][-1]


async def test_a_renamed_service_gets_its_restore_point_and_warning(live: Live) -> None:
    await set_backups(live, Backups())
    await live.deploy(db("db:8"))
    plan = await preview(live, service("pg", "db:7", Container={"Mounts": [VOLUME]}), Prune=True)
    assert "is taken first" in plan["Lines"][-1]
    assert "shop_pg is downgraded to an older image" in str(plan["Warnings"])


async def test_a_stopped_service_shows_its_new_image_and_gets_its_restore_point(shop: Live) -> None:
    await shop.api.ok("POST", "/shoal/services/shop_db/stop")
    await shop.run(5)
    lines = (await preview(shop, db("v2")))["Lines"]
    assert "    image: v1 → v2" in lines
    assert "is taken first" in lines[-1]


def refuse_old_version(task: Task, status: TaskStatus) -> TaskStatus:
    starts = task.service_name == "shop_db" and status.state is TaskState.RUNNING and not task.running
    return TaskStatus(state=TaskState.FAILED) if starts and task.spec.image == "v1" else status


@pytest.mark.parametrize("image", ["crash", "v2"])
async def test_a_version_that_refuses_the_data_is_not_advised(shop: Live, image: str) -> None:
    posted, shop.amend = await shop.post(db(image)), refuse_old_version
    id = await end_run(shop, STORED | {"Unsaved": ["some writes"]})
    await shop.ended(posted)
    advice = " ".join((await shop.roll_back())["WayOut"])
    assert "shoal rollback" not in advice
    assert f"--backup {id}`" in advice
    assert advice.endswith("The backup does not include some writes.")
    found = await problems(shop)
    assert found["release/shop"].advice.endswith(advice)
    assert not any("service rollback" in each.advice for each in found.values())


async def test_a_failed_rollback_says_what_it_took_back_and_is_not_advised_later(live: Live) -> None:
    other = {"Mounts": [VOLUME | {"Source": "shop_other"}]}
    await live.deploy(db("v1"), service("pg", "pg1", Container=other), service("web", "w1"))
    upgraded = db("v2"), service("pg", "pg2", Container=other), service("web", "crash", DependsOn="db")
    await live.deploy(*upgraded)
    live.amend = refuse_old_version
    assert "rolled back to release 1 and stay on it: shop_pg" in (await live.roll_back())["Message"]
    assert "shoal rollback" not in str((await live.deploy(*upgraded))["WayOut"])


async def test_the_image_on_the_data_is_remembered_after_the_stacks_removal(shop: Live) -> None:
    node = shop.view.get(Node, shop.view.claims_on("shop_data")[0].node_id)
    holding = replace(
        node,
        description=replace(node.description, local_volumes={"shop_data": 1}, used_volumes={"shop_data": 1}),
    )
    await shop.store.update(lambda tx: tx.update(holding))
    await remove(shop)
    for harmless in (db("v1"), db("v2", VOLUME | {"Source": "shop_other"})):
        assert "No backup is taken" not in str(await preview(shop, harmless))
    release = await shop.post(db("v2"))
    id = await end_run(shop, STORED)
    assert (await shop.ended(release))["Status"] == "deployed"
    assert f"`shoal restore volume shop_data --backup {id}`" in restore_advice(
        shop.view, newest(shop.view, "shop")
    )
    (step,) = (each for each in shop.view.all(DeploymentStep) if each.object_id == shop.service("db").id)
    assert may_upgrade_while_listening(shop.view, step)

    await remove(shop)
    assert "is downgraded to an older image" in str((await preview(shop, db("v1")))["Warnings"])
    shop.amend = refuse_old_version
    assert "since the stack was last removed" in (await shop.deploy(db("v1"), NoBackup=True))["WayOut"][0]


@pytest.mark.parametrize(("image", "warns"), [("db:10.1", False), ("db:9.5-slim", True), ("other:1", False)])
async def test_version_numbers_say_which_image_is_older(live: Live, image: str, warns: bool) -> None:
    await live.deploy(db("db:10.1"))
    await live.deploy(db("db:9.6"))
    assert ("older image" in str(await preview(live, db(image)))) is warns


async def test_an_upgrade_is_no_downgrade_when_only_its_rollback_is_remembered(live: Live) -> None:
    await live.deploy(db("v1"))
    await live.deploy(db("v2"))
    forgotten = list(live.view.all(DeploymentStep))
    await live.roll_back()
    await live.store.update(lambda tx: [tx.delete(DeploymentStep, each.id) for each in forgotten])
    assert "older image" not in str(await preview(live, db("v2")))


async def test_a_rollback_to_a_restore_is_not_called_a_restore(live: Live) -> None:
    await live.deploy(db("v1"), Backup="b1", Subject="restored from backup b1")
    await live.deploy(db("v2"))
    assert not (await live.roll_back()).get("Subject")


async def test_the_volume_of_a_global_services_image_gets_a_restore_point(live: Live) -> None:
    def name_volume(task: Task, status: TaskStatus) -> TaskStatus:
        names = (f"shop_db.data.{task.node_id}",)
        return replace(status, container=replace(status.container or ContainerStatus(), image_volumes=names))

    live.amend, everywhere = name_volume, {"Mode": {"Global": {}}}
    await set_backups(live, Backups())
    await live.deploy(service("db", Spec=everywhere))
    node = live.view.get(Node, "host1")
    holding = replace(node, description=replace(node.description, local_volumes={"shop_db.data.host1": 1}))
    await live.store.update(lambda tx: tx.update(holding))
    assert "is taken first" in str(await preview(live, service("db", "v2", Spec=everywhere)))


async def test_the_result_of_a_failed_rename_names_no_removed_service(live: Live) -> None:
    def fail_under_old_name(task: Task, status: TaskStatus) -> TaskStatus:
        fails = (task.service_name, task.spec.image) == ("shop_db", "v2") and task.running
        return TaskStatus(state=TaskState.FAILED) if fails else status

    live.amend = fail_under_old_name
    await set_backups(live, Backups())
    await live.deploy(db("v1"), service("web"))
    renamed = service("pg", "v2", Container={"Mounts": [VOLUME]})
    posted = await live.post(renamed, service("web", "crash", DependsOn="pg"), Prune=True)
    await end_run(live, STORED)
    release = await live.ended(posted, 200)
    assert (release["Status"], release["Kept"]) == ("failed", ["shop_db"])
    assert "shop_pg" not in str(release["WayOut"])


@pytest.mark.parametrize(("mounts", "volume"), [([], "shop_db.data.host1"), ([VOLUME], "shop_data")])
async def test_a_removed_global_service_gets_a_restore_point(live: Live, mounts, volume) -> None:
    everywhere = {"Spec": {"Mode": {"Global": {}}}, "Container": {"Mounts": mounts}}
    await set_backups(live, Backups())
    await live.deploy(service("db", **everywhere))
    node = live.view.get(Node, "host1")
    description = replace(node.description, local_volumes={volume: 1}, used_volumes={volume: 1})
    await live.store.update(lambda tx: tx.update(replace(node, description=description)))
    await remove(live)
    await live.post(service("db", "v2", **everywhere))
    assert (await begin_run(live)).needs == (volume,)
