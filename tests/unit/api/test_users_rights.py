"""The manager's part in taking rights away: removed names, kept stacks, expiry; and what viewers read."""

from base64 import b64encode
from typing import Any

import pytest

from cluster.objects import User
from cluster.rbac import Caller, UserRole
from cluster.seams import SECOND
from cluster.validation.user import MAX_REMOVED, removed_names
from cluster.values.timestamps import parse_timestamp
from tests.unit.api.manager import Api
from tests.unit.api.users import ANN, SHOP, as_

HOUR = 3600 * SECOND


async def shown(api: Api) -> dict[str, Any]:
    (user,) = await api.ok("GET", "/shoal/users")
    return dict(user)


async def test_nodes_know_a_removed_user_as_one_who_may_do_nothing(api: Api) -> None:
    for name in ("carl", "*"):
        await api.ok("POST", "/shoal/users/create", {"Name": name})
        await api.ok("DELETE", f"/shoal/users/{name}")
    assert (await api.ok("GET", "/internal/users"))["users"] == [
        {"name": "carl", "role": "none", "removed": True}
    ]
    assert await api.ok("GET", "/shoal/users") == []
    await api.ok("POST", "/shoal/users/create", {"Name": "carl", "Role": "operator"})
    assert [user["role"] for user in (await api.ok("GET", "/internal/users"))["users"]] == ["operator"]


def test_the_latest_removed_names_are_remembered() -> None:
    known = tuple(f"u{number}" for number in range(MAX_REMOVED))
    assert removed_names(known, (User(name="carl"),), ()) == (*known[1:], "carl")


async def test_a_manager_that_is_behind_the_node_tells_no_users(api: Api) -> None:
    await api.ok("POST", "/shoal/users/create", {"Name": "carl"})
    version = (await api.ok("GET", "/swarm"))["Version"]["Index"]
    assert (await api("GET", f"/internal/users?since={version}"))[0] == 200
    assert (await api("GET", f"/internal/users?since={version + 1}"))[0] == 503
    assert (await api.ok("GET", "/internal/users?versioned"))["version"] == version


async def test_another_role_keeps_the_stacks(api: Api) -> None:
    await api.ok("POST", "/shoal/users/create", {"Name": "ed", "Role": "deployer", "Stacks": ["a"]})
    for role, stacks in (("none", ["a"]), ("viewer", ["a"]), ("operator", [])):
        await api.ok("POST", "/shoal/users/ed/update", {"Role": role})
        assert (await shown(api))["Stacks"] == stacks


@pytest.mark.parametrize(
    ("now", "before", "covers"),
    [((), ("a",), True), (("a", "b"), ("a",), True), (("a",), (), False), (("b",), ("a",), False)],
)
def test_whose_stacks_cover_whose(now: tuple[str, ...], before: tuple[str, ...], covers: bool) -> None:
    assert Caller(stacks=now).covers(Caller(stacks=before)) is covers


async def test_a_new_token_lasts_as_long_as_the_old_one(api: Api) -> None:
    made = await api.ok("POST", "/shoal/users/create", {"Name": "ci", "Token": True, "ExpiresIn": HOUR})
    user = await shown(api)
    assert made["ExpiresAt"] == user["ExpiresAt"]
    assert parse_timestamp(user["ExpiresAt"]) - parse_timestamp(user["CreatedAt"]) == HOUR
    renewed = await api.ok("POST", "/shoal/users/ci/token")
    assert 0 <= parse_timestamp(renewed["ExpiresAt"]) - parse_timestamp(made["ExpiresAt"]) < HOUR
    await api.ok("POST", "/shoal/users/ci/token", {"ExpiresIn": 0})
    assert (await shown(api))["ExpiresAt"] is None


@pytest.mark.parametrize(
    ("wanted", "words"),
    [
        ({"Token": True, "ExpiresIn": -1}, "invalid expiry"),
        ({"Token": True, "ExpiresIn": 2**63 - 1}, "at most 100 years"),
        ({"ExpiresIn": HOUR}, "only tokens expire"),
    ],
)
async def test_expiries_that_can_t_be(api: Api, wanted: dict[str, Any], words: str) -> None:
    status, said = await api("POST", "/shoal/users/create", {"Name": "ci", **wanted})
    assert status == 400
    assert words in said["message"]


async def test_the_list_has_the_last_use(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await api.ok("POST", "/shoal/users/create", {"Name": "ci"})
    created = parse_timestamp((await shown(api))["CreatedAt"])
    monkeypatch.setattr(api.manager, "last_used", lambda: {"ci": created - 1})
    assert (await shown(api))["LastUsedAt"] is None, "that was an earlier user of this name"
    monkeypatch.setattr(api.manager, "last_used", lambda: {"ci": created + 1})
    assert parse_timestamp((await shown(api))["LastUsedAt"]) == created + 1


async def test_viewers_read_no_config_s_content(api: Api) -> None:
    data = b64encode(b"password=marker").decode()
    await api.ok("POST", "/configs/create", {"Name": "shop_conf", "Data": data, **SHOP})
    version = (await api.ok("GET", "/configs/shop_conf"))["Version"]["Index"]
    for path in ("/configs", "/configs/shop_conf", f"/shoal/history/state?at={version}"):
        assert data in str(await api.ok("GET", path, **ANN))
        seen = str(await api.ok("GET", path, **as_(UserRole.VIEWER)))
        assert "shop_conf" in seen
        assert data not in seen
