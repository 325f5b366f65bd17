"""A missing input is not a deletion: a laptop and a clone without ignored files deploy in turn."""

import os
import subprocess
from pathlib import Path

import pytest

from cluster.api.spec_json import spec_json
from cluster.inputs.specs import container_of, environment_of, files_of
from cluster.objects import Config, Secret, Service
from cluster.values.stack_label import DEFAULTS
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import Live

DEPLOY = "deploy --yes --resolve-image never"
FILES = """
name: shop
services:
  web:
    image: v1:1
    env_file: [.env, defaults, {path: own.local, required: false}]
    secrets: [key, token]
    volumes: ["./uploads:/uploads", "./conf:/conf:ro", "./mixed:/mixed", "./app.local:/app.ini"]
  proxy: {image: v1:1, deploy: {replicas: 2}, volumes: ["./certs:/certs:ro"]}
secrets:
  key: {file: key.local}
  token: {environment: TOKEN}
"""
VARIABLES = """
name: shop
services:
  web: {image: "v1:${TAG:-1}", environment: ["URL=pg://${A}@db", "MODE=${B:-dev}", TOKEN], command: run $A}
"""
BOUND = (
    "uploads/1.jpg certs/a conf/a conf/b conf/in/.gitkeep conf/in/c.local mixed/a.local mixed/b mixed/c.local"
)


def git(*arguments: str) -> None:
    subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@example.com", *arguments], check=True)


def check_out(compose: str) -> None:
    """Fill the current folder, and clone it to ../clone."""
    texts = dict.fromkeys([*BOUND.split(), "app.local", "key.local"], "text") | {
        "compose.yml": compose,
        ".gitignore": ".env\n*.local\nuploads/\ncerts/\ncompose.override.yml\n",
        ".env": "A=1\nB=2\nTOKEN=hidden\nTAG=2\n",
        "defaults": "LEVEL=low",
        "own.local": "LEVEL=low\nOWN=1",
    }
    for name, text in texts.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    Path("key.local").chmod(0o600)
    for command in ("init -q", "add .", "commit -qm first", "clone -q . ../clone"):
        git(*command.split())


@pytest.fixture
def shoal(
    live: Live, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    (tmp_path / "laptop").mkdir()
    monkeypatch.chdir(tmp_path / "laptop")
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # time flies here
    monkeypatch.setattr("shoal.commands.stacks.volumes._look_up", lambda *_: [])  # no node lists volumes
    return Shell(live, monkeypatch, capsys)


def given(live: Live) -> set[str]:
    spec = live.service("web").spec
    return {*environment_of(spec).values(), *files_of(spec)}


@pytest.mark.parametrize("cluster", ["current", "unrecorded"])
async def test_a_clone_keeps_what_its_missing_files_gave(
    shoal: Shell, monkeypatch: pytest.MonkeyPatch, cluster: str
) -> None:
    check_out(FILES)
    if cluster == "current":
        Path("own.local").write_text("LEVEL=high")
    else:
        monkeypatch.setattr("manager.deployments.inputs.records_after", lambda *_: {})
    await shoal.deploy()
    os.chdir("../clone")
    cloned = await shoal.deploy()
    assert cloned["Status"] == "unchanged", cloned["Plan"]
    for name in (".env", "key.local", "TOKEN", "uploads", "conf", "mixed", "app.local", "certs"):
        assert f" {name} is missing" in cloned["Told"]
    assert "hidden" not in cloned["Told"]
    assert "no longer mounted" not in cloned["Told"]


async def test_deletions_go_through_and_the_record_follows_a_rollback(shoal: Shell, live: Live) -> None:
    check_out(FILES)
    await shoal("env set BANNER=hello")
    await shoal.deploy()
    whole = given(live)
    Path(".env").write_text("A=1\nTOKEN=hidden\nTAG=2\n")
    Path("mixed/a.local").unlink()
    await shoal.deploy()
    assert whole - given(live) == {"B=2", "/mixed/a.local"}
    await live.roll_back()
    os.chdir("../clone")
    assert (await shoal.deploy())["Status"] == "unchanged"
    assert "key.local is missing" in (await shoal("compose config -q")).err
    await shoal("env rm BANNER")
    git("rm", "-q", "conf/b")
    await shoal.deploy("--drop-input ./uploads")
    assert whole - given(live) == {"BANNER=hello", "/conf/b", "/uploads/1.jpg"}
    shown = (await live.api.ok("GET", "/shoal/stacks/shop"))["Inputs"]["shop_web"]
    assert next(each for each in shown if each["Name"] == "conf")["Feeds"]["/conf/a"] == ["git"]
    assert "hidden" not in str(shown)


async def test_production_keeps_the_values_of_the_env_file_that_it_no_longer_reads(
    shoal: Shell, live: Live
) -> None:
    check_out(FILES)
    await shoal.deploy()
    whole = given(live)
    await shoal("env set -e production A=new")
    await shoal.deploy("-e production")
    assert whole ^ given(live) == {"A=1", "A=new"}
    Path("compose.yml").write_text(
        FILES.replace("  proxy:", "  new: {image: v1:1, env_file: .env}\n  proxy:")
    )
    assert "B, TAG, TOKEN of shop_new" in (await shoal.deploy("-e production", code=1))["Error"]


async def test_one_refusal_names_all_missing_inputs_and_its_advice_works(shoal: Shell, live: Live) -> None:
    check_out(VARIABLES)
    Path("compose.override.yml").write_text("services: {web: {user: app}}")
    await shoal.deploy()
    os.chdir("../clone")
    refused = await shoal(DEPLOY)
    assert refused.code == 1
    for name in ("A", "B", "TAG", "TOKEN", "compose.override.yml"):
        assert f"{name} is " in refused.err
    await shoal.follow(refused, "B=VALUE")
    await shoal.follow(refused)
    assert given(live) == {"URL=pg://@db", "MODE=VALUE"}
    await shoal("env rm B")
    await shoal.deploy()
    assert "MODE=dev" in given(live)


async def test_clients_that_report_nothing_blank_no_variable(shoal: Shell, live: Live) -> None:
    check_out(VARIABLES)
    await shoal.deploy()
    whole, service = given(live), live.service("web")
    from_file = spec_json(service.spec)
    del from_file["Labels"][DEFAULTS]
    from_file["TaskTemplate"]["ContainerSpec"]["Env"] = ["MODE=dev", "TOKEN", "URL=pg://@db"]
    answer = await live.api.ok("POST", f"/services/{service.id}/update?version={service.version}", from_file)
    assert "keeps its environment.MODE, environment.TOKEN, environment.URL" in answer["Warnings"][0]
    os.chdir("../clone")
    Path("compose.yml").write_text(VARIABLES.replace("name: shop", ""))
    warned = await shoal("stack deploy --wait --resolve-image never compose.yml shop")
    assert "unset on this client: A, B, TAG, TOKEN" in warned.err
    assert live.images() == {"web": {"v1:2"}}
    assert given(live) == whole
    assert container_of(live.service("web").spec).args == ["run", "1"]
    assert "pg:" not in str(await live.api.ok("GET", "/shoal/stacks/shop"))


async def test_a_clone_changes_no_expiry_and_prunes_no_profile(shoal: Shell, live: Live) -> None:
    check_out(
        "name: shop\nx-shoal: {expires: '${DAYS:-1}d'}\n"
        "services: {web: {image: 'v1:1'}, tool: {image: 'v1:1', profiles: [tools]}}"
    )
    Path(".env").write_text("DAYS=300\nCOMPOSE_PROFILES=tools")
    await shoal.deploy()
    os.chdir("../clone")
    refused = await shoal(f"{DEPLOY} --prune")
    assert "DAYS is not set" in refused.err
    await shoal.follow(refused)
    assert live.images().keys() == {"web", "tool"}


OPTIONAL = """
name: shop
services:
  web:
    image: v1:1
    env_file: [{path: own.local, required: false}]
    environment: ["MODE=${B:-dev}"]
    volumes: ["./conf:/conf:ro"]
"""


@pytest.mark.parametrize("event", ["old commit", "renamed service"])
async def test_what_no_longer_runs_stops_a_clone(shoal: Shell, event: str) -> None:
    check_out(OPTIONAL)
    await shoal.deploy()
    os.chdir("../clone")
    if event == "old commit":
        Path("compose.yml").write_text(OPTIONAL.partition("    env_file")[0])
        await shoal.deploy()
        git("checkout", "-q", ".")
    else:
        Path("compose.yml").write_text(OPTIONAL.replace("web:", "app:").replace(":/conf", ":/etc/app"))
    refused = await shoal(f"{DEPLOY} --prune")
    for name in ("variable B", "LEVEL, OWN", "/in/c.local"):
        assert name in refused.err
    await shoal.follow(refused)
    assert (await shoal.deploy())["Status"] == "unchanged"


async def test_a_clone_keeps_inputs_whose_paths_change(shoal: Shell, live: Live) -> None:
    check_out(FILES)
    await shoal.deploy()
    whole = given(live)
    os.chdir("../clone")
    git("mv", "conf", "etc")
    moved = FILES.replace("./conf", "./etc").replace("own.", "my.").replace("key.", "new.")
    Path("compose.yml").write_text(moved.replace(".env", "../.env"))
    await shoal.deploy()
    assert given(live) == whole
    assert (await shoal.deploy())["Status"] == "unchanged"


async def test_a_secret_neither_becomes_a_variable_nor_goes_back_silently(shoal: Shell, live: Live) -> None:
    check_out(FILES)
    Path(".env").unlink()
    os.utime("key.local", (1, 1))
    await shoal("env set TOKEN=hidden")
    await shoal.deploy()
    assert "TOKEN=hidden" not in given(live)
    os.chdir("../clone")
    Path("key.local").write_text("rotated")
    assert "is older" not in str(await shoal.deploy())
    os.chdir("../laptop")
    assert "key.local is older" in str(await shoal.deploy())


async def test_a_line_that_another_checkout_brings_back_is_kept(shoal: Shell, live: Live) -> None:
    check_out(OPTIONAL.replace("${B:-dev}", "dev"))
    for folder, text in (("laptop", "A=1"), ("laptop", ""), ("clone", "A=2"), ("laptop", "")):
        os.chdir(f"../{folder}")
        Path("own.local").write_text(text)
        deployed = await shoal.deploy()
    assert "another checkout has deployed or brought back" in deployed["Told"]
    assert "A=2" in given(live)


async def test_the_value_of_a_retired_secret_stays_out(shoal: Shell, live: Live) -> None:
    check_out(FILES)
    Path(".env").unlink()
    await shoal("env set TOKEN=hidden")
    await shoal.deploy()
    Path("compose.yml").write_text(FILES.replace(", token]", "]").partition("  token:")[0])
    assert "have been used for secrets: TOKEN" in (await shoal.deploy())["Told"]
    assert (await shoal.deploy())["Status"] == "unchanged"
    assert "TOKEN=hidden" not in given(live)


@pytest.mark.parametrize(("keeper", "first", "second"), [("-e pr-*", "-e pr-1", "-e pr-2"), ("", "", "")])
async def test_a_kept_value_stays_secret_in_a_new_stack(
    shoal: Shell, live: Live, keeper: str, first: str, second: str
) -> None:
    retired = "name: shop\nservices:\n  web:\n    image: v1:1\n    env_file: .env\n"
    retired = "x-shoal: {environments: {pr-*: {}}}\n" + retired
    check_out(retired + "secrets: {for_builds: {environment: TOKEN}}")
    Path(".env").unlink()
    await shoal(f"env set {keeper} TOKEN=hidden")
    assert (await shoal(f"{DEPLOY} {first}")).code == 0
    assert (await shoal(f"compose {first} down -v -y")).code == 0
    await shoal(f"env set {keeper} TOKEN=rotated")
    for addition in ("", "    environment: [TOKEN]"):
        Path("compose.yml").write_text(retired + addition)
        assert (await shoal(f"{DEPLOY} {second}")).code == 0
        (service,) = live.view.all(Service)
        assert ("TOKEN" in environment_of(service.spec)) == bool(addition)


@pytest.mark.parametrize("services", ["", "web"])
async def test_down_in_a_clone_loses_nothing(shoal: Shell, live: Live, services: str) -> None:
    check_out(FILES)
    await shoal.deploy()
    whole, secrets = given(live), list(live.view.all(Secret))
    os.chdir("../clone")
    Path("own.local").write_text("OWN=")
    for _ in range(2):
        assert (await shoal(f"compose down {services}")).code == 0
    await shoal.deploy("proxy")
    await shoal.deploy()
    assert (given(live), list(live.view.all(Secret))) == (whole, secrets)
    os.chdir("../laptop")
    assert (await shoal.deploy())["Status"] == "unchanged"
    await shoal("compose down")
    assert "will not keep .env" in (await shoal("compose down -v -y")).err
    assert not live.view.count(Secret) + live.view.count(Config)


async def test_down_keeps_a_value_that_no_release_has(shoal: Shell, live: Live) -> None:
    check_out(OPTIONAL.partition("    environment")[0])
    await shoal.deploy()
    service = live.service("web")
    by_hand = spec_json(service.spec)
    by_hand["TaskTemplate"]["ContainerSpec"]["Env"] = ["LEVEL=low", "OWN=rotated"]
    await live.api.ok("POST", f"/services/{service.id}/update?version={service.version}", by_hand)
    os.chdir("../clone")
    await shoal("compose down")
    await shoal.deploy()
    assert "OWN=rotated" in given(live)


async def test_down_keeps_a_config_that_a_variable_has_filled(shoal: Shell, live: Live) -> None:
    check_out("name: shop\nservices: {web: {image: 'v1:1', configs: [a]}}\nconfigs: {a: {content: x$A}}")
    await shoal.deploy()
    os.chdir("../clone")
    assert "keeps its copy of A " in (await shoal("compose down")).err
    assert "A is not set" in (await shoal(DEPLOY)).err
    assert (await shoal("rollback --yes --release 1")).code == 0
    assert live.images() == {"web": {"v1:1"}}


async def test_an_empty_line_stops_a_service_that_has_no_value_to_keep(shoal: Shell) -> None:
    compose = OPTIONAL.partition("    environment")[0]
    check_out(compose)
    Path("own.local").write_text("BLANK=\nOWN=1")
    await shoal.deploy()
    os.chdir("../clone")
    Path("own.local").write_text("BLANK=\nOWN=")
    Path("compose.yml").write_text(compose.replace("web:", "app:"))
    refused = await shoal(DEPLOY)
    assert "changes OWN of shop_app" in refused.err
    await shoal.follow(refused)


async def test_a_fresh_copy_of_a_stale_file_is_known_by_its_content(shoal: Shell) -> None:
    check_out(FILES.replace("    secrets:", "    command: run $A\n    secrets:"))
    for folder, value in (("laptop", "old"), ("laptop", "new"), ("clone", "old")):
        os.chdir(f"../{folder}")
        for name in (".env", "key.local", "app.local"):
            Path(name).write_text(f"A={value}\nTOKEN={value}")
        warnings = str((await shoal.deploy())["Warnings"])
        for name in (".env", "key.local", "app.local", "A", "TOKEN"):
            assert (f" {name} sets " in warnings) == (folder == "clone"), name


async def test_a_copied_example_blanks_nothing(shoal: Shell, live: Live) -> None:
    check_out(OPTIONAL)
    await shoal.deploy()
    for folder in ("laptop", "clone"):
        os.chdir(f"../{folder}")
        Path(".env").write_text("B=")
        Path("own.local").write_text("OWN=")
    refused = await shoal(DEPLOY)
    assert "B is empty here" in refused.err
    await shoal.follow(refused)
    assert "OWN=1" in given(live)
    os.chdir("../laptop")
    await shoal.deploy()
    assert "OWN=" in given(live)


async def test_what_a_rollback_undid_stops_nobody(shoal: Shell, live: Live) -> None:
    check_out(OPTIONAL)
    Path(".env").unlink()
    await shoal("env set B=2")
    await shoal.deploy()
    whole = given(live)
    await shoal("env rm B")
    Path("own.local").write_text("LEVEL=low\nOWN=1\nNEW=1")
    Path("conf/new.local").write_text("text")
    await shoal.deploy()
    await live.roll_back()
    os.chdir("../clone")
    await shoal.deploy()
    assert whole ^ given(live) == {"MODE=2", "MODE=dev"}


async def test_only_what_is_named_is_dropped(shoal: Shell, live: Live) -> None:
    compose = OPTIONAL.replace("${B:-dev}", "dev")
    check_out(compose)
    await shoal.deploy()
    whole = given(live)
    os.chdir("../clone")
    Path("compose.yml").write_text(compose.replace("web:", "web: &web") + "  new: *web")
    refused = await shoal(DEPLOY)
    for _ in range(2):
        await shoal.follow(refused)
        assert given(live) == whole
    for _ in range(2):
        deployed = await shoal.deploy("--drop-input OWN --drop-input conf/in/c.local --drop-input typo")
        assert whole - given(live) == {"OWN=1", "/conf/in/c.local"}
        (ignored,) = (each for each in deployed["Warnings"] if "no effect" in each)
        assert "typo" in ignored


async def test_a_stale_env_file_warns_and_the_newer_one_repairs_it(shoal: Shell, live: Live) -> None:
    check_out(OPTIONAL.replace("${B:-dev}", "dev"))
    await shoal.deploy()
    os.utime(Path("own.local").rename("../clone/own.local"), (1, 1))
    Path("own.local").write_text("OWN=rotated")
    await shoal.deploy()
    rotated = given(live)
    os.chdir("../clone")
    assert "LEVEL, OWN of shop_web may return" in str(await shoal.deploy())
    os.chdir("../laptop")
    assert "is older" not in str(await shoal.deploy())
    assert given(live) == rotated


async def test_a_rollback_to_a_clone_s_release_brings_its_kept_secret_back(shoal: Shell, live: Live) -> None:
    check_out(FILES)
    await shoal.deploy()
    kept = container_of(live.service("web").spec).secrets
    os.chdir("../clone")
    Path("compose.yml").write_text(FILES.replace("v1:1", "v2:1"))
    await shoal.deploy()
    os.chdir("../laptop")
    Path("key.local").write_text("rotated")
    await shoal.deploy()
    assert container_of(live.service("web").spec).secrets != kept
    await live.roll_back()
    assert container_of(live.service("web").spec).secrets == kept
    assert live.images()["web"] == {"v2:1"}


async def test_bytecode_is_no_input(shoal: Shell, live: Live) -> None:
    check_out(FILES)
    (cache := Path("conf/__pycache__")).mkdir()
    (cache / "a.pyc").write_text("compiled")
    await shoal.deploy()
    os.chdir("../clone")
    cloned = await shoal.deploy()
    assert cloned["Status"] == "unchanged"
    assert "a.pyc" not in cloned["Told"]
