"""A service that exits with 0 and is not restarted is a one-off job, although no file says so."""

import pytest
from msgspec.structs import replace

from cluster.objects import ContainerStatus, Task, TaskStatus
from cluster.objects.service import Served
from cluster.seams import SECOND
from cluster.states import TaskState
from tests.unit.deployments.live import Json, Live, service
from tests.unit.deployments.shop import ONCE, preview

RETRIED = {"RestartPolicy": {"Condition": "on-failure"}}
STATED = {"Labels": {"shoal.role": "job"}}


def job(image: str, policy: Json = RETRIED, **more) -> Json:
    return service("job", image, Template=policy, **more)


def web(image: str) -> Json:
    return service("web", image, port=8080)


@pytest.fixture(autouse=True)
def stopped(live: Live) -> list[str]:
    """The job's image `takesN…` exits with 0 after N seconds. This lists the runs that were interrupted."""
    interrupted: list[str] = []

    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        image = task.spec.image
        if task.service_name != "shop_job" or "server" in image:
            return status
        if status.state is TaskState.SHUTDOWN and task.running_at:
            interrupted.append(image)
        if status.state is not TaskState.RUNNING:
            return status
        age = (live.clock.now() - task.running_at) // SECOND if task.running_at else -1
        if image.startswith("takes") and age >= int(image.removeprefix("takes").partition("-")[0]):
            return TaskStatus(state=TaskState.COMPLETE, container=ContainerStatus())
        return replace(status, listening=(), served=Served())

    live.amend = amend
    return interrupted


async def role(live: Live) -> str:
    return (await live.api.ok("GET", "/shoal/services/shop_job/explain"))["Profile"]["Role"]


async def test_the_services_are_updated_after_the_job(live, stopped):
    await live.deploy(job("takes1"), web("v1"))
    assert await role(live) == "job"
    release = await live.post(job("takes90"), web("v2"))
    await live.run(85)
    assert live.images() == {"job": {"takes90"}, "web": {"v1"}}
    assert (await live.ended(release))["Status"] == "deployed"
    assert live.images() == {"web": {"v2"}}
    assert not stopped


async def test_a_failed_release_runs_no_earlier_version(live):
    await live.deploy(job("takes1"), web("v1"))
    release = await live.deploy(job("takes2"), web("crash"))
    assert (release["Status"], release["Failing"]) == ("rolled-back", [])
    assert live.images() == {"web": {"v1"}}
    assert live.starts["job", "takes1"] == 1


@pytest.mark.parametrize("policy", [ONCE, RETRIED])
async def test_a_failed_job_stops_the_release_and_is_tried_again(live, policy):
    await live.deploy(job("takes1", policy), web("v1"))
    for _ in range(2):
        assert (await live.deploy(job("crash", policy), web("v2")))["Status"] == "failed"
        assert live.images() == {"web": {"v1"}}
    assert (await live.deploy(job("takes2", policy), web("v2")))["Status"] == "deployed"
    assert live.starts["job", "takes1"] == 1


async def test_an_unchanged_job_may_fail_on_work_that_is_done(live):
    seed = job("takes1", ONCE, StartsAgain=True)
    await live.deploy(seed, web("v1"))
    failed = TaskStatus(state=TaskState.FAILED, error="exists already")
    live.amend = lambda task, status: (
        failed if task.service_name == "shop_job" and status.container else status
    )
    for image in "abcdefg":  # more than the history holds
        assert (await live.deploy(seed, web(image)))["Status"] == "deployed"
        assert live.images() == {"web": {image}}


async def test_a_rollback_leaves_the_job_alone(live, stopped):
    await live.deploy(job("takes1"), web("v1"))
    await live.deploy(job("takes2"), web("v2"))
    assert (await live.roll_back())["Status"] == "deployed"
    assert live.images() == {"web": {"v1"}}
    assert live.starts["job", "takes1"] == 1
    assert live.service("job").spec.task_template.image == "takes2"


async def test_advice_does_not_say_that_a_rollback_runs_a_job(live):
    def stack(seconds: int, image: str) -> list[Json]:
        logs, data = (
            {"Mounts": [{"Type": "volume", "Source": name, "Target": "/d"}]} for name in ("aa", "bb")
        )
        return [
            job(f"takes{seconds}", Container=logs),
            service("db", f"db{seconds}", Container=data),
            web(image),
        ]

    await live.deploy(*stack(1, "v1"))
    advice = " ".join((await live.deploy(*stack(2, "deaf")))["WayOut"])
    assert "shop_db" in advice
    assert "shop_job" not in advice


async def test_a_long_job_delays_only_one_release(live, stopped):
    await live.deploy(job("takes1"), web("v1"))
    assert (await live.deploy(job("takes700"), web("v2")))["Status"] == "deployed"
    assert live.images() == {"job": {"takes700"}, "web": {"v2"}}
    await live.run(110)
    release = await live.ended(await live.post(job("takes700-again"), web("crash")), 60)
    assert release["Status"] == "rolled-back"
    assert live.images() == {"job": {"takes700-again"}, "web": {"v2"}}
    assert not stopped


async def test_a_job_that_begins_to_listen_is_a_server(live):
    await live.deploy(job("takes1"), web("v1"))
    assert (await live.ended(await live.post(job("server"), web("v2")), 60))["Status"] == "deployed"
    assert await role(live) == "server"


async def test_a_command_corrects_an_image_that_only_opened_a_shell(live):
    await live.deploy(job("takes0"), web("v1"))
    worker = job("endless", Container={"Args": ["work"]})
    assert (await live.ended(await live.post(worker, web("v2")), 60))["Status"] == "deployed"
    assert await role(live) == "worker"


async def test_a_stated_job_is_awaited_from_its_first_run(live):
    await live.deploy(web("v1"))
    release = await live.post(job("takes90", Spec=STATED), web("v2"))
    await live.run(85)
    assert live.images()["web"] == {"v1"}
    assert (await live.ended(release))["Status"] == "deployed"


async def test_a_job_that_cannot_end_is_refused(live):
    (refusal,) = (await preview(live, service("job", Spec=STATED)))["Refusals"]
    assert "shoal.role" in refusal["Message"]


@pytest.mark.parametrize(("policy", "stays"), [(RETRIED, True), ({}, False)])
async def test_a_rollback_spares_a_new_service_that_may_be_a_job(live, stopped, policy, stays):
    await live.deploy(web("v1"))
    release = await live.deploy(job("takes500", policy), web("deaf"))
    assert (release["Status"], release["Kept"]) == ("rolled-back", ["shop_job"] * stays)
    assert ("job" in live.images()) == stays
    assert live.images()["web"] == {"v1"}


async def test_a_worker_that_exits_with_0_is_named_and_can_be_rolled_back(live):
    await live.deploy(job("endless"))
    release = await live.deploy(job("takes0"))
    assert release["Status"] == "deployed"
    assert "shop_job" in release["Message"]
    await live.roll_back()
    assert live.images() == {"job": {"endless"}}


@pytest.mark.parametrize(("more", "is_problem"), [({}, False), ({"port": 8080}, True)])
async def test_only_a_server_that_has_exited_is_a_problem(live, more, is_problem):
    await live.deploy(job("takes8", ONCE, **more))
    await live.run(30)
    report = await live.api.ok("GET", "/shoal/services/shop_job/explain")
    assert bool(report["Tasks"]) == is_problem
    assert bool(report["ProblemDetails"]) == is_problem
