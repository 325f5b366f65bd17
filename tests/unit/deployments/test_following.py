"""A client posts a deployment to the real API, and tells its way and its end."""

from msgspec.structs import replace

from cluster.api.deployments import Progress, Release, StepReport
from cluster.objects import Node, Task, TaskStatus
from cluster.states import Availability, TaskState
from shoal.deploy.following import BriefNews, News
from shoal.deploy.result import Status
from tests.unit.deployments.following import deploy, problems
from tests.unit.deployments.live import Live, migration, service
from tests.unit.deployments.shop import running


async def test_a_release_is_followed_to_its_end(live: Live) -> None:
    result, told = await deploy(live, service("web", port=80))
    assert (result.status, result.release, told[0]) == (Status.DEPLOYED, 1, "service shop_web: created")
    result, told = await deploy(live, service("web", port=80))
    assert (result.status, result.release, told) == (Status.UNCHANGED, 1, [])
    result, _ = await deploy(live, service("web", "crash", port=80))
    assert (result.status, result.release) == (Status.ROLLED_BACK, 2)
    assert result.error.splitlines()[-2:] == [
        "Release 2 is rolled back: the services are as before.",
        "Running (responses not checked): shop_web with 1 of 1 tasks.",
    ]
    assert [(each.service, each.error) for each in result.failures] == [
        ("shop_web", "task: non-zero exit (1)")
    ]


async def test_a_plain_stack_s_failure_says_that_the_site_is_down_and_the_way_back(live: Live) -> None:
    await deploy(live, service("web", port=80), Defaults="plain")
    result, _ = await deploy(live, service("web", "crash", port=80))
    assert result.status is Status.FAILED
    assert result.error.splitlines()[-2:] == [
        "The site is DOWN: no task of shop_web takes traffic.",
        "`shoal rollback --stack shop` returns to release 1.",
    ]


async def test_a_site_that_is_stopped_again_is_down(live: Live) -> None:
    await live.deploy(service("web", port=80))
    await live.api.ok("POST", "/shoal/services/shop_web/stop")
    result, _ = await deploy(live, service("web", "crash", port=80))
    assert "The site is DOWN" in result.error
    assert "`shoal compose start`" in result.error


async def test_a_site_that_a_drain_moves_is_not_down(live: Live) -> None:
    def keep_starting(task: Task, status: TaskStatus) -> TaskStatus:
        is_successor = task.service_id == old.service_id and task.id != old.id
        return replace(status, state=min(status.state, TaskState.STARTING)) if is_successor else status

    web = service("web", port=80, Spec={"UpdateConfig": {"Order": "stop-first"}})
    await live.deploy(web)
    (old,) = running(live, "v1")
    live.amend, node = keep_starting, live.view.get(Node, old.node_id)
    drained = replace(node, spec=replace(node.spec, availability=Availability.DRAIN))
    await live.store.update(lambda tx: tx.update(drained))
    await live.run(3)
    result, _ = await deploy(live, web, migration("crash"))
    assert "DOWN" not in result.error
    assert "A node drain is moving shop_web" in result.error


async def test_a_service_that_only_goes_back_with_its_release_has_no_problem(live: Live) -> None:
    await live.deploy(service("web"), service("worker"))
    await live.deploy(service("web", "crash", DependsOn="worker"), service("worker", "v2"))
    await live.run(20)
    assert live.service("worker").update_status.cause
    assert {each.subject for each in (await problems(live)).values()} & {"shop", "shop_worker"} == {"shop"}


def test_a_wait_is_told_once_when_it_lasts() -> None:
    step = StepReport(kind="service", name="web", action="keep", progress=Progress.RUNNING, message="why")
    release, news = Release(stack="shop", number=1, status="running", active=True, steps=[step]), News()
    assert [list(news.of(release, now)) for now in (0, 0.5, 1, 2)] == [[], [], ["service web: why"], []]


async def test_the_platforms_of_its_image_make_no_other_deployment(live: Live) -> None:
    first = await live.post(service("web"))
    copied = {"Placement": {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]}}
    assert (await live.post(service("web", Template=copied)))["Number"] == first["Number"]


def test_a_wait_is_told_once_the_start_takes_longer_than_usual():
    news, told = BriefNews(), []
    for now, message in ((0, "starting"), (4, "starting"), (8, "no port"), (10, "no port")):
        step = StepReport(
            kind="service", name="web", action="update", progress=Progress.RUNNING, message=message
        )
        told += news.of(Release(stack="shop", number=1, status="running", active=True, steps=[step]), now)
    assert told == ["service web: no port"]


def test_a_slow_start_is_no_upgrade_of_data() -> None:
    step = StepReport(
        kind="service", name="web", action="update", progress=Progress.RUNNING, message="why", upgrading=True
    )
    release = Release(stack="shop", number=1, status="running", active=True, rolls_back=True, steps=[step])
    news = News()
    assert ["upgrading" in "".join(news.of(release, now)) for now in (0, 45, 60)] == [False, False, True]


def test_the_cause_of_a_rollback_is_left_to_its_end() -> None:
    step = StepReport(kind="service", name="web", action="update", progress=Progress.UNDOING, error="why")
    release = Release(stack="shop", number=2, status="rolling-back", active=True, message="why", steps=[step])
    assert list(News().of(release, 0)) == ["release 2 is being rolled back: service web has failed"]
