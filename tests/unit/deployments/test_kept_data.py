"""After a failure, no old image gets upgraded data, and the advice is safe to follow."""

from msgspec.structs import replace

from cluster.objects import Task, TaskStatus
from cluster.seams import SECOND
from cluster.states import TaskReason, TaskState
from tests.unit.deployments.following import deploy, problems
from tests.unit.deployments.live import PATH, Json, Live, service
from tests.unit.deployments.shop import built, preview

VOLUME = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
NFS = {"VolumeOptions": {"DriverConfig": {"Name": "local", "Options": {"type": "nfs", "device": ":/db"}}}}


def db(image: str, mount: Json = VOLUME, **container: Json) -> Json:
    return service("db", image, port=5432, Container={"Mounts": [mount], **container})


async def test_a_database_on_a_file_server_is_neither_downgraded_nor_stopped(live: Live) -> None:
    await live.deploy(db("db7", VOLUME | NFS), service("web"))
    release = await live.deploy(db("db8", VOLUME | NFS), service("web", "crash", DependsOn="db"))
    assert release["Kept"] == ["shop_db"]
    await live.post(db("deaf9", VOLUME | NFS), service("web"))
    await live.run(75)
    assert live.starts["db", "db8"] == 1


async def test_a_failed_worker_gets_no_old_image_on_the_database_of_a_kept_server(live: Live) -> None:
    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        if (task.service_name, task.spec.image) == ("shop_worker", "v2") and task.running:
            return TaskStatus(state=TaskState.FAILED)
        return replace(status, embedded_database=True)

    def both(image: str) -> list[Json]:
        return [db(image), service("worker", image, Container={"Mounts": [VOLUME]})]

    live.amend = amend
    await live.deploy(*both("v1"))
    result, _ = await deploy(live, *both("v2"))
    assert (result.status.exit_code, live.starts["worker", "v1"]) == (1, 1)
    assert "Not working: shop_worker" in result.error
    assert "shoal service rollback" not in str([each.advice for each in (await problems(live)).values()])
    assert (await live.deploy(*both("v3")))["Status"] == "deployed"


async def test_only_a_corrected_check_takes_the_place_of_an_awaited_upgrade(live: Live) -> None:
    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        fails = task.spec.container_spec.healthcheck and status.state is TaskState.RUNNING
        return replace(status, state=TaskState.STARTING, reason=TaskReason.UNHEALTHY) if fails else status

    live.amend, check = amend, {"Test": ["CMD", "missing"]}
    await live.deploy(db("db7"))
    await live.post(db("db8", Healthcheck=check))
    await live.run(10)
    for other in (db("db7"), db("db8", Healthcheck=check, Labels={"a": "b"})):
        assert not (await preview(live, other, Supersede=True)).get("Corrects")
    assert (await live.deploy(db("db8"), Supersede=True))["Status"] == "deployed"
    assert (await live.api.ok("GET", f"{PATH}/2"))["Status"] == "failed"
    assert live.starts["db", "db7"] == 1


async def test_the_advice_for_a_crashing_database_names_the_risk_of_a_rollback(live: Live) -> None:
    await live.deploy(db("db7"))
    await live.deploy(db("db8"))
    live.amend = lambda task, status: TaskStatus(state=TaskState.FAILED) if task.running else status
    await live.run(60)
    assert "runs the old version of shop_db on data" in str(await problems(live))


async def test_both_go_back_if_the_server_fails_soon_after_its_worker(live: Live) -> None:
    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        lifetime = 3 * SECOND if task.service_name == "shop_db" else 0
        if task.spec.image == "v2" and task.running and live.clock.now() - task.running_at >= lifetime:
            return TaskStatus(state=TaskState.FAILED)
        return replace(status, embedded_database=True)

    live.amend = amend
    for image in ("v1", "v2"):
        release = await live.deploy(db(image), service("worker", image, Container={"Mounts": [VOLUME]}))
    assert (release["Status"], live.images()) == ("rolled-back", {"db": {"v1"}, "worker": {"v1"}})


async def test_the_result_names_the_data_on_which_an_old_image_is_back(live: Live) -> None:
    def both(image: str) -> list[Json]:
        return [db(image), service("worker", image, Container={"Mounts": [VOLUME]})]

    await live.deploy(*both("v1"), service("web"))
    release = await live.deploy(*both("crash"), service("web"))
    assert release["Status"] == "rolled-back"
    assert "may have changed the data of shop_db, shop_worker" in release["Message"]
    release = await live.deploy(*both("v1"), service("web", "crash"))
    assert "may have changed" not in release["Message"]


async def test_a_rebuilt_database_is_not_stopped_while_it_upgrades_on_loopback(live: Live) -> None:
    old, new = await built(live, 1), await built(live, 2)

    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        if task.spec.image == new and status.state is TaskState.RUNNING:
            return TaskStatus(state=TaskState.STARTING, reason=TaskReason.NOT_LISTENING, loopback=(5432,))
        return replace(status, databases={"shop_data": "PostgreSQL"})

    live.amend = amend
    await live.deploy(db(old))
    await live.post(db(new))
    await live.run(75)
    assert live.starts["db", old] == 1
    assert (await live.api.ok("GET", f"{PATH}/2"))["Status"] == "running"
