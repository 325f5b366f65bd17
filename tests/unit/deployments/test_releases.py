"""A bad release is a problem that names the way back, and a rollback by version leaves the list true."""

import pytest

from cluster.objects import Deployment, DeploymentStep, Task
from tests.unit.deployments.following import problems
from tests.unit.deployments.live import PATH, Json, Live, service
from tests.unit.deployments.shop import secret, with_secret

WAY_BACK = "`shoal rollback --stack shop` returns to release 1."


async def listed(live: Live) -> tuple[list[str], int]:
    answer = await live.api.ok("GET", PATH)
    return [each["Status"] for each in answer["Releases"]], answer["RollbackTo"]


async def revert(live: Live, version: int, **what: object) -> tuple[int, Json]:
    return await live.api("POST", "/shoal/rollback", {"To": str(version), **(what or {"Stack": "shop"})})


async def test_a_crashing_release_names_the_way_back_until_it_is_taken(live: Live) -> None:
    await live.deploy(service("web"))
    await live.deploy(service("web", "late"))
    assert "release/shop" not in await problems(live)
    await live.run(60)
    for _ in range(30):  # also while a task runs between two crashes
        await live.run(1)
        assert str((await problems(live))["release/shop"]) == (
            "Release 2 of stack shop began to crash soon after it was deployed: see service shop_web. "
            + WAY_BACK
        )
    await live.roll_back()
    assert "release/shop" not in await problems(live)


async def test_a_crashing_release_that_has_recovered_is_no_problem(live: Live) -> None:
    await live.deploy(service("web", "late"))
    await live.run(60)
    assert "no earlier good release" in (await problems(live))["release/shop"].advice
    status = live._status

    def recovered(task: Task) -> object:
        live._began[task.id] = live.clock.now()
        return status(task)

    live._status = recovered
    await live.run(30)
    assert "release/shop" in await problems(live)
    await live.clock.advance(600 * 10**9)
    assert "release/shop" not in await problems(live)
    assert await listed(live) == (["crashing"], 0)


async def test_a_crash_without_a_restart_stays_a_problem(live: Live) -> None:
    once = {"RestartPolicy": {"Condition": "none"}}
    await live.deploy(service("web", "late", Template=once))
    await live.run(30)
    await live.clock.advance(3600 * 10**9)
    assert "release/shop" in await problems(live)


@pytest.mark.parametrize(
    ("defaults", "port", "kind"),
    [("plain", 80, "release-failed"), ("plain", 0, "deployment-failed"), ("safe", 80, "deployment-failed")],
)
async def test_a_failed_deployment_is_one_problem_with_its_effects(
    live: Live, defaults: str, port: int, kind: str
) -> None:
    await live.deploy(service("web", port=port), Defaults=defaults)
    await live.deploy(service("web", "missing", port=port))
    alarming = [each for each in (await problems(live)).values() if not each.expected]
    assert sum(not each.part_of for each in alarming) == 1
    assert [each.kind.name for each in alarming if each.key == "release/shop"] == [kind]
    assert sum(WAY_BACK in each.advice for each in alarming) == (defaults == "plain")
    await live.clock.advance(600 * 10**9)
    assert ("release/shop" in await problems(live)) == (kind == "release-failed")


async def test_the_overview_has_the_releases_of_the_viewers_stacks(live: Live) -> None:
    await live.deploy(service("web"), Commit="abc1234")
    await live.deploy(service("web", "v2"))
    [shop] = (await live.api.ok("GET", "/shoal/overview"))["Stacks"]
    assert (shop["Name"], shop["RollbackTo"]) == ("shop", 1)
    assert [(each["Number"], each["Commit"]) for each in shop["Releases"]] == [(2, ""), (1, "abc1234")]
    for stack, seen in (("shop", [shop]), ("blog", [])):
        viewer = {"X-Shoal-Caller": f'{{"name": "ann", "role": 1, "stacks": ["{stack}"]}}'}
        assert (await live.api("GET", "/shoal/overview", **viewer))[1]["Stacks"] == seen


@pytest.mark.parametrize("what", [{"Stack": "shop"}, {"All": True}])
async def test_a_rollback_by_version_is_listed_and_the_next_goes_further_back(live: Live, what: Json) -> None:
    await live.deploy(service("web"))
    await live.deploy(service("web", "v2"))
    version = live.api.index
    await live.deploy(service("web", "v3"))
    _, done = await revert(live, version, **what)
    assert await listed(live) == (["reverted", *["deployed"] * 3], 1)
    await revert(live, version, **what)  # changes nothing
    await revert(live, done["Undo"], **what)
    assert await listed(live) == (["reverted", "reverted", *["deployed"] * 3], 2)
    await live.run(20)
    await live.deploy(service("web", "crash"))
    assert (await listed(live))[1] == 3


async def test_a_rollback_by_version_does_not_fight_with_a_deployment(live: Live) -> None:
    await live.deploy(service("web", port=80))
    version = live.api.index
    release = await live.post(service("web", "slow", port=80))
    await live.run(5)
    status, answer = await revert(live, version)
    assert status == 409
    assert "shoal cancel --stack shop" in answer["message"]
    assert (await live.ended(release))["Status"] == "deployed"


async def test_a_rollback_by_version_ends_the_deployment_of_a_plain_stack(live: Live) -> None:
    await live.deploy(service("web"), Defaults="plain")
    version = live.api.index
    await live.post(service("web", "v2"))
    await live.run(1)
    assert (await revert(live, version))[0] == 200
    await live.run(20)
    reverted, ended, _ = (await listed(live))[0]
    assert reverted == "reverted"
    assert ended in ("superseded", "failed")  # it may see the change first
    assert live.images() == {"web": {"v1"}}


async def test_a_client_that_writes_the_services_itself_gets_no_lease_beside_a_deployment(live: Live) -> None:
    lease = "/shoal/stacks/shop/lease"
    await live.deploy(service("web", port=80))
    await live.run(15)
    release = await live.post(service("web", "slow", port=80))
    refused = await live.api.ok("POST", lease, {"ID": "old"})
    assert (refused["Granted"], refused["Held"], refused["Holder"]) == (False, True, "release 2")
    assert (await live.api.ok("POST", f"{lease}?posts=1", {"ID": "new"}))["Granted"]
    await live.ended(release)
    assert (await live.api.ok("POST", lease, {"ID": "old"}))["Granted"]


@pytest.mark.parametrize(("bounds", "kept"), [({"Releases": 1}, 2), ({"ReleaseBytes": 1}, 4)])
async def test_a_quota_drops_old_releases_but_not_the_way_back(live: Live, bounds: Json, kept: int) -> None:
    await live.api.ok("POST", "/shoal/quotas/shop", {"Bounds": bounds})
    for image in ("v1", "v2", "v3", "v4"):
        await live.deploy(service("web", image))
    await live.run(1)
    assert await listed(live) == (["deployed"] * kept, 3)
    assert [e.number for e in live.view.deployments_of("shop") if live.view.steps_of(e.id)] == [3, 4]
    assert (await live.roll_back())["Status"] == "deployed"


async def test_a_pattern_keeps_the_releases_of_as_many_removed_stacks_as_it_may_have(live: Live) -> None:
    await live.api.ok("POST", "/shoal/quotas/pr-*", {"Bounds": {"Stacks": 2}})
    for stack in ("pr-1", "pr-2", "pr-3", "pr-4"):
        web = service("web", Spec={"Name": f"{stack}_web"})
        await live.api.ok("POST", f"/shoal/stacks/{stack}/deployments", {"Services": [web]})
        while live.view.active_deployments():
            await live.run(1)
        await live.api.ok("DELETE", f"/services/{stack}_web")
        await live.run(1)
    assert {each.stack for each in live.view.all(Deployment)} == {"pr-3", "pr-4"}
    assert {each.stack for each in live.view.all(DeploymentStep)} == {"pr-3", "pr-4"}


async def test_reverting_a_failed_release_keeps_the_way_further_back(live: Live) -> None:
    for image, content in (("v1", "one"), ("v2", "two"), ("crash", "two"), ("v2", "two")):
        await live.deploy(with_secret("web", image), **secret(content))
    await live.run(60)
    assert await listed(live) == (["deployed", "rolled-back", "deployed", "deployed"], 1)
    await live.roll_back()
    assert live.images() == {"web": {"v1"}}
