"""The lists, plans, profiles, logins and warnings of the stack commands, against the real API."""

import base64
import json
from pathlib import Path

import pytest

from cluster.objects import Secret, Service
from cluster.spec.payload import payload_bytes
from cluster.volumes.empty_volumes import FLAG
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import Live
from tests.unit.deployments.stack_data import change

FILE = "services: {web: {image: 'v1:1', depends_on: [db]}, db: {image: 'v1:1'}}"
DEPLOY = "stack deploy --wait --resolve-image never compose.yml shop"


def write(text: str) -> None:
    Path("compose.yml").write_text(text)


def names(live: Live) -> list[str]:
    return sorted(each.spec.name for each in live.view.all(Service))


@pytest.fixture
def shoal(
    live: Live, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # time flies here
    write(FILE)
    return Shell(live, monkeypatch, capsys)


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str]]:
    """Stand in for a registry that wants a login, and note each question's image and login."""
    questions = []

    def manifest_of(engine: Engine, image: str, auth: str) -> object:
        questions.append((image, auth))
        if not auth:
            raise EngineError(401, "log in")
        return {"Descriptor": {"digest": "sha256:" + "a" * 64}}

    for module in ("client.pinning", "deploy.registries"):
        monkeypatch.setattr(f"shoal.{module}.manifest_of", manifest_of)
    return questions


def log_in() -> None:
    auths = {"https://index.docker.io/v1/": {"auth": base64.b64encode(b"me:secret").decode()}}
    Path("config.json").write_text(json.dumps({"auths": auths}))


async def test_a_stack_is_listed_and_removed_in_order(shoal: Shell) -> None:
    await shoal(DEPLOY)
    assert (await shoal("stack ls")).out.splitlines() == ["NAME      SERVICES", "shop      2"]
    assert json.loads((await shoal("stack ls --format json")).out) == [{"Name": "shop", "Services": 2}]
    listed = (await shoal("stack services shop")).out.splitlines()[1:]
    assert [line.split()[1] for line in listed] == ["shop_db", "shop_web"]
    removed = (await shoal("stack rm --wait shop")).out.splitlines()
    assert removed[:2] == ["service shop_web: removed", "service shop_db: removed"]
    for verb in ("rm", "ps", "services"):
        ended = await shoal(f"stack {verb} other")
        assert (ended.code, ended.err) == (1, "shoal: nothing found in stack: other\n")


async def test_plans_change_nothing(shoal: Shell, live: Live) -> None:
    await shoal(DEPLOY)
    before = {each.id: each.spec for each in live.view.all(Service)}
    for line in ("plan stack compose.yml shop", "stack deploy --dry-run compose.yml shop"):
        assert (await shoal(line)).out.count("would stay as it is") == 2
    for line in ("update shop_db --replicas 4", "rm shop_db", "create --no-resolve-image --name shop_new v1"):
        ended = await shoal(f"plan service {line}")
        assert ended.code == 0, ended.err
        assert "would" in ended.out
    write(FILE.replace("[db]", "{db: {condition: service_completed_successfully}}"))
    assert "runs again even if it has completed" in (await shoal("plan stack compose.yml shop")).out
    assert {each.id: each.spec for each in live.view.all(Service)} == before


async def test_a_plan_resolves_images_only_when_asked(shoal: Shell, asked: list[tuple[str, str]]) -> None:
    assert (await shoal("plan stack compose.yml shop")).code == 0
    assert asked == []
    assert "--with-registry-auth" in (await shoal("plan stack --resolve-image always compose.yml shop")).err


async def test_a_login_goes_with_each_service(shoal: Shell, live: Live, asked: list[tuple[str, str]]) -> None:
    log_in()
    assert (await shoal("stack deploy --wait --with-registry-auth compose.yml shop")).code == 0
    assert {json.loads(base64.urlsafe_b64decode(auth))["password"] for _, auth in asked} == {"secret"}
    assert all(each.registry_auth for each in live.view.all(Service))
    assert (await shoal("service refresh-auth shop_web")).code == 0
    Path("config.json").unlink()
    assert "`docker login`" in (await shoal("service refresh-auth shop_web")).err


async def test_a_pull_policy_decides_which_tags_are_resolved(
    shoal: Shell, asked: list[tuple[str, str]]
) -> None:
    log_in()
    services = (
        f"{each}: {{image: '{each[0]}:1', pull_policy: {each}}}" for each in ("always", "missing", "never")
    )
    write(f"services: {{{', '.join(services)}}}")
    for resolve in ("changed", "changed", "never"):
        await shoal.deploy(f"--resolve-image {resolve}")
    assert [image for image, _ in asked] == ["a:1", "m:1", "a:1"]


async def test_a_profile_keeps_a_service_out_but_never_prunes_it(shoal: Shell, live: Live) -> None:
    write(FILE.replace("depends_on", "profiles: [front], depends_on"))
    await shoal(DEPLOY)
    assert names(live) == ["shop_db"]
    await shoal(f"{DEPLOY} --profile front")
    assert (await shoal(f"{DEPLOY} --prune")).code == 0
    assert names(live) == ["shop_db", "shop_web"]


async def test_compose_s_variable_removes_orphans(shoal: Shell, live: Live) -> None:
    await shoal.deploy()
    write("services: {db: {image: 'v1:1'}}")
    await shoal.deploy(code=2, COMPOSE_REMOVE_ORPHANS="ture")
    await shoal.deploy(COMPOSE_REMOVE_ORPHANS="false")
    assert names(live) == ["shop_db", "shop_web"]
    Path(".env").write_text("COMPOSE_REMOVE_ORPHANS=True\r\n")
    await shoal.deploy()
    assert names(live) == ["shop_db"]


async def test_a_command_gives_a_secret_its_value_unseen(shoal: Shell, live: Live) -> None:
    Path("store").write_text("s3cr3t\n")
    write(FILE + "\nsecrets: {key: {x-shoal: {command: cat store}}}")
    ended = await shoal(f"{DEPLOY} --allow-commands")
    assert [payload_bytes(each.spec.data) for each in live.view.all(Secret)] == [b"s3cr3t"]
    assert "s3cr3t" not in ended.out + ended.err


async def test_an_empty_volume_in_place_of_data_needs_the_flag(shoal: Shell, live: Live) -> None:
    text = "services: {db: {image: 'v1:1', volumes: ['%s:/d']}}\nvolumes: {data: {}, new: {}}"
    write(text % "data")
    await shoal.deploy()
    await change(live, "host1", local_volumes={"shop_data": 1})
    write(text % "new")
    for line in ("plan stack compose.yml shop", DEPLOY):
        refused = await shoal(line)
        assert (refused.code, live.service("db").spec.task_template.mounts[0].source) == (1, "shop_data")
        assert FLAG in refused.err
    done = await shoal(f"{DEPLOY} -q {FLAG}")
    assert done.code == 0, done.err
    assert "empty volume shop_new" in done.err


async def test_failovers_of_its_volumes_are_told_before_the_question_and_after_a_stack_deploy(
    shoal: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    volumes = [
        {"Services": [name], "Problems": [{"Kind": "failover", "Message": f"<{name}>", "Advice": ""}]}
        for name in ("shop_db", "other_db")
    ]
    get = Engine.get
    monkeypatch.setattr(
        Engine,
        "get",
        lambda self, path, **query: volumes if path == "/shoal/volumes" else get(self, path, **query),
    )
    write("services: {db: {image: 'v1:1', volumes: ['data:/d']}}\nvolumes: {data: {driver: shoal}}")
    for line, code in (("deploy -p shop --resolve-image never", 2), (DEPLOY.replace("--wait", "-q"), 0)):
        ended = await shoal(line)
        assert ended.code == code, ended.err
        assert "warning: <shop_db>" in ended.err
        assert "other_db" not in ended.err
