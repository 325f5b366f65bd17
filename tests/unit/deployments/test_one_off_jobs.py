"""A service that exits with 0 and is not restarted is a one-off job, although no file says so."""

import pytest
from msgspec.structs import replace

from cluster.objects import ContainerStatus, Task, TaskStatus
from cluster.objects.service import Served
from cluster.seams import SECOND
from cluster.spec import NodeSpec
from cluster.states import Availability, TaskReason, TaskState
from tests.unit.deployments.ingress import ROUTE, Ingress
from tests.unit.deployments.live import Json, Live, migration, remove, service
from tests.unit.deployments.shop import AFTER, ONCE, change_node, preview

RETRIED = {"RestartPolicy": {"Condition": "on-failure"}}
DATA = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}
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


def needs_the_job(live: Live, meanwhile: TaskStatus) -> None:
    """Give the web server's image `needs` this status until the job's newest task has completed."""
    amend = live.amend

    def waiting(task: Task, status: TaskStatus) -> TaskStatus:
        runs = live.view.tasks_of_service(live.service("job").id)
        is_done = max(runs, key=lambda run: run.created_version).status.state is TaskState.COMPLETE
        waits = task.spec.image == "needs" and status.container and not is_done
        return replace(meanwhile, container=status.container) if waits else amend(task, status)

    live.amend = waiting


@pytest.mark.parametrize(
    "meanwhile",
    [
        TaskStatus(state=TaskState.STARTING, error="nothing listens", reason=TaskReason.NOT_LISTENING),
        TaskStatus(state=TaskState.FAILED, error="no such table"),
    ],
)
async def test_a_server_may_wait_or_crash_until_the_job_has_ended(live, stopped, meanwhile):
    await live.deploy(job("takes1"), web("v1"))
    assert await role(live) == "job"
    needs_the_job(live, meanwhile)
    assert (await live.deploy(job("takes300"), web("needs")))["Status"] == "deployed"
    assert live.images() == {"web": {"needs"}}
    assert not stopped


@pytest.mark.parametrize(("recovers", "status"), [(True, "deployed"), (False, "rolled-back")])
async def test_a_route_is_judged_after_the_job(live, stopped, recovers, status):
    proxy = service("proxy", Spec=ROUTE, DependsOn="web")
    ingress = await Ingress(live, visits=5).open(job("takes1"), web("v1"), proxy)

    def answer() -> int:
        images = live.images()
        return 500 if images.get("web") == {"v2"} and ("job" in images or not recovers) else 200

    ingress.status = answer
    assert (await live.deploy(job("takes100"), web("v2"), proxy))["Status"] == status
    assert live.images()["web"] == {"v2" if recovers else "v1"}
    assert not stopped


@pytest.mark.parametrize("broken", ["deaf", "crash"])
async def test_a_broken_server_is_rolled_back_after_the_job(live, stopped, broken):
    await live.deploy(job("takes1"), web("v1"))
    assert (await live.ended(await live.post(job("takes90"), web(broken)), 240))["Status"] == "rolled-back"
    assert live.images() == {"web": {"v1"}}
    assert not stopped


@pytest.mark.parametrize("condition", ["service_started", "service_healthy"])
async def test_a_job_meets_only_the_new_version_of_its_dependency(live, condition):
    await live.deploy(job("takes1", DependsOn=f"web:{condition}"), web("v1"))
    met = set()
    live.each_tick = lambda: met.update(live.images()["web"] if "job" in live.images() else ())
    await live.deploy(job("takes2", DependsOn=f"web:{condition}"), web("slow"))
    assert met == {"slow"}


async def test_the_last_good_file_can_be_deployed_after_a_failed_rollback(live):
    """The release's job has damaged what the old server needs, and the job's good version repairs that."""
    await live.deploy(job("takes1"), service("web", "needs", Container=DATA))
    amend = live.amend
    failed = TaskStatus(state=TaskState.FAILED, error="permission denied")
    live.amend = lambda task, status: (
        failed if task.service_name == "shop_web" and status.container else amend(task, status)
    )
    assert (await live.deploy(job("takes2"), service("web", "v2", Container=DATA)))["Status"] == "failed"
    live.amend = amend
    assert (await live.deploy(job("takes1"), service("web", "needs", Container=DATA)))["Status"] == "deployed"
    assert live.images() == {"web": {"needs"}}


def fail_the_job(live: Live) -> None:
    failed = TaskStatus(state=TaskState.FAILED, error="exists already")
    live.amend = lambda task, status: (
        failed if task.service_name == "shop_job" and status.container else status
    )


@pytest.mark.parametrize("policy", [ONCE, RETRIED])
@pytest.mark.parametrize("releases", [1, 2])
async def test_a_job_that_fails_after_down_and_up_holds_nothing_up(live, policy, releases):
    def stack(image: str) -> list[Json]:
        after = {"Labels": {"shoal.depends-on": "job"}}
        return [job("takes1", policy, StartsAgain=True), service("web", image, port=8080, Spec=after)]

    for _ in range(releases):
        await live.deploy(*stack("v1"))
    await remove(live)
    fail_the_job(live)
    assert (await live.deploy(*stack("v1")))["Status"] == ("deployed" if releases > 1 else "failed")
    assert (await live.deploy(*stack("v2")))["Status"] == "deployed"
    assert live.images() == {"web": {"v2"}}


async def test_a_worker_that_once_exited_is_protected_again(live):
    for image in ("endless1", "takes0", "endless2"):
        await live.deploy(job(image))
    assert await role(live) == "worker"
    assert (await live.deploy(job("crash")))["Status"] == "rolled-back"
    assert live.images() == {"job": {"endless2"}}


async def test_a_server_that_was_taken_for_a_job_is_rolled_back(live):
    for image in ("takes0", "server1", "server2"):
        await live.deploy(job(image))
    await live.roll_back()
    assert live.images() == {"job": {"server1"}}


async def test_a_job_does_not_wait_for_a_migration_that_needs_its_work(live):
    def stack(seconds: int, image: str) -> list[Json]:
        setup, worker = (
            migration(f"v{seconds}", DependsOn="web:service_healthy"),
            service("w", DependsOn=AFTER),
        )
        return [job(f"takes{seconds}"), web(image), setup, worker]

    await live.deploy(*stack(1, "v1"))
    needs_the_job(live, TaskStatus(state=TaskState.STARTING, reason=TaskReason.NOT_LISTENING))
    assert (await live.deploy(*stack(90, "needs")))["Status"] == "deployed"
    assert live.images()["web"] == {"needs"}


async def test_a_drain_waits_for_the_job(live, stopped):
    await live.deploy(job("takes90", Spec=STATED))
    (task,) = live.view.tasks_of_service(live.service("job").id)
    await change_node(live, task.node_id, spec=NodeSpec(availability=Availability.DRAIN))
    await live.run(100)
    assert (live.starts["job", "takes90"], stopped) == (1, [])


async def test_a_first_run_from_a_failed_release_is_not_repeated(live):
    assert "shop_job" in (await live.deploy(job("takes500"), web("crash")))["Message"]
    await live.deploy(job("takes300"), web("crash2"))
    assert live.starts["job", "takes500"] == 1


async def test_a_server_that_waits_does_not_excuse_a_failing_job(live):
    await live.deploy(job("takes1"), web("v1"))
    assert (await live.ended(await live.post(job("crash"), web("deaf")), 200))["Status"] == "rolled-back"


async def test_a_plan_says_how_to_bring_back_a_worker_that_passes_for_a_job(live):
    await live.deploy(job("takes8"))
    await live.run(10)
    (known,) = (await preview(live, job("takes8")))["Profiles"]
    assert "role: worker" in known["Text"]
    await live.deploy(job("takes8", Spec={"Labels": {"shoal.role": "worker"}}))
    assert live.starts["job", "takes8"] == 2


async def test_a_first_run_that_hung_does_not_hide_the_job(live):
    await live.deploy(job("endless"), web("v1"))
    await live.deploy(job("takes1"), web("v1"))
    await live.deploy(job("takes2"), web("crash"))
    assert live.starts["job", "takes1"] == 1


@pytest.mark.parametrize(
    ("image", "more", "runs"),
    [("takes8", {}, 1), ("takes601", {}, 2), ("takes8", {"Spec": {"Labels": {"shoal.role": "worker"}}}, 2)],
)
async def test_a_deployment_starts_a_worker_that_has_quit(live, image, more, runs):
    await live.deploy(job(image, **more))
    await live.run(int(image.removeprefix("takes")))
    await live.deploy(job(image, **more))
    assert live.starts["job", image] == runs


async def test_a_failed_release_runs_no_earlier_version(live):
    await live.deploy(job("takes1"), web("v1"))
    release = await live.deploy(job("takes2"), web("crash"))
    assert (release["Status"], release["Failing"]) == ("rolled-back", [])
    assert live.images() == {"web": {"v1"}}
    assert live.starts["job", "takes1"] == 1


@pytest.mark.parametrize("policy", [ONCE, RETRIED])
async def test_a_failed_job_stops_the_release_and_is_tried_again(live, policy):
    await live.deploy(job("takes1", policy), web("v1"))
    assert (await live.deploy(job("crash", policy), web("v2")))["Status"] == "rolled-back"
    assert live.images() == {"web": {"v1"}}
    assert (await live.deploy(job("crash", policy), web("v2")))["Status"] != "deployed"
    assert (await live.deploy(job("takes2", policy), web("v2")))["Status"] == "deployed"
    assert live.starts["job", "takes1"] == 1


@pytest.mark.parametrize("policy", [ONCE, RETRIED])
async def test_a_job_that_has_succeeded_may_fail_on_work_that_is_done(live, policy):
    await live.deploy(job("takes1", policy), web("v1"))
    failed = TaskStatus(state=TaskState.FAILED, error="exists already")
    live.amend = lambda task, status: (
        failed if task.service_name == "shop_job" and status.container else status
    )
    for image in "abcdefg":  # more than the history holds
        seed = job("takes1", policy, Container={"Env": [f"SETTING={image}"]})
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


async def test_a_long_job_delays_no_good_release_and_outlives_a_bad_one(live, stopped):
    await live.deploy(job("takes1"), web("v1"))
    release = await live.ended(await live.post(job("takes9000"), web("v2")), 20)
    assert release["Status"] == "deployed"
    assert "shop_job" in release["Message"]
    assert (await live.deploy(job("takes9000"), web("deaf")))["Status"] == "rolled-back"
    assert live.images() == {"job": {"takes9000"}, "web": {"v2"}}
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


async def test_a_stated_job_is_known_from_its_first_run(live):
    await live.deploy(job("takes90", Spec=STATED))
    assert await role(live) == "job"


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
