"""A plan is a short diff in the file's own words, and shows no confidential value."""

import json
from typing import Any

import pytest

from cluster.objects import DeploymentStep
from cluster.objects.deployment import FieldChange, StepAction
from manager.deployments.plan_text import MAX_STEPS, plan_lines
from manager.planning.file_keys import label_key
from tests.unit.deployments.live import Json, Live, migration, service
from tests.unit.deployments.shop import preview, secret, shop, with_secret


async def by_hand(live: Live, name: str, **container: Any) -> None:
    stored = await live.api.ok("GET", f"/services/shop_{name}")
    stored["Spec"]["TaskTemplate"]["ContainerSpec"] |= container
    path = f"/services/shop_{name}/update?version={stored['Version']['Index']}"
    await live.api.ok("POST", path, stored["Spec"])
    await live.run(20)


async def test_a_release_is_a_few_lines_in_the_order_of_its_steps(live: Live) -> None:
    await live.deploy(*shop(), service("old"))
    assert (await preview(live, *shop()))["Lines"] == []
    assert (await preview(live, *shop("v2"), service("new"), Prune=True))["Lines"] == [
        "+ service shop_new",
        "~ migration shop_migrate (runs before the services are updated)",
        "    image: v1 → v2",
        "~ service shop_web (starts the new task first)",
        "    image: v1 → v2",
        "~ service shop_worker (the old task stops first: new connections wait up to 60 s)",
        "    image: v1 → v2",
        "- service shop_old (is removed)",
        "Unchanged: 1 service",
    ]


async def test_variables_are_named_and_no_confidential_value_is_shown(live: Live) -> None:
    def web(word: str, env: list[str], replicas: int) -> Json:
        container = {
            "Env": env,
            "Args": ["run", word],
            "Labels": {"auth": word},
            "Healthcheck": {"Test": ["CMD", word]},
        }
        labels = {"shoal.ready.cmd": word, "shoal.http.host": f"v{replicas}.example", "shoal.http.port": "80"}
        log = {"LogDriver": {"Name": "json-file", "Options": {"tag": word}}}
        return service("web", Container=container, Spec={"Labels": labels}, Template=log, replicas=replicas)

    await live.deploy(web("hunter1", ["A=hunter1", "KEY=hunter1", "OLD=hunter1", "SAME=hunter"], 1))
    plan = await preview(live, web("hunter2", ["A=hunter2", "KEY=", "NEW=hunter2", "SAME=hunter"], 2))
    assert "hunter" not in json.dumps(plan)
    assert plan["Lines"] == [
        "~ service shop_web (starts the new task first)",
        "    x-shoal.http.host: v1.example → v2.example",
        "    x-shoal.ready.cmd: changed",
        "    labels: changed auth",
        "    command: changed",
        "    environment: emptied KEY; removed OLD; changed A; added NEW",
        "    healthcheck.test: changed",
        "    logging.options: changed tag",
        "    deploy.replicas: 1 → 2",
    ]


async def test_a_change_by_hand_is_named_also_after_a_deployment_of_other_services(live: Live) -> None:
    await live.deploy(service("web"), service("worker"))
    await by_hand(live, "web", Env=["HOTFIX=1"])
    await live.deploy(service("worker", "v2"))
    plan = await preview(live, service("web", "v2"))
    assert plan["Lines"][1:] == [
        "    image: v1 → v2",
        "    environment: removed HOTFIX (reverts a manual change)",
    ]
    assert plan["Warnings"] == [
        "service shop_web was changed manually, and this deployment reverts the changes to: environment "
        "HOTFIX"
    ]
    assert (await preview(live, service("web", Container={"Env": ["HOTFIX=1"]})))["Warnings"] == []


async def test_a_rotation_and_a_services_own_rollback_are_no_hand(live: Live) -> None:
    back = {"UpdateConfig": {"FailureAction": "rollback", "Parallelism": 1}}
    await live.deploy(with_secret("web", Spec=back), **secret("one"), Defaults="plain")
    await live.deploy(**secret("two"))
    assert (await live.deploy(with_secret("web", "crash", Spec=back)))["Status"] == "rolled-back"
    plan = await preview(live, with_secret("web", "v3", Spec=back), **secret("three"))
    assert plan["Warnings"] == []
    assert plan["Lines"][-2:] == ["    image: v1 → v3", "    secrets: changed shop_key (new content)"]


async def test_opting_in_is_one_line(live: Live) -> None:
    await live.deploy(service("web", port=80), migration(), Defaults="plain")
    lines = (await preview(live, service("web", port=80), Defaults="safe"))["Lines"]
    assert lines == [
        "The stack starts using the safe defaults.",
        "~ service shop_web (starts the new task first)",
    ]


def test_a_large_plan_is_bounded_and_shows_what_is_removed() -> None:
    changes = tuple(FieldChange(field=f"key{n % 50}", key=f"N{n}\n\x1b[2J") for n in range(2000))
    steps = [
        DeploymentStep(id=str(n), name=f"s{n}", action=StepAction.UPDATE, changes=changes) for n in range(999)
    ]
    lines = plan_lines([*steps, DeploymentStep(id="last", name="db", action=StepAction.REMOVE)])
    assert len(lines) < 13 * MAX_STEPS
    assert all(len(line) < 300 and line.isprintable() for line in lines)
    assert lines[-2:] == ["- service db (is removed)", "… and 960 services to update"]


@pytest.mark.parametrize("key", ["http.host", "http.adm.host", "http.hosting.host", "http.adm.port"])
def test_a_named_route_has_the_key_of_the_file(key: str) -> None:
    assert label_key(f"shoal.{key}") == (f"x-shoal.{key}", "")
