"""No deployment stops a first task that is still setting up its data."""

import pytest
from msgspec.structs import replace

from cluster.objects import Task, TaskStatus
from cluster.objects.service import Served
from cluster.states import TaskState
from tests.unit.deployments.command_line import Ended, Shell
from tests.unit.deployments.live import PATH, Json, Live, service
from tests.unit.deployments.shop import preview

DATA = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}


def db(image: str, setting: int, labels: Json | None = None, **more) -> Json:
    spec = {"Labels": {"io.shoal.stack.expose": "80", **(labels or {})}}
    return service("db", image, Container={**DATA, "Env": [f"V={setting}"]}, Spec=spec, **more)


async def begin(live: Live, image: str) -> Task:
    """Deploy a server whose node has given up waiting for its port."""

    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        is_first = task.spec.container_spec.env == ["V=1"] and status.state is TaskState.RUNNING
        return replace(status, listening=(), served=Served(awaited_in_vain=80)) if is_first else status

    live.amend = amend
    await live.deploy(db(image, 1))
    (task,) = live.view.tasks_of_service(live.service("db").id)
    return task


def runs(live: Live, task: Task) -> bool:
    return live.view.get(Task, task.id).running


@pytest.mark.parametrize(("image", "seconds"), [("postgres", 500), ("unknown", 200)])
async def test_the_next_release_waits_until_the_task_listens(live, image, seconds):
    first = await begin(live, image)
    assert len((await preview(live, db(image, 2)))["Warnings"]) == 1
    release = await live.post(db(image, 2))
    await live.run(seconds)
    assert runs(live, first)
    live.amend = lambda _, status: status
    assert (await live.ended(release, 30))["Status"] == "deployed"
    assert not runs(live, first)


async def test_a_database_outlives_the_time_limit_of_the_release(live):
    first = await begin(live, "postgres")
    assert (await live.deploy(db("postgres", 2)))["Status"] == "failed"
    assert runs(live, first)


async def test_another_program_is_not_awaited_for_ever(live):
    await begin(live, "unknown")
    assert (await live.ended(await live.post(db("unknown", 2)), 320))["Status"] == "deployed"


@pytest.mark.parametrize("how", [{"Recreate": True}, {"labels": {"shoal.role": "worker"}}])
async def test_the_user_can_end_the_wait(live, how):
    await begin(live, "postgres")
    assert (await live.ended(await live.post(db("postgres", 2, **how)), 30))["Status"] == "deployed"


async def test_a_corrected_command_replaces_a_program_that_is_no_database(live):
    await begin(live, "unknown")
    corrected = db("unknown", 2)
    corrected["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"] = ["serve"]
    assert (await live.ended(await live.post(corrected), 30))["Status"] == "deployed"


async def test_the_advised_command_ends_the_wait(live, monkeypatch, capsys):
    first = await begin(live, "postgres")
    release = await live.post(db("postgres", 2))
    await live.run(5)
    (step,) = (await live.api.ok("GET", f"{PATH}/{release['Number']}"))["Steps"][-1:]
    await Shell(live, monkeypatch, capsys).follow(Ended(1, step["Message"], ""))
    await live.run(20)
    assert not runs(live, first)
    assert live.images() == {"db": {"postgres"}}
    assert (await live.deploy(db("postgres", 2)))["Status"] == "deployed"


async def test_a_rollback_does_not_remove_a_new_database_half_way(live):
    await live.deploy(service("web", port=8080))
    live.amend = lambda task, status: (
        replace(status, listening=(), served=Served(awaited_in_vain=80))
        if task.service_name == "shop_db" and status.state is TaskState.RUNNING
        else status
    )
    release = await live.deploy(service("web", "deaf", port=8080), db("postgres", 1))
    assert (release["Status"], release["Kept"]) == ("rolled-back", ["shop_db"])
