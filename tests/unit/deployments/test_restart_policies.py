"""A file that names no restart policy takes no restarts away, unless it has named one before."""

from pathlib import Path

import pytest

from cluster.api.spec_json import spec_json
from cluster.spec import effective
from cluster.values.stack_label import STACK
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.other_clients import write

NOTE = "`restart` is not set"
ALWAYS = "restart: always"


@pytest.fixture
def shoal(live, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)
    return Shell(live, monkeypatch, capsys)


def save(keys="", image="v1", more=""):
    Path("compose.yml").write_text(f"services:\n  web:\n    image: {image}:1\n    {keys}\n{more}")


async def deploy(shoal, keys="", image="v1", arguments="", more=""):
    """Return the service's restart condition afterwards, which the plan must have told."""
    save(keys, image, more)
    told = (await shoal.deploy(f"--all-notes {arguments}"))["Told"]
    assert (NOTE in told) == (condition(shoal) == "none" and "restart" not in keys), told
    return condition(shoal)


def condition(shoal):
    return effective.restart_policy(shoal.live.service("web").spec.task_template.restart_policy).condition


async def typed(shoal, line):
    ended = await shoal(line)
    assert ended.code == 0, ended.err


async def as_docker(shoal, replicas=1, **template):
    spec = {
        "Name": "shop_web",
        "Labels": {STACK: "shop"},
        "TaskTemplate": {"ContainerSpec": {"Image": "v1:1"}, **template},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }
    status, answer = await write(shoal.live, spec)
    assert status in (200, 201), answer
    await shoal.live.run(1)


async def update_by_hand(shoal, policy):
    spec = spec_json(shoal.live.service("web").spec)
    spec["TaskTemplate"]["RestartPolicy"] = policy
    assert (await write(shoal.live, spec))[0] == 200
    await shoal.live.run(20)


async def test_a_swarm_stack_keeps_its_restarts_through_all_releases(shoal, tmp_path_factory, monkeypatch):
    await as_docker(shoal)
    assert await deploy(shoal) == "any"
    assert (await shoal.deploy())["Status"] == "unchanged"
    monkeypatch.chdir(tmp_path_factory.mktemp("clone"))
    assert await deploy(shoal, image="v2", arguments="--take-over") == "any"
    await typed(shoal, "rollback --stack shop --yes")
    save(image="v3", more="name: shop\n")
    await typed(shoal, "compose up -d")
    assert (condition(shoal), shoal.live.service("web").spec.task_template.image) == ("any", "v3:1")


@pytest.mark.parametrize("keys", ["", ALWAYS])
async def test_so_does_one_of_stack_deploy(shoal, keys):
    save(keys)
    await typed(shoal, "stack deploy -c compose.yml --resolve-image never shop")
    assert await deploy(shoal) == "any"


async def test_so_does_a_service_that_is_scaled_to_zero(shoal):
    await as_docker(shoal, 0, RestartPolicy={"Condition": "on-failure"})
    assert await deploy(shoal, "deploy: {replicas: 0}") == "on-failure"
    assert await deploy(shoal, "deploy: {replicas: 1}") == "on-failure"


async def test_a_new_service_has_none_until_somebody_sets_a_policy(shoal):
    assert await deploy(shoal) == "none"
    await update_by_hand(shoal, {"Condition": "on-failure", "MaxAttempts": 7})
    for image in ("v2", "v3"):
        assert await deploy(shoal, image=image) == "on-failure"
    assert shoal.live.service("web").spec.task_template.restart_policy.max_attempts == 7
    assert await deploy(shoal, 'restart: "no"') == "none"


@pytest.mark.parametrize(
    "keys", [ALWAYS, "deploy: {restart_policy: {delay: 1s}}", "deploy: {restart_policy: {max_attempts: 3}}"]
)
async def test_a_file_that_loses_its_policy_ends_the_restarts(shoal, keys):
    await as_docker(shoal)
    assert await deploy(shoal) == "any"
    assert await deploy(shoal, keys) == "any"  # `restart: always` changes no service
    assert (await shoal.deploy())["Status"] == "unchanged"
    assert await deploy(shoal) == "none"


@pytest.mark.parametrize("policy", [{"Condition": "on-failure"}, None])
async def test_but_not_those_that_another_client_has_set_since(shoal, policy):
    await deploy(shoal, ALWAYS)
    await update_by_hand(shoal, policy)
    assert await deploy(shoal) != "none"


@pytest.mark.parametrize(("earlier", "expected"), [("", "any"), (ALWAYS, "none")])
async def test_after_a_rollback_the_file_of_its_release_counts(shoal, earlier, expected):
    await as_docker(shoal, RestartPolicy={"Condition": "any"})
    await deploy(shoal, earlier)
    await deploy(shoal, ALWAYS, "v2")
    await typed(shoal, "rollback --stack shop --yes")
    assert await deploy(shoal, image="v3") == expected


async def test_the_note_names_only_the_services_without_restarts(shoal):
    await as_docker(shoal)
    save(more="  new: {image: 'v1:1'}\n")
    (note,) = (each for each in (await shoal.deploy())["Notes"] if NOTE in each)
    assert "services.new" in note
    assert "web" not in note
    assert shoal.live.service("new").spec.task_template.restart_policy.condition == "none"
