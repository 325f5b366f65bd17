"""A client posts a deployment to the real API, and tells its way and its end."""

from cluster.api.deployments import Progress, Release, StepReport
from shoal.deploy.following import News
from shoal.deploy.result import Status
from tests.unit.deployments.following import deploy
from tests.unit.deployments.live import Live, service


async def test_a_release_is_followed_to_its_end(live: Live) -> None:
    result, told = await deploy(live, service("web", port=80))
    assert (result.status, result.release, told[0]) == (Status.DEPLOYED, 1, "service shop_web: created")
    result, told = await deploy(live, service("web", port=80))
    assert (result.status, result.release, told) == (Status.UNCHANGED, 1, [])
    result, _ = await deploy(live, service("web", "crash", port=80))
    assert (result.status, result.release) == (Status.ROLLED_BACK, 2)
    assert result.error.splitlines()[-2:] == [
        "Release 2 is rolled back: the services are as before.",
        "The site is up: shop_web with 1 of 1 tasks.",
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


def test_a_wait_is_told_once_when_it_lasts() -> None:
    step = StepReport(kind="service", name="web", action="keep", progress=Progress.RUNNING, message="why")
    release, news = Release(stack="shop", number=1, status="running", active=True, steps=[step]), News()
    assert [list(news.of(release, now)) for now in (0, 0.5, 1, 2)] == [[], [], ["service web: why"], []]


async def test_the_platforms_of_its_image_make_no_other_deployment(live: Live) -> None:
    first = await live.post(service("web"))
    copied = {"Placement": {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]}}
    assert (await live.post(service("web", Template=copied)))["Number"] == first["Number"]
