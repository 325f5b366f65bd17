"""Canaries are promoted and aborted by routes of their own, and the last good version stays usable."""

import base64
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Service, UpdateStatus
from cluster.states import UpdateState
from cluster.values.logins import account_of
from tests.fakes.private_registry import tried_by_node
from tests.unit.api.manager import Api
from tests.unit.api.teams import ANN, BOB, create, payload, secret, service, two_teams, update

CANARY = {"shoal.release.canary": "1"}
ROUTE = "/shoal/services/a_web"


def _login(name: str) -> dict[str, str]:
    login = f'{{"username": "{name}", "serveraddress": "docker.io"}}'
    return {"X-Registry-Auth": base64.urlsafe_b64encode(login.encode()).decode()}


def _stored(api: Api) -> Service:
    (found,) = api.manager.store.view().all(Service)
    return found


async def _on_trial(api: Api) -> None:
    """Ann's service has a secret and a network, and its version on trial has neither."""
    await two_teams(api)
    api.manager.registry.push("web:2")
    assert not await create(api, payload("a_key", "a"), ANN, "secrets")
    body = service("a_web", CANARY, {"Networks": [{"Target": "proxy"}]}, Secrets=[secret("a_key")])
    assert not await create(api, body | {"Mode": {"Replicated": {"Replicas": 4}}}, ANN | _login("old"))

    def change(spec: dict[str, Any]) -> None:
        spec["TaskTemplate"] = {"ContainerSpec": {"Image": "web:2"}}

    assert not await update(api, "a_web", ANN | _login("new"), change)


async def test_a_promotion_is_recorded_and_changes_no_label(api: Api) -> None:
    await _on_trial(api)
    assert (await api("POST", f"{ROUTE}/promote", {"To": "few"}, **ANN))[0] == 400
    assert await api.ok("POST", f"{ROUTE}/promote", {"To": "50%"}, **ANN) == {"Warnings": None}
    found = await api.ok("GET", "/services/a_web")
    assert found["Spec"]["Labels"].items() >= CANARY.items()
    rollout = found["Rollout"]
    assert (rollout["LastGood"]["Image"], rollout["OnTrial"]["Image"]) == ("web:1", "web:2")
    assert rollout["Share"] == rollout["Promoted"] == "50%"
    assert "canary promoted to 50%" in str(await api.ok("GET", "/shoal/audit"))
    assert "it was promoted to 50%" in str(await api.ok("GET", f"{ROUTE}/explain"))


async def test_another_team_can_neither_promote_nor_abort(api: Api) -> None:
    await _on_trial(api)
    before = _stored(api)
    for verb in ("promote", "abort"):
        assert (await api("POST", f"{ROUTE}/{verb}", {}, **BOB))[0] == 404
    assert _stored(api) == before


async def test_an_abort_brings_back_the_good_version_with_its_login(api: Api) -> None:
    await _on_trial(api)
    await api.ok("POST", f"{ROUTE}/abort", **ANN)
    found = await api.ok("GET", "/services/a_web")
    assert found["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "web:1"
    assert not {"Rollout", "PreviousSpec"} & found.keys()
    assert tried_by_node(_stored(api)) == ["old", "new"]
    (warning,) = (await api.ok("POST", f"{ROUTE}/promote", {}, **ANN))["Warnings"]
    assert "nothing to promote" in warning


async def test_a_renewed_login_is_the_good_version_s_too(api: Api) -> None:
    await _on_trial(api)
    assert not await update(api, "a_web", ANN | _login("renewed"), lambda spec: None)
    assert account_of(_stored(api).last_good.registry_auth) == "renewed"


async def test_what_the_good_version_uses_is_not_removed(api: Api) -> None:
    await _on_trial(api)
    for path in ("/secrets/a_key", "/networks/proxy"):
        status, said = await api("DELETE", path)
        assert status >= 400
        assert "in use" in said["message"]
    before = _stored(api)
    assert (await api.ok("POST", "/shoal/secrets/a_key/versions", {"Data": "eQ=="}, **ANN))["Services"] == []
    assert _stored(api) == before
    await api.ok("GET", "/secrets/a_key.1")


async def test_a_plan_names_the_share(api: Api) -> None:
    await _on_trial(api)
    wanted = (await api.ok("GET", "/services/a_web"))["Spec"] | {"Mode": {"Replicated": {"Replicas": 5}}}
    (found,) = (await api.ok("POST", "/shoal/plan", {"Services": [wanted]}))["Services"]
    assert found["Canary"] == "1"


async def test_a_share_that_holds_nothing_back_gets_a_warning(api: Api) -> None:
    for name, replicas, warnings in (("one", 1, 1), ("two", 2, 0)):
        body = service(name, CANARY) | {"Mode": {"Replicated": {"Replicas": replicas}}}
        made = await api.ok("POST", "/services/create", body)
        assert sum("covers every replica" in each for each in made["Warnings"] or ()) == warnings


async def test_promoting_a_failed_canary_gets_a_warning(api: Api) -> None:
    await _on_trial(api)
    paused = UpdateStatus(state=UpdateState.PAUSED, message="update paused due to failure")
    await api.manager.store.update(lambda tx: tx.update(replace(_stored(api), update_status=paused)))
    (warning,) = (await api.ok("POST", f"{ROUTE}/promote", {}, **ANN))["Warnings"]
    assert "its trial has failed (update paused due to failure)" in warning


async def test_a_partial_promotion_says_that_the_deadline_still_applies(api: Api) -> None:
    await _on_trial(api)
    deadline = {"shoal.release.deadline": "10m"}
    assert not await update(api, "a_web", ANN, lambda spec: spec["Labels"].update(deadline))
    (warning,) = (await api.ok("POST", f"{ROUTE}/promote", {"To": "50%"}, **ANN))["Warnings"]
    assert "within 10m" in warning
    assert await api.ok("POST", f"{ROUTE}/promote", {}, **ANN) == {"Warnings": None}


async def test_the_good_version_with_a_restart_ends_the_trial(api: Api) -> None:
    await _on_trial(api)
    good = (await api.ok("GET", "/services/a_web"))["PreviousSpec"]["TaskTemplate"]
    assert not await update(
        api, "a_web", ANN, lambda spec: spec.update(TaskTemplate=good | {"ForceUpdate": 2})
    )
    found = await api.ok("GET", "/services/a_web")
    assert "Rollout" not in found
    assert found["Spec"]["TaskTemplate"] == found["PreviousSpec"]["TaskTemplate"] == good


@pytest.mark.parametrize(
    ("to", "share", "said"),
    [("80%", "3", "one keeps"), ("4", "100%", "ends the trial"), ("9", "100%", "ends the trial")],
)
async def test_a_promotion_never_ends_a_trial_unannounced(api: Api, to: str, share: str, said: str) -> None:
    await _on_trial(api)
    (warning,) = (await api.ok("POST", f"{ROUTE}/promote", {"To": to}, **ANN))["Warnings"]
    assert said in warning
    assert _stored(api).rollout.share == share


async def test_a_canary_that_rounds_up_to_all_gets_a_warning(api: Api) -> None:
    body = service("web", {"shoal.release.canary": "67%"}) | {"Mode": {"Replicated": {"Replicas": 3}}}
    assert "covers every replica" in str(await api.ok("POST", "/services/create", body))


async def test_scaling_to_one_says_that_the_trial_goes_on(api: Api) -> None:
    await _on_trial(api)
    for change in (
        {"Mode": {"Replicated": {"Replicas": 1}}},
        {"TaskTemplate": {"ContainerSpec": {"Image": "web:3"}}},
    ):
        found = await api.ok("GET", "/services/a_web")
        path = f"/services/a_web/update?version={found['Version']['Index']}"
        said = str(await api.ok("POST", path, found["Spec"] | change))
        assert "0 of 1 tasks run the new revision" in said
        assert "covers every replica" not in said


@pytest.mark.parametrize("kind", ["Secret", "Config"])
async def test_the_same_content_after_an_abort_is_tried_again(api: Api, kind: str) -> None:
    path = f"/{kind.lower()}s"
    made = await api.ok("POST", f"{path}/create", {"Name": "k", "Data": "eA=="})
    used = {f"{kind}ID": made["ID"], f"{kind}Name": "k", "File": {"Name": "k", "UID": "0", "GID": "0"}}
    task = {"ContainerSpec": {"Image": "web:1", f"{kind}s": [used]}}
    body = {"Name": "a_web", "Labels": CANARY, "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": 3}}}
    await api.ok("POST", "/services/create", body)
    route, data = f"/shoal{path}/k/versions", {"Data": "eQ=="}
    first = await api.ok("POST", route, data)
    await api.ok("POST", f"{ROUTE}/abort")
    assert (await api.ok("POST", route, data))["Services"] == []
    assert await api.ok("POST", f"{route}?catch_up=true", data) == first
    assert first["ID"] in str(_stored(api).spec)
    assert (await api.ok("POST", f"{route}?catch_up=true", data))["Services"] == []
