"""A deployer has the stacks of a pattern, under one quota, and nothing of other teams."""

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Quota, Service, User, quota_of
from cluster.objects.user import team_stacks
from cluster.quotas.measures import TASKS
from cluster.rbac import CALLER, Caller, UserRole, caller_in
from cluster.values.stack_label import STACK
from manager.dispatcher.records import teams
from manager.rbac import quotas as quota_checks
from manager.rbac.stack_use import stack_use
from tests.unit.api.manager import Api
from tests.unit.api.teams import ADMIN, as_, create, payload, route, service, update, volume

PATTERN = "shop-pr-*"
CI = {CALLER: Caller("ci", UserRole.DEPLOYER, (PATTERN,), patterns=(PATTERN,)).header()}
QUOTA = f"/shoal/quotas/{PATTERN}"


async def grant(api: Api, name: str, *stacks: str) -> tuple[int, Any]:
    return await api("POST", "/shoal/users/create", {"Name": name, "Role": "deployer", "Stacks": stacks})


@pytest.fixture
async def previews(api: Api) -> Api:
    assert (await grant(api, "ci", PATTERN))[0] == 201
    return api


def stored_caller(api: Api, name: str) -> Caller:
    """Return a user as a node makes it a caller, and a manager reads that."""
    user = next(each for each in api.manager.store.view().cluster().users if each.name == name)
    return caller_in(user.caller("").header())


def scaled(name: str, replicas: int) -> dict[str, Any]:
    return service(name) | {"Mode": {"Replicated": {"Replicas": replicas}}}


async def test_a_pattern_has_its_stacks_and_no_others(previews: Api) -> None:
    ci = stored_caller(previews, "ci")
    assert all(map(ci.may_use, ("shop-pr-1", "shop-pr-all", "shop-pr-Fix-login")))
    others = ("", "shop", "shop-pr", "shop-pr-", "shop-prod", "Shop-pr-1", "shop-pr-1_x", "shop-pr-1\n")
    assert not any(map(ci.may_use, others))
    assert await create(previews, service("shop_web"), ADMIN) == ""
    assert await create(previews, service("shop-pr-1_web"), CI) == ""
    assert [each["Spec"]["Name"] for each in await previews.ok("GET", "/services", **CI)] == ["shop-pr-1_web"]
    assert (await previews("DELETE", "/services/shop_web", **CI))[0] == 404
    assert "belongs to no stack of shop-pr-*" in await create(previews, service("shop_db"), CI)
    assert "as in shop-pr-1_NAME" in await create(previews, service("shop_db", stack="shop-pr-1"), CI)
    status, refusal = await previews("GET", "/shoal/stacks/shop-pr-a_b/addresses", **CI)
    assert status == 403
    assert "letters, digits or hyphens" in refusal["message"]


@pytest.mark.parametrize(
    ("pattern", "cause"),
    [
        ("*", "every team's stacks"),
        ("*-pr", "only once, at the end"),
        ("shop-*-pr-*", "only once, at the end"),
        ("shop-**", "only once, at the end"),
        ("shop-pr-?", "the only wildcard is *"),
        ("shop-pr-[0-9]*", "the only wildcard is *"),
        ("shop_*", "belong to stack shop"),
        ("shop, blog-*", "only letters, digits"),
        ("'shop-*", "a letter or digit"),
        ("s" * 63 + "*", "63 characters"),
    ],
)
async def test_an_odd_pattern_is_refused_with_its_cause(api: Api, pattern: str, cause: str) -> None:
    await grant(api, "ann", "shop")
    for status, refusal in (
        await grant(api, "ci", pattern),
        await api("POST", "/shoal/users/ann/update", {"Role": "deployer", "Stacks": [pattern]}),
        await api("POST", f"/shoal/quotas/{pattern.replace('?', '%3F')}", {}),
    ):
        assert status == 400, refusal
        assert cause in refusal["message"], refusal


async def test_what_an_earlier_release_stored_matches_nothing_until_it_is_granted_again(api: Api) -> None:
    users = (User(name="ci", role="deployer", stacks=(PATTERN, "*")),)
    old = {"users": users, "quotas": (Quota(stack=PATTERN, tasks=0),)}
    await api.manager.store.update(lambda tx: tx.update(replace(tx.cluster(), **old)))
    await api.ok("POST", "/shoal/users/ci/update", {"Role": "deployer", "Stacks": [PATTERN, "*", "blog"]})
    as_stored = {CALLER: stored_caller(api, "ci").header()}
    assert "is a plain name here" in await create(api, service("shop-pr-1_web"), as_stored)
    assert await create(api, service("shop-pr-1_web"), ADMIN) == ""
    assert await api.ok("GET", "/services", **as_stored) == []
    assert teams(api.manager.store.view()) == ("blog",)

    again = {"Role": "deployer", "Stacks": [PATTERN], "Patterns": True}
    assert "shop-pr-1" in (await api.ok("POST", "/shoal/users/ci/update", again))["Warnings"][0]
    await api.ok("POST", "/shoal/users/ci/update", {"Role": "viewer"})
    assert stored_caller(api, "ci").may_use("shop-pr-1")


async def test_a_name_and_a_pattern_of_one_spelling_share_no_view(previews: Api) -> None:
    await create(previews, service("shop-pr-1_web"), CI)
    by_older_node = as_("ci", UserRole.DEPLOYER, PATTERN)
    seen = [len(await previews.ok("GET", "/services", **who)) for who in (CI, by_older_node, CI)]
    assert seen == [1, 0, 1]


def test_a_stream_ends_when_its_pattern_narrows() -> None:
    def of(*patterns: str) -> Caller:
        return Caller("ci", UserRole.DEPLOYER, patterns, patterns=patterns)

    named = Caller("ci", UserRole.DEPLOYER, ("shop-pr-1", PATTERN))
    assert of("shop-*").covers(of(PATTERN)) is True
    assert of(PATTERN).covers(named) is True
    assert of(PATTERN).covers(of("shop-*")) is False
    assert named.covers(of(PATTERN)) is False


async def test_an_admin_is_told_whose_stacks_a_pattern_meets(api: Api) -> None:
    await create(api, service("shop-admin_web"), ADMIN)
    assert "Warnings" not in (await grant(api, "ci", PATTERN))[1]
    assert (await grant(api, "ann", "shop-pr-7"))[1]["Warnings"] == [
        "ann shares stacks of shop-pr-7 with other deployers: shop-pr-* (ci)"
    ]
    assert (await grant(api, "bob", "shop-*"))[1]["Warnings"] == [
        "shop-* also gives bob stacks that exist already: shop-admin",
        "bob shares stacks of shop-* with other deployers: shop-pr-* (ci), shop-pr-7 (ann)",
    ]


async def test_a_name_has_one_owner_before_its_stack_exists(api: Api) -> None:
    for name, stack in (("ci", "my_shop-pr-*"), ("me", "my"), ("ann", "my_shop-pr-1_x")):
        await grant(api, name, stack)
    ci, me = ({CALLER: stored_caller(api, name).header()} for name in ("ci", "me"))
    for source in (
        "my_shop-pr-2_db",
        "my_SHOP-pr-2_db",
        "my_shop-pr-2{{.Task.Slot}}_db",
        "my_{{.Task.Slot}}",
    ):
        assert "taken" in await create(api, service("my_web", Mounts=[volume(source)]), me), source
    assert await create(api, service("my_web", Mounts=[volume("my_shop-db")]), me) == ""
    assert await create(api, payload("my_shop-pr-1_x", "my_shop-pr-1"), ci, "secrets") == ""
    assert "taken" in await create(api, payload("my_shop-pr-1_x_key", "my_shop-pr-1"), ci, "secrets")
    slots = [volume("my_shop-pr-2_db-{{.Task.Slot}}")]
    assert await create(api, service("my_shop-pr-2_db", stack="my_shop-pr-2", Mounts=slots), ci) == ""


async def test_previews_take_no_other_s_port_or_host_name_but_have_a_granted_wildcard(previews: Api) -> None:
    port = [{"TargetPort": 80, "PublishedPort": 8080}]
    await create(previews, service("shop_web", route("shop.test"), ports=port), ADMIN)
    assert "taken" in await create(previews, service("shop-pr-1_web", ports=port), CI)
    assert "taken" in await create(previews, service("shop-pr-1_web", route("1.pr.shop.test")), CI)
    assert await create(previews, service("shop-pr-hosts_web", route("*.pr.shop.test")), ADMIN) == ""
    for number in (1, 2):
        web = service(f"shop-pr-{number}_web", route(f"{number}.pr.shop.test"))
        assert await create(previews, web, CI) == ""
    bob = as_("bob", UserRole.DEPLOYER, "b")
    assert "taken" in await create(previews, service("b_web", route("3.pr.shop.test")), bob)
    assert "shop-pr-1" in team_stacks(previews.manager.store.view().cluster().users)


async def test_the_stacks_of_a_pattern_have_one_quota_together(previews: Api) -> None:
    await create(previews, scaled("shop-pr-1_web", 3), CI)
    await create(previews, scaled("shop_web", 9), ADMIN)
    assert (await previews.ok("POST", QUOTA, {"Bounds": {"Tasks": 5, "Secrets": 1}}))["Used"]["Tasks"] == 3
    refusal = await create(previews, scaled("shop-pr-2_web", 3), CI)
    assert "(tasks: 3 more needed, 2 of 5 left)" in refusal
    assert "`shoal quota set 'shop-pr-*'`" in refusal
    assert await create(previews, scaled("shop-pr-2_web", 2), CI) == ""
    assert await create(previews, payload("shop-pr-1_key", "shop-pr-1"), CI, "secrets") == ""
    assert "0 of 1 left" in await create(previews, payload("shop-pr-2_key", "shop-pr-2"), CI, "secrets")
    moved = await update(
        previews, "shop-pr-2_web", CI, lambda spec: spec["Labels"].update({STACK: "shop-pr-3"})
    )
    assert moved == ""
    for who, count in (
        (CI, 1),
        (as_("ann", UserRole.VIEWER, "shop-pr-1"), 1),
        (as_("b", UserRole.VIEWER, "shop"), 0),
    ):
        assert len(await previews.ok("GET", "/shoal/quotas", **who)) == count


@pytest.mark.parametrize("seed", range(3))
async def test_each_stack_counts_in_its_narrowest_quota_only(api: Api, seed: int) -> None:
    rng, stacks = Random(seed), ["a", "a-1", "a-b-1", "a-b-2", "a-b-c-1", "b-1"]
    for number in range(30):
        await create(api, scaled(f"{rng.choice(stacks)}_{number}", rng.randrange(4)), ADMIN)
        name = rng.choice(["a*", "a-*", "a-b-*", "a-b-c-*", "a-b-1"])
        await api(*rng.choice([("POST", f"/shoal/quotas/{name}", {}), ("DELETE", f"/shoal/quotas/{name}")]))
        view = api.manager.store.view()
        quotas = view.cluster().quotas
        for quota in quotas:
            own = [each for each in view.all(Service) if quota_of(quotas, each.spec.labels[STACK]) == quota]
            assert stack_use(view, quota)[TASKS] == sum(each.spec.mode.replicated.replicas for each in own)
    every = [Quota(stack="a-*", pattern=True), Quota(stack="a-b-*", pattern=True), Quota(stack="a-b-1")]
    assert [quota_of(every, each) for each in stacks] == [None, every[0], every[2], every[1], every[1], None]


async def test_a_pattern_has_so_many_stacks_also_without_a_quota(previews: Api) -> None:
    answers = [await create(previews, service(f"shop-pr-{number}_web"), CI) for number in range(51)]
    assert answers[:50] == [""] * 50
    assert "(stacks: 1 more needed, 0 of 50 left)" in answers[50]
    (shown,) = await previews.ok("GET", "/shoal/quotas?teams=1", **CI)
    assert (shown["Stack"], shown["Stored"]["Stacks"], shown["Stored"]["Services"]) == (PATTERN, 50, 50)
    await previews.ok("DELETE", "/services/shop-pr-0_web", **CI)
    assert await create(previews, service("shop-pr-50_web"), CI) == ""
    await previews.ok("POST", QUOTA, {"Bounds": {"Stacks": 2}})
    assert await create(previews, service("shop-pr-1_db"), CI) == ""
    assert "0 of 2 left" in await create(previews, service("shop-pr-0_web"), CI)
    assert (
        "only a pattern"
        in (await previews("POST", "/shoal/quotas/a", {"Bounds": {"Stacks": 2}}))[1]["message"]
    )


async def test_a_pattern_s_builds_have_its_limits_together(previews: Api) -> None:
    await previews.ok("POST", QUOTA, {"Bounds": {"MemoryBytes": 1 << 30}})
    search = {"Stack": "shop-pr-1", "Services": ["web"], "Inputs": {}, "Pulled": False}
    baseline = await previews.ok("POST", "/shoal/images/baseline", search, **CI)
    assert (baseline["Pool"], baseline["Limits"]["MemoryBytes"]) == (PATTERN, 1 << 30)


async def test_removals_of_stacks_that_never_were_can_t_fill_the_managers(previews: Api, monkeypatch) -> None:
    monkeypatch.setattr(quota_checks, "RESERVE", 2 << 10)
    await create(previews, service("shop-pr-real_web"), CI)
    await previews.ok("POST", QUOTA, {"Bounds": {"StoredBytes": 2 << 10}})
    paths = [f"/shoal/stacks/shop-pr-{each}/removal" for each in (1, 2, 3, "real")]
    assert [(await previews("POST", each, {}, **CI))[0] for each in paths] == [200, 200, 403, 200]


async def test_nor_can_the_expiries_of_empty_stacks(previews: Api, monkeypatch) -> None:
    monkeypatch.setattr(quota_checks, "RESERVE", 2 << 10)
    await previews.ok("POST", QUOTA, {"Bounds": {"StoredBytes": 2 << 10}})
    paths = [f"/shoal/stacks/shop-pr-{each}/deployments" for each in range(6)]
    statuses = [(await previews("POST", each, {"Expires": {"After": 600}}, **CI))[0] for each in paths]
    assert (statuses[0], statuses[-1]) == (201, 403)
