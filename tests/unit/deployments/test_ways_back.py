"""What a failure or a rollback puts back, and what it leaves alone."""

import asyncio

import pytest

from cluster.extensions.autoscaling import PREFIX as SCALE
from cluster.extensions.autoscaling import with_replicas
from cluster.objects import Deployment
from manager.admission.revisions import scaled
from tests.unit.deployments.live import PATH, Json, Live, migration, service
from tests.unit.deployments.shop import AFTER, ONCE, secret, with_secret

CANARY = {"Labels": {"shoal.release.canary": "1"}}
ANN = {"X-Shoal-Caller": '{"name": "ann", "role": 2, "stacks": ["shop"]}'}


def tried(web: str, worker: str) -> list[Json]:
    return [service("web", web, replicas=3, Spec=CANARY), service("worker", worker)]


async def test_an_aborted_canary_takes_the_stack_back(live: Live) -> None:
    await live.deploy(*tried("v1", "v1"))
    release = await live.deploy(*tried("v2", "v2"))
    await live.api.ok("POST", "/shoal/services/shop_web/abort", {})
    await live.run(20)
    assert (await live.ended(release))["Status"] == "rolled-back"
    assert live.images() == {"web": {"v1"}, "worker": {"v1"}}


async def test_a_failure_promotes_no_earlier_canary(live: Live) -> None:
    await live.deploy(*tried("v1", "v1"))
    await live.deploy(*tried("v2", "v1"))
    release = await live.deploy(*tried("v3", "crash"))
    await live.run(30)
    assert (release["Status"], live.images()["web"]) == ("rolled-back", {"v1"})


async def test_a_second_canary_that_fails_is_nobody_else_s_change(live: Live) -> None:
    await live.deploy(*tried("v1", "v1"))
    await live.deploy(*tried("v2", "v1"))
    release = await live.deploy(*tried("crash", "v1"))
    assert release["Status"] == "rolled-back"
    assert "somebody else" not in release["Message"]


async def statuses(live: Live) -> list[str]:
    return [each["Status"] for each in (await live.api.ok("GET", PATH))["Releases"]]


async def abort(live: Live, release: Json) -> Json:
    await live.api.ok("POST", "/shoal/services/shop_web/abort", {})
    await live.run(2)
    return await live.ended(release)


@pytest.mark.parametrize(
    "versions", [("crash", "crash"), ("crash", "v2"), ("v2", "crash"), ("v1", "crash"), ("v2", "missing")]
)
async def test_a_failure_after_a_canary_goes_back_to_the_good_release(
    live: Live, versions: tuple[str, str]
) -> None:
    await live.deploy(*tried("v1", "v1"))
    await live.deploy(*tried("v2", "v2"), service("new"))
    release = await live.deploy(*tried(*versions), service("new"))
    assert "Release 2 was still unfinished, so it is rolled back too" in release["Message"]
    assert await statuses(live) == ["rolled-back", "superseded", "deployed"]
    await live.run(5)
    assert live.images() == {"web": {"v1"}, "worker": {"v1"}}


@pytest.mark.parametrize("web", ["v2", "v3"])
async def test_an_abort_takes_back_every_release_since_the_good_one(live: Live, web: str) -> None:
    for number, image in enumerate(("v1", "v2", web, web), 1):
        stack = tried(image, "")[0], with_secret("worker", f"v{number}")
        release = await live.deploy(*stack, **secret(str(number)))
        await live.run(30)
        if number == 1:
            good = live.service("worker").spec
    assert "somebody else" not in (await abort(live, release))["Message"]
    assert await statuses(live) == ["rolled-back", "superseded", "superseded", "deployed"]
    assert (live.images(), live.service("worker").spec) == ({"web": {"v1"}, "worker": {"v1"}}, good)


async def test_a_cancel_takes_back_an_inherited_canary(live: Live) -> None:
    await live.deploy(*tried("v1", "v1"))
    await live.deploy(*tried("v2", "v2"))
    release = await live.post(*tried("v2", "v3"))
    await live.api.ok("POST", f"{PATH}/3/cancel", {})
    assert (await live.ended(release))["Status"] == "cancelled"
    assert live.images() == {"web": {"v1"}, "worker": {"v1"}}


async def test_a_service_that_is_pruned_after_a_canary_returns_in_its_good_version(live: Live) -> None:
    await live.deploy(tried("v1", "")[0], service("old", "v1", port=80))
    await live.deploy(tried("v2", "")[0], service("old", "v2", port=80))
    release = await live.deploy(tried("v2", "")[0], service("new", "crash", port=80), Prune=True)
    assert (release["Status"], live.images()) == ("rolled-back", {"web": {"v1"}, "old": {"v1"}})


async def test_a_promotion_ends_the_inherited_way_back(live: Live) -> None:
    for versions in (("v1", "v1"), ("v2", "v2"), ("v2", "v3")):
        await live.deploy(*tried(*versions))
    await live.api.ok("POST", "/shoal/services/shop_web/promote", {})
    await live.run(30)
    await live.deploy(*tried("v2", "crash"))
    assert await statuses(live) == ["rolled-back", "deployed", "superseded", "deployed"]
    assert live.images() == {"web": {"v2"}, "worker": {"v3"}}


async def test_a_waiting_canary_is_neither_left_out_nor_released_twice(live: Live) -> None:
    await live.deploy(*tried("v1", "v1"))
    await live.deploy(*tried("v2", "v2"))
    for partial in (True, False):
        status, answer = await live.api(
            "POST", PATH, {"Services": [service("worker", "v3")], "Partial": partial}
        )
        assert status == 400
        assert "`shoal canary abort shop_web`" in answer["message"]
    again = await live.post(*tried("v2", "v2"))
    assert (again["Number"], again["Status"]) == (2, "canary")
    assert not again.get("Unchanged")
    assert [step["Name"] for step in again["Steps"] if step["Progress"] == "canary"] == ["shop_web"]


async def test_a_plain_stack_s_canary_is_not_inherited(live: Live) -> None:
    for worker in ("v1", "v2"):
        await live.deploy(*tried(worker, worker), Defaults="plain")
    await live.deploy(service("worker", "v3"), Partial=True)
    assert await statuses(live) == ["deployed", "canary", "deployed"]


@pytest.mark.parametrize("promoted", [True, False])
async def test_a_rollback_goes_through_no_canary(live: Live, promoted: bool) -> None:
    await live.deploy(*tried("v1", "v1"))
    await live.deploy(*tried("v2", "v2"))
    if promoted:
        await live.api.ok("POST", "/shoal/services/shop_web/promote", {})
        await live.run(30)
    assert (await live.roll_back())["Status"] == "deployed"
    assert live.images() == {"web": {"v1"}, "worker": {"v1"}}
    assert (await live.deploy(*tried("v3", "v3")))["Status"] == "canary"


async def test_a_release_of_one_service_stands_for_the_whole_stack(live: Live) -> None:
    await live.deploy(service("web"), with_secret("worker"), service("old"), **secret("one"))
    await live.deploy(service("web", "v2"))
    await live.deploy(service("web", "v3"), with_secret("worker", "v3"), Prune=True, **secret("one"))
    assert (await live.roll_back())["Restores"] == 2
    assert live.images() == {"web": {"v2"}, "worker": {"v1"}, "old": {"v1"}}


async def test_opting_in_runs_no_migration_again(live: Live) -> None:
    for defaults in ("plain", "safe"):
        await live.deploy(service("web", DependsOn=AFTER), migration(), Defaults=defaults)
    assert live.starts["migrate", "v1"] == 1


async def test_a_migration_does_not_run_again_for_a_secret_that_it_has_had(live: Live) -> None:
    job = with_secret("migrate", Spec={"Mode": {"ReplicatedJob": {}}})
    await live.deploy(service("web", DependsOn=AFTER), job, **secret("one"))
    await live.deploy(service("web", "crash", DependsOn=AFTER), job, **secret("two"))
    release = await live.deploy(service("web", "v2", DependsOn=AFTER), job, **secret("two"))
    assert (release["Status"], live.starts["migrate", "v1"]) == ("deployed", 2)


async def test_a_request_that_is_repeated_at_once_starts_one_deployment(live: Live) -> None:
    twice = (live.post(service("web"), ID="mine", Defaults="plain", Supersede=True) for _ in range(2))
    assert [each["Number"] for each in await asyncio.gather(*twice)] == [1, 1]
    assert live.view.count(Deployment) == 1


async def test_a_team_is_not_told_of_another_stack_s_service(live: Live) -> None:
    await live.deploy(with_secret("web"), **secret("one"))
    spec = (await live.api.ok("GET", "/services/shop_web"))["Spec"]
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "crash"
    await live.api.ok(
        "POST",
        "/services/create",
        spec | {"Name": "blog_web", "Labels": {"com.docker.stack.namespace": "blog"}},
    )
    release = await live.deploy(with_secret("web"), **secret("two"))
    assert "blog_web" in release["Message"]
    for path in (PATH, f"{PATH}/2"):
        assert "blog" not in str(await live.api.ok("GET", path, **ANN))


async def test_the_largest_spec_is_deployed_and_taken_back(live: Live) -> None:
    def large(image: str, size: int) -> Json:
        return service("web", image, Container={"Env": [f"V{n}={image}{'x' * 1000}" for n in range(size)]})

    size = 1000
    while (await live.api("POST", PATH, {"Services": [large("v1", size)]}))[0] != 201:
        assert not live.view.active_deployments()
        size = size * 9 // 10
    assert (await live.ended({"Number": 1}))["Status"] == "deployed"
    assert (await live.deploy(large("crash", size - 5)))["Status"] == "rolled-back"


@pytest.mark.parametrize(
    ("image", "status", "left"), [("slow", "deployed", "slow"), ("deaf", "rolled-back", "v1")]
)
async def test_the_autoscaler_s_work_stays(live: Live, image: str, status: str, left: str) -> None:
    labels = {"Labels": {f"{SCALE}min": "1", f"{SCALE}max": "5", f"{SCALE}connections": "10"}}
    await live.deploy(service("web", port=80, replicas=1, Spec=labels))
    release = await live.post(service("web", image, port=80, replicas=1, Spec=labels))
    await live.run(5)
    web = live.service("web")
    await live.store.update(lambda tx: tx.update(scaled(tx, web, with_replicas(web.spec, 2))))
    assert (await live.ended(release))["Status"] == status
    await live.run(3)
    assert (live.images(), live.service("web").spec.mode.replicated.replicas) == ({"web": {left}}, 2)


async def test_a_host_name_goes_back_to_the_service_that_gave_it_up(live: Live) -> None:
    routed = {"Labels": {"shoal.http.host": "shop.example.com", "shoal.http.port": "80"}}
    await live.deploy(service("web", Spec=routed))
    before = live.service("web").spec
    release = await live.deploy(
        service("app", "crash", Spec=routed), service("web", DependsOn="app:service_healthy")
    )
    assert (release["Status"], live.service("web").spec) == ("rolled-back", before)


async def test_a_global_migration_runs_once_on_each_node_before_the_rest(live: Live) -> None:
    def stack(web: str, migrate: str) -> list[Json]:
        job = service("migrate", migrate, Spec={"Mode": {"GlobalJob": {}}}, Template=ONCE)
        return [service("web", web, DependsOn=AFTER), job]

    await live.deploy(*stack("v1", "v1"))
    assert (await live.deploy(*stack("v2", "v1")))["Status"] == "deployed"
    assert (await live.deploy(*stack("v3", "crash")))["Status"] == "failed"
    assert (live.images(), live.starts["migrate", "v1"]) == ({"web": {"v2"}}, 2)
