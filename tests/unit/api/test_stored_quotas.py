"""Quotas bound the managers' memory, also where nobody has set one."""

import base64
from typing import Any

import pytest

from cluster.objects import Config, Network, Quota, Service
from cluster.quotas import stored
from cluster.quotas.measures import STORED_SIZE
from cluster.rbac import CALLER, Caller, UserRole
from cluster.values.stack_label import STACK
from manager.rbac import quotas
from manager.rbac.stack_use import Use, object_use, stack_use, stored_use
from tests.unit.api.large_stacks import ANN, batch, specs
from tests.unit.api.manager import Api

KIB = 1 << 10
OLGA = {CALLER: Caller("olga", UserRole.OPERATOR).header()}


def payload(name: str, size: int = 1, letter: bytes = b"x") -> dict[str, Any]:
    data = base64.b64encode(letter * size).decode()
    return {"Name": name, "Data": data, "Labels": {STACK: name.partition("_")[0]}}


async def refusal(api: Api, path: str, body: object, who: dict[str, str] = ANN) -> str:
    status, answer = await api("POST", path, body, **who)
    assert status in (200, 201, 403), answer
    return answer["message"] if status == 403 else ""


async def bound(api: Api, **bounds: int) -> None:
    await api.ok("POST", "/shoal/quotas/shop", {"Bounds": bounds})


async def update(api: Api, spec: dict[str, Any], query: str = "") -> str:
    old = api.manager.store.view().by_name(Service, spec["Name"])
    assert old is not None
    return await refusal(api, f"/services/{old.id}/update?version={old.version}{query}", spec)


async def test_a_team_without_a_quota_can_t_fill_the_managers_and_an_admin_is_not_limited(api: Api) -> None:
    answers = [await refusal(api, "/configs/create", payload(f"shop_{n}", 700_000)) for n in range(72)]
    assert answers[:71] == [""] * 71
    assert "stored size: 912KiB more needed, 784KiB of 64MiB left" in answers[71]
    assert not await refusal(api, "/configs/create", payload("shop_more", 700_000), OLGA)
    await bound(api, Tasks=2)
    assert "stored size" in await refusal(api, "/configs/create", payload("shop_olga", 700_000), OLGA)
    assert not await refusal(api, "/configs/create", payload("shop_admin", 700_000), {})


async def test_replicas_count_as_each_task_has_the_template(api: Api) -> None:
    (spec,) = specs("plain", 1)
    many = {**spec, "Mode": {"Replicated": {"Replicas": 10**5}}}
    assert "stored size" in await refusal(api, "/services/create", many)


@pytest.mark.parametrize("kind", ["services", "secrets", "configs", "networks"])
async def test_the_number_of_each_kind_is_bounded_and_shown(api: Api, kind: str) -> None:
    await bound(api, **{kind.capitalize(): 2})
    bodies = {
        "services": specs("plain", 3),
        "networks": [{"Name": f"shop_{n}", "Driver": "overlay", "Labels": {STACK: "shop"}} for n in range(3)],
    }.get(kind) or [payload(f"shop_{n}") for n in range(3)]
    first, second, third = [await refusal(api, f"/{kind}/create", each) for each in bodies]
    assert (first, second) == ("", "")
    assert f"({kind}: 1 more needed, 0 of 2 left)" in third
    (shown,) = await api.ok("GET", "/shoal/quotas", **ANN)
    assert shown["Stored"][kind.capitalize()] == 2
    assert shown["StoredBounds"] == {
        **{"Services": 5000, "Secrets": 5000, "Configs": 5000, "Networks": 1000, "Releases": 50},
        **{"StoredBytes": 64 << 20, "ReleaseBytes": 64 << 20, kind.capitalize(): 2},
    }


async def test_a_team_s_stack_is_listed_with_the_defaults(api: Api) -> None:
    await api.ok("POST", "/shoal/users/create", {"Name": "ann", "Role": "deployer", "Stacks": ["shop"]})
    assert await api.ok("GET", "/shoal/quotas") == []
    assert [each["Stack"] for each in await api.ok("GET", "/shoal/quotas?teams=1")] == ["shop"]


async def test_a_full_stack_is_updated_rotated_rolled_back_and_shrunk(api: Api) -> None:
    assert not await refusal(api, "/secrets/create", payload("shop_key", 30 * KIB))
    await batch(api, specs("secret", 1))
    await bound(api, Services=0, Secrets=0, StoredBytes=KIB)
    (spec,) = specs("secret", 1, "web:" + "2" * 100)
    assert not await update(api, spec)
    assert not await update(api, spec, "&rollback=previous")
    path = "/shoal/secrets/shop_key/versions"
    assert not await refusal(api, path, payload("shop_key", 31 * KIB, b"y"))
    assert "stored size" in await refusal(api, path, payload("shop_key", 300 * KIB))
    assert "stored size" in await update(api, {**spec, "Labels": {STACK: "shop", "note": "x" * 20 * KIB}})
    assert not await refusal(api, path, payload("shop_key"))


async def test_old_versions_end_with_the_reserve(api: Api, monkeypatch) -> None:
    monkeypatch.setattr(quotas, "RESERVE", 100 * KIB)
    assert not await refusal(api, "/secrets/create", payload("shop_key", 30 * KIB))
    await batch(api, specs("secret", 1))
    await bound(api, StoredBytes=KIB)
    path = "/shoal/secrets/shop_key/versions"  # no collector runs here, so all versions stay
    answers = [await refusal(api, path, payload("shop_key", 30 * KIB, each)) for each in (b"a", b"b", b"c")]
    assert ["stored size" in each for each in answers] == [False, False, True]


async def test_a_team_s_stacks_have_a_bound_together(api: Api, monkeypatch) -> None:
    monkeypatch.setattr(quotas, "MAX_TEAM_SIZE", 100 * KIB)
    team = {CALLER: Caller("ci", UserRole.DEPLOYER, ("a", "b", "c")).header()}
    answers = [await refusal(api, "/configs/create", payload(f"{each}_x", 30 * KIB), team) for each in "abc"]
    assert ["the quota of its team's stacks" in each for each in answers] == [False, False, True]
    await api.ok("POST", "/shoal/quotas/c", {"Bounds": {"StoredBytes": 50 * KIB}})
    assert not await refusal(api, "/configs/create", payload("c_x", 30 * KIB), team)


async def test_the_running_counts_equal_a_count_of_everything(api: Api) -> None:
    def compare() -> None:
        view, quota = api.manager.store.view(), Quota(stack="shop", tasks=100)
        objects = [*view.all(Service), *view.all(Network), *view.all(Config)]
        assert stack_use(view, quota) == sum((object_use(view, quota, each) for each in objects), Use())
        own = [each for each in objects if STACK in (each.spec.labels or {})]
        assert stored_use(view, "shop")[STORED_SIZE] == sum(stored.weight(each)[STORED_SIZE] for each in own)

    await batch(api, specs("global", 3))
    await bound(api, Tasks=100)
    compare()
    await api.node("second", "second")
    compare()
    await batch(api, specs("global", 5, "web:2"))
    await api.ok("POST", "/configs/create", payload("shop_c", 9000))
    compare()
    await api.ok("DELETE", "/services/shop_s0")
    await api.ok("DELETE", "/configs/shop_c")
    compare()
