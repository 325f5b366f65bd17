"""`shoal deploy`, `stack deploy` and `plan stack` against the real API and controllers."""

import json
import subprocess
from pathlib import Path

import pytest

from cluster.api.deployments import MAX_BYTES
from cluster.objects import Deployment, Secret, Service
from cluster.values.stack_label import DEFAULTS
from manager.api.app import MAX_BODY
from manager.serving.guard import Bounds
from shoal.deploy.checkout.commits import commit_of
from tests.unit.deployments.command_line import Ended, Shell
from tests.unit.deployments.live import PATH, Live

SHOP = """
services:
  web:
    image: "${WEB:-v1}:1"
    ports: ["80:80"]
    depends_on: {migrate: {condition: service_completed_successfully}, db: {condition: service_started}}
  migrate: {image: "${MIGRATE:-v1}:1"}
  worker: {image: "${WORKER:-v1}:1", secrets: [key]}
  db: {image: "${DB:-v1}:1"}
secrets:
  key: {environment: KEY}
"""
STACK_DEPLOY = "stack deploy --resolve-image never compose.yml shop"


def write(text: str, name: str = "compose.yml") -> None:
    Path(name).write_text(text)


@pytest.fixture
def shoal(
    live: Live, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # time flies here
    write(SHOP)
    return Shell(live, monkeypatch, capsys)


async def test_a_bad_release_takes_the_whole_stack_back(shoal: Shell, live: Live) -> None:
    first = await shoal("deploy -p shop --yes --resolve-image never")
    assert "Stack shop is deployed.\n" in first.out
    assert first.out.endswith("\nRelease 1.\n")
    same = await shoal.deploy()
    assert (same["Status"], same["Release"], same["Plan"]) == ("unchanged", 1, ["Nothing would change."])
    bad = await shoal.deploy(code=3, WEB="crash", WORKER="v2", MIGRATE="v2")
    assert (bad["Status"], bad["Release"]) == ("rolled-back", 2)
    assert "Not undone: the changes made by shop_migrate" in bad["Error"]
    assert "Running (responses not checked)" in bad["Error"]
    assert live.images() == {"web": {"v1:1"}, "worker": {"v1:1"}, "db": {"v1:1"}}


async def test_a_plain_stack_becomes_safe_unless_its_file_says_plain(shoal: Shell, live: Live) -> None:
    async def is_safe() -> bool:
        labelled = {DEFAULTS in live.service(name).spec.labels for name in ("web", "worker", "db")}
        safe = (await live.api.ok("GET", PATH))["Safe"]
        assert labelled == {safe}
        return bool(safe)

    await shoal(f"{STACK_DEPLOY} --wait")
    await shoal.deploy("worker", WORKER="v2")
    assert not await is_safe(), "the other services would have stayed unprotected"
    write(SHOP + "x-shoal: {defaults: plain}")
    await shoal.deploy()
    assert not await is_safe()
    write(SHOP)
    assert (await shoal.deploy())["Told"].count("defaults: plain") == 1
    assert await is_safe()
    assert "defaults: plain" not in (await shoal.deploy(WEB="v2"))["Told"]


async def test_one_service_is_deployed_and_its_release_has_the_whole_stack(shoal: Shell, live: Live) -> None:
    await shoal.deploy("web")
    assert live.images() == {"web": {"v1:1"}, "db": {"v1:1"}}
    await shoal.deploy()
    new = {"WEB": "v2", "MIGRATE": "v2", "WORKER": "v2", "DB": "v2", "KEY": "two"}
    await shoal.deploy("--prune web", **new)
    assert live.images() == {"web": {"v2:1"}, "worker": {"v1:1"}, "db": {"v1:1"}}
    assert live.starts["migrate", "v2:1"] == 1
    key = [each.spec.data for each in live.view.all(Secret)]
    await shoal.deploy(**new)
    assert (await live.roll_back())["Restores"] == 3
    assert live.images() == {"web": {"v2:1"}, "worker": {"v1:1"}, "db": {"v1:1"}}
    assert [each.spec.data for each in live.view.all(Secret) if each.spec.name == "shop_key"] == key
    assert "no service 'wbe'" in (await shoal.deploy("wbe", code=2))["Error"]


async def test_a_service_alone_keeps_its_defaults_and_waits_for_no_other(shoal: Shell, live: Live) -> None:
    await shoal.deploy(code=1, WORKER="crash")
    before = live.service("db").spec.update_config
    await shoal.deploy("db", DB="v2")
    assert live.service("db").spec.update_config == before


async def test_an_update_config_keeps_the_safe_defaults_that_it_does_not_name(
    shoal: Shell, live: Live
) -> None:
    configs = "update_config: {parallelism: 2}, rollback_config: {delay: 1s}"
    write(f"services: {{web: {{image: v1:1, ports: ['80:80'], deploy: {{{configs}}}}}}}")
    await shoal.deploy()
    update, back = live.service("web").spec.update_config, live.service("web").spec.rollback_config
    assert update is not None
    assert back is not None
    assert (update.parallelism, update.failure_action) == (2, "rollback")
    assert update.order == back.order == "start-first"


async def test_force_recreate_replaces_tasks_and_runs_no_migration(shoal: Shell, live: Live) -> None:
    await shoal.deploy()
    await shoal.deploy("--force-recreate web")
    await shoal.deploy("--force-recreate")
    assert [live.starts[name, "v1:1"] for name in ("web", "worker", "migrate")] == [3, 2, 1]


@pytest.mark.parametrize(
    ("service", "more"),
    [
        ("environment: {A: '${V}'}", ""),
        ("environment: ['A=pg://me:${V}@db']", ""),
        ("environment: [V]", ""),
        ("environment: {V: null}", ""),
        ("environment: {A: '${CHAINED}'}", ""),
        ("env_file: vars", ""),
        ("extends: base, environment: ['A=$V']", "  base: {image: v1:1, environment: [B=1]}"),
        ("command: run $V", ""),
        ("configs: [c]", "configs: {c: {content: 'key=$V'}}"),
        ("secrets: [s]", "secrets: {s: {environment: CHAINED}}"),
    ],
)
async def test_an_unset_variable_blanks_nothing_unless_allowed(shoal: Shell, service: str, more: str) -> None:
    write(f"services:\n  web: {{image: v1:1, {service}}}\n{more}")
    write("A=${V}", "vars")
    write("CHAINED=x${V}", ".env")
    await shoal.deploy(V="real")
    refused = await shoal.deploy(code=1)
    assert "compose.yml:" in refused["Error"]
    assert "the variable V is not set" in refused["Error"]
    assert "real" not in refused["Told"]
    assert not (await shoal.deploy("--dry-run", V=""))["Warnings"]
    allowed = await shoal.deploy("--allow-unset-variables")
    assert (allowed["Release"], len(allowed["Warnings"])) == (2, 1)
    write(Path("compose.yml").read_text().replace("image: v1:1", "image: v2:1"))
    assert (await shoal.deploy())["Release"] == 3


async def test_the_same_command_attaches_and_another_takes_its_place(
    shoal: Shell, live: Live, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shoal.deploy.releasing.STALL_TIMEOUT_SECONDS", 0)
    await shoal.deploy()
    stuck = "--detach --timeout inf"
    write(SHOP.replace("    ports:", "    x-shoal: {ready: {ports: 80}}\n    ports:"))
    started = await shoal.deploy(stuck, WEB="deaf", MIGRATE="long")
    again = await shoal.deploy(stuck, WEB="deaf", MIGRATE="long")
    assert [(each["Status"], each["Release"]) for each in (started, again)] == [("started", 2)] * 2
    assert "is already deploying the same changes" in again["Told"]
    other = await shoal.deploy(WEB="v3", MIGRATE="long")
    assert (other["Status"], other["Release"]) == ("deployed", 3)
    assert (await live.api.ok("GET", f"{PATH}/2"))["Status"] == "cancelled"
    assert (live.images()["web"], live.starts["migrate", "long:1"]) == ({"v3:1"}, 1)


async def test_a_release_that_makes_progress_is_awaited(shoal: Shell, live: Live) -> None:
    await shoal.deploy()
    await shoal.deploy("--detach", WEB="v2", MIGRATE="long")
    assert (await shoal.deploy(WEB="v3", MIGRATE="long"))["Release"] == 3
    assert (await live.api.ok("GET", f"{PATH}/2"))["Status"] == "deployed"


async def test_a_refusal_has_its_line_and_names_prune(shoal: Shell) -> None:
    await shoal.deploy()
    write(SHOP.replace("  web:", "  app:"))
    error = (await shoal.deploy(code=2))["Error"]
    assert error.startswith("compose.yml:4: services.app: ")
    assert error.splitlines()[0].endswith("shop_web is not in the files: --prune removes it")
    assert (await shoal.deploy("--prune"))["Status"] == "deployed"
    write("services: {a: {image: v1:1, secrets: [s]}}\nsecrets: {s: {external: true}}")
    assert "compose.yml:2: secrets.s: secret 's' is declared as external" in (await shoal(STACK_DEPLOY)).err


async def test_stack_deploy_keeps_its_lines_and_codes(shoal: Shell, live: Live) -> None:
    def writes(ended: Ended) -> set[str]:
        assert ended.code == 0, ended.err
        return {line for line in ended.out.splitlines() if "waits for" not in line and " of " not in line}

    names = ("web", "migrate", "worker", "db")
    made = {"network shop_default: created", "secret shop_key: created"}
    assert writes(await shoal(STACK_DEPLOY)) == {*made, *(f"service shop_{each}: created" for each in names)}
    assert writes(await shoal(STACK_DEPLOY)) == {f"service shop_{each}: unchanged" for each in names}
    rotated = {"secret shop_key: version 2, for shop_worker", "service shop_worker: updated"}
    assert writes(await shoal(STACK_DEPLOY, KEY="two")) > rotated
    plan = await shoal("plan stack --format json compose.yml shop", KEY="two", WEB="v2")
    assert [each["Name"] for each in json.loads(plan.out)["Services"] if each["Changes"]] == ["shop_web"]
    assert (await shoal(STACK_DEPLOY, WEB="crash")).code == 0
    assert (await shoal(f"{STACK_DEPLOY} --wait", WORKER="crash")).code == 1
    failed = await shoal(STACK_DEPLOY, MIGRATE="crash")
    assert failed.code == 1
    assert "A task of shop_migrate failed" in failed.err


@pytest.mark.parametrize("line", ["stack deploy compose.yml shop", "deploy -p shop --yes"])
@pytest.mark.parametrize("by", ["bytes", "objects"])
async def test_a_stack_beyond_one_request_is_refused_before_a_registry_is_asked(
    shoal: Shell, live: Live, monkeypatch: pytest.MonkeyPatch, line: str, by: str
) -> None:
    assert min(MAX_BODY, Bounds().body_bytes) == MAX_BYTES
    for module in ("client.pinning", "deploy.registries"):
        monkeypatch.setattr(f"shoal.{module}.manifest_of", lambda *_: pytest.fail("a registry was asked"))
    if by == "objects":
        monkeypatch.setattr("shoal.deploy.wanted.MAX_OBJECTS", 9)
    write("x" * (450_000 if by == "bytes" else 1), "large")
    names = [f"s{number}" for number in range(8)]
    secrets = ", ".join(f"{name}: {{file: large}}" for name in names)
    write(f"services: {{web: {{image: v1:1, secrets: {names}}}}}\nsecrets: {{{secrets}}}")
    ended = await shoal(line)
    assert ended.code == 2, ended.err
    assert "too large" in ended.err
    assert [live.view.count(kind) for kind in (Secret, Service, Deployment)] == [0, 0, 0]


def test_a_commit_is_marked_if_its_files_have_changed(tmp_path: Path) -> None:
    assert commit_of(tmp_path) == ("", "", 0)
    (tmp_path / "file").write_text("one")
    git = ["git", "-C", str(tmp_path), "-c", "user.name=a", "-c", "user.email=a@example.com"]
    for arguments in (["init", "-q"], ["add", "file"], ["commit", "-qm", "Open the shop"]):
        subprocess.run([*git, *arguments], check=True)
    name, subject, _ = commit_of(tmp_path)
    (tmp_path / "file").write_text("other")
    assert (subject, commit_of(tmp_path).name) == ("Open the shop", f"{name}-dirty")


async def test_a_secret_names_all_who_get_it(shoal: Shell) -> None:
    write(SHOP.replace('"${DB:-v1}:1"', "v1:1, secrets: [key]"))
    await shoal.deploy()
    assert "version 2, for shop_db, shop_worker" in (await shoal.deploy("worker", KEY="two"))["Told"]
    assert "is not being deployed" in (await shoal("cancel -y -p shop")).err


async def test_a_renamed_database_is_refused_also_alone(shoal: Shell) -> None:
    def files(*names: str) -> None:
        services = (f"  {name}: {{image: v1:1, volumes: ['data:/data']}}\n" for name in names)
        write(f"volumes: {{data: }}\nservices:\n  web: {{image: v1:1}}\n{''.join(services)}")

    files("db")
    await shoal.deploy()
    files("pg")
    for part in ("", "pg"):
        assert "--prune" in (await shoal.deploy(f"--take-over {part}", code=2))["Error"]
    files("db", "pg")
    await shoal.deploy("pg")
