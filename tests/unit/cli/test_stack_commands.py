"""`shoal stack`, `secret`, `config` and `plan` as a user types them, against a fake engine."""

import base64
import json
import re
from pathlib import Path
from typing import Any

import pytest

from shoal.client.engine.requests import Engine
from shoal.client.stacks import remove
from shoal.client_side import deploy
from shoal.compose.project.loading import load_project
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.stacks import Stacks

FILE = """
services:
  web: {image: nginx, secrets: [key], depends_on: [db], deploy: {replicas: 1}}
  db: {image: mysql}
secrets: {key: {content: one}}
"""


@pytest.fixture
def stacks(engine: FakeEngine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Stacks:
    monkeypatch.setattr(deploy, "_POLL_SECONDS", 0.0)
    monkeypatch.setattr(remove, "_POLL_SECONDS", 0.0)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    (tmp_path / "stack.yml").write_text(FILE)
    return Stacks(engine)


def test_deploy_twice_and_remove(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    file = str(tmp_path / "stack.yml")
    first = run("stack", "deploy", file, "s")
    assert first.status == 0, first.err
    assert stacks.created == ["network s_default", "secret s_key", "service s_db", "service s_web"]
    web = stacks.services["s_web"]["Spec"]
    reference = web["TaskTemplate"]["ContainerSpec"]["Secrets"][0]
    assert (reference["SecretID"], reference["SecretName"]) == ("secret-s_key", "s_key")
    assert "could not be pinned" in first.err

    second = run("stack", "deploy", "-c", file, "--resolve-image", "never", "s")
    assert second.out.splitlines()[-2:] == ["service s_db: unchanged", "service s_web: unchanged"]
    (tmp_path / "stack.yml").write_text(FILE.replace("one", "two"))
    third = run("stack", "deploy", file, "s").out
    assert "secret s_key: version 2, for s_web" in third
    assert third.splitlines()[-2:] == ["service s_db: unchanged", "service s_web: updated"]

    (removed,) = [run("stack", "rm", "s").out.splitlines()]
    assert removed[:2] == ["service s_web: removed", "service s_db: removed"]
    assert "secret s_key: removed" in removed


def test_an_image_keeps_its_digest_when_the_registry_does_not_answer(
    stacks: Stacks, run: Run, tmp_path: Path
) -> None:
    file = str(tmp_path / "stack.yml")
    digest = "sha256:" + "a" * 64
    descriptor = {"Descriptor": {"digest": digest}, "Platforms": [{"architecture": "amd64", "os": "linux"}]}
    stacks.engine.on("GET", "/distribution/nginx:latest/json", descriptor)
    run("stack", "deploy", file, "s")
    stacks.engine.on("GET", "/distribution/nginx:latest/json", (503, "gone"))
    run("stack", "deploy", file, "s")
    (call,) = stacks.engine.asked("POST", "/services/service-s_web/update")
    template = call.body["TaskTemplate"]
    assert template["ContainerSpec"]["Image"] == f"nginx:latest@{digest}"
    assert template["Placement"]["Platforms"] == [{"Architecture": "amd64", "OS": "linux"}]


@pytest.mark.parametrize(
    ("answer", "named"),
    [((401, "log in"), True), ((404, "pull access denied"), True), ((404, "manifest unknown"), False)],
)
def test_the_warning_names_the_kept_digest_and_the_flag_for_a_login(
    stacks: Stacks, run: Run, tmp_path: Path, answer: tuple[int, str], named: bool
) -> None:
    file = str(tmp_path / "stack.yml")
    digest = "sha256:" + "a" * 64
    stacks.engine.on("GET", "/distribution/nginx:latest/json", {"Descriptor": {"digest": digest}})
    run("stack", "deploy", file, "s")
    stacks.engine.on("GET", "/distribution/nginx:latest/json", answer)
    err = run("stack", "deploy", file, "s").err
    assert (
        f"nginx:latest could not be pinned to a digest, so the service keeps its previous digest ({digest})"
        in err
    )
    assert "mysql:latest could not be pinned to a digest, so nodes may run different versions of it" in err
    assert ("--with-registry-auth" in err) == named


def test_credentials_go_with_each_service(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    auth = base64.b64encode(b"me:secret").decode()
    (tmp_path / "config.json").write_text(
        json.dumps({"auths": {"https://index.docker.io/v1/": {"auth": auth}}})
    )
    run("stack", "deploy", "--with-registry-auth", str(tmp_path / "stack.yml"), "s")
    for call in stacks.engine.asked("POST", "/services/create"):
        told: dict[str, Any] = json.loads(base64.urlsafe_b64decode(call.headers["X-Registry-Auth"]))
        assert told["password"] == "secret"
    stacks.engine.calls.clear()
    assert run("service", "refresh-auth", "service-s_web").status == 0
    (call,) = stacks.engine.asked("POST", "/services/service-s_web/update")
    assert call.body == stacks.services["s_web"]["Spec"]
    assert call.headers["X-Registry-Auth"]
    (tmp_path / "config.json").unlink()
    assert "log in with `docker login`" in run("service", "refresh-auth", "service-s_web").err


def test_a_dependency_that_never_comes_ends_the_wait(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    stacks.engine.on("GET", "/tasks", [])
    done = run("stack", "deploy", "--timeout", "0", str(tmp_path / "stack.yml"), "s")
    assert done.status == 1
    assert "service web waited 0 s for db (service_started): 0 of 1 task started" in done.err
    assert stacks.created[-1] == "service s_db"


def test_a_stack_that_is_not_there(stacks: Stacks, run: Run) -> None:
    for words in (("rm", "s"), ("ps", "s"), ("services", "s")):
        done = run("stack", *words)
        assert (done.status, done.err) == (1, "shoal: nothing found in stack: s\n")


def test_lists(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    run("stack", "deploy", str(tmp_path / "stack.yml"), "s")
    assert run("stack", "ls").out.splitlines() == ["NAME      SERVICES", "s         2"]
    assert [line.split()[1] for line in run("stack", "services", "s").out.splitlines()[1:]] == [
        "s_db",
        "s_web",
    ]
    assert json.loads(run("stack", "ls", "--format", "json").out) == [{"Name": "s", "Services": 2}]


def test_config_prints_the_merged_file(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "a.yml").write_text("services: {web: {image: '${IMAGE}', command: a}}")
    (tmp_path / "b.yml").write_text("services: {web: {command: b}}")
    monkeypatch.setenv("IMAGE", "nginx:5")
    files = ("-c", str(tmp_path / "a.yml"), "-c", str(tmp_path / "b.yml"))
    text = 'services:\n  web:\n    command:\n      - b\n    image: nginx:5\nversion: "3.13"\n'
    assert run("stack", "config", *files).out == text
    assert "${IMAGE}" in run("stack", "config", "--skip-interpolation", *files).out
    assert run("stack", "config", "--quiet", *files).out == ""


def test_config_warns_of_what_could_not_be_deployed(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "a.yml"
    file.write_text("services: {web: {image: nginx, networks: [front]}}")
    done = run("stack", "config", str(file))
    assert done.status == 0
    assert "front: null" in done.out
    assert f"warning: {file}:1: services.web.networks: undefined network 'front'" in done.err
    assert run("stack", "config", "--quiet", str(file)).status == 2


def test_nothing_is_made_of_a_stack_that_the_managers_would_refuse(
    stacks: Stacks, run: Run, tmp_path: Path
) -> None:
    file = tmp_path / "stack.yml"
    refused = {"Kind": "service", "Name": "s_web", "Message": "port '80' is already in use"}
    stacks.engine.on("POST", "/shoal/plan", {"Refusals": [refused]})
    done = run("stack", "deploy", str(file), "s")
    assert done.status == 2
    assert re.match(rf"shoal: {file}:[0-9]+: services.web: port '80' is already in use", done.err)
    assert {call.path for call in stacks.engine.calls if call.method == "POST"} == {"/shoal/plan"}


def test_a_large_stack_is_checked_in_parts(
    stacks: Stacks, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A manager takes requests of 4 MiB."""
    monkeypatch.setattr(deploy, "CHECKED_AT_ONCE", 1)
    stacks.engine.on("POST", "/shoal/plan", {"Refusals": []})
    names = [f"s{number}" for number in range(3)]
    (tmp_path / "many.yml").write_text(json.dumps({"services": {name: {"image": "i"} for name in names}}))
    assert run("stack", "deploy", str(tmp_path / "many.yml"), "s").status == 0
    checked = [call.body["Services"] for call in stacks.engine.asked("POST", "/shoal/plan")]
    assert [[service["Name"] for service in part] for part in checked] == [["s_s0"], ["s_s1"], ["s_s2"]]


def test_a_bad_file_is_a_bad_command_line(run: Run, tmp_path: Path) -> None:
    (tmp_path / "bad.yml").write_text("services:\n  web:\n    image: [\n")
    done = run("stack", "deploy", str(tmp_path / "bad.yml"), "s")
    assert done.status == 2
    assert done.err.startswith(f"shoal: {tmp_path}/bad.yml:4: invalid YAML")
    assert run("stack", "deploy", str(tmp_path / "none.yml"), "s").status == 2
    assert run("stack", "deploy", "s").status == 2


def test_plans(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    run("stack", "deploy", str(tmp_path / "stack.yml"), "s")
    stacks.engine.calls.clear()
    stacks.engine.on("POST", "/shoal/plan", {"Sentences": ["Nothing would change."]})
    assert run("plan", "stack", str(tmp_path / "stack.yml"), "s").out == "Nothing would change.\n"
    assert (
        run("stack", "deploy", "--dry-run", str(tmp_path / "stack.yml"), "s").out == "Nothing would change.\n"
    )
    assert run("plan", "service", "update", "service-s_db", "--replicas", "4").status == 0
    assert run("plan", "service", "rm", "service-s_db").status == 0
    assert run("plan", "service", "create", "--no-resolve-image", "nginx").status == 0
    plans = [call.body for call in stacks.engine.asked("POST", "/shoal/plan")]
    assert [service["Name"] for service in plans[0]["Services"]] == ["s_db", "s_web"]
    assert plans[0] == plans[1]
    assert plans[2]["Services"][0]["Mode"] == {"Replicated": {"Replicas": 4}}
    assert plans[3] == {"Remove": ["service-s_db"]}
    changing = [call for call in stacks.engine.calls if call.method != "GET" and call.path != "/shoal/plan"]
    assert changing == []


@pytest.mark.parametrize("kind", ["secret", "config"])
def test_secrets_and_configs(engine: FakeEngine, run: Run, tmp_path: Path, kind: str) -> None:
    (tmp_path / "f").write_bytes(b"\x00data")
    data = base64.b64encode(b"\x00data").decode()
    found = {
        "ID": "id1", "CreatedAt": "2026-01-01T00:00:00Z", "UpdatedAt": "2026-01-01T00:00:00Z",
        "Spec": {"Name": "key", "Labels": {"shoal.version": "4", "a": "b"}},
    }  # fmt: skip
    engine.on("POST", f"/{kind}s/create", {"ID": "id1"})
    engine.on("GET", f"/{kind}s", [found])
    engine.on("GET", f"/{kind}s/key", found)
    engine.on("DELETE", f"/{kind}s/key", {})
    engine.on("POST", f"/shoal/{kind}s/key/versions", {"ID": "id2", "Version": 5, "Services": ["web"]})
    made = run(kind, "create", "-l", "x=y", "--template-driver", "golang", "key", str(tmp_path / "f"))
    assert made.out == "id1\n"
    (call,) = engine.asked("POST", f"/{kind}s/create")
    assert call.body == {"Name": "key", "Labels": {"x": "y"}, "Data": data, "Templating": {"Name": "golang"}}
    assert run(kind, "ls").out.splitlines()[1].split()[:3] == ["id1", "key", "4"]
    assert run(kind, "ls", "-q", "-f", "label=a=b").out == "id1\n"
    assert json.loads(engine.asked("GET", f"/{kind}s")[-1].query["filters"]) == {"label": ["a=b"]}
    assert run(kind, "ls", "-f", "what").status == 2
    assert json.loads(run(kind, "inspect", "key").out)[0]["ID"] == "id1"
    assert " - a=b" in run(kind, "inspect", "--pretty", "key").out
    updated = run(kind, "update", "-d", "key", str(tmp_path / "f"))
    assert (updated.out, updated.err) == ("id2\n", "key has version 5; rolled to it: web\n")
    assert run(kind, "rm", "key").out == "key\n"
    assert run(kind, "create", "key", str(tmp_path / "nothing")).status == 2


def test_a_plan_has_the_restarts_that_a_dependency_asks_for(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    file = tmp_path / "stack.yml"
    file.write_text(FILE.replace("[db]", "{db: {restart: true}}"))
    run("stack", "deploy", str(file), "s")
    changed = {"Name": "s_db", "Action": "update", "Changes": ["TaskTemplate.ContainerSpec.Image"]}
    stacks.engine.on("POST", "/shoal/plan", {"Services": [changed], "Sentences": []})
    assert run("plan", "stack", str(file), "s").status == 0
    planned = stacks.engine.asked("POST", "/shoal/plan")[-1].body["Services"]
    assert [spec["TaskTemplate"]["ForceUpdate"] for spec in planned] == [0, 1]


def test_a_profile_keeps_a_service_out_but_never_prunes_it(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    file = tmp_path / "stack.yml"
    file.write_text(FILE.replace("image: nginx", "image: nginx, profiles: [front]"))
    assert "s_web has the profile front, and is left out" in run("stack", "deploy", str(file), "s").err
    assert list(stacks.services) == ["s_db"]
    run("stack", "deploy", "--profile", "front", str(file), "s")
    assert "deployed because it exists" in run("stack", "deploy", "--prune", str(file), "s").err
    assert list(stacks.services) == ["s_db", "s_web"]


def test_an_update_is_sent_again_when_a_manager_wrote_first(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    file = str(tmp_path / "stack.yml")
    run("stack", "deploy", file, "s")
    answers = iter([(400, "update out of sequence"), {"Warnings": None}])
    stacks.engine.on("POST", "/services/service-s_db/update", lambda call: next(answers))
    assert run("stack", "deploy", file, "s").status == 0
    assert len(stacks.engine.asked("POST", "/services/service-s_db/update")) == 2


def test_a_plan_resolves_images_only_when_asked(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    stacks.engine.on("POST", "/shoal/plan", {"Sentences": []})
    for resolve in ("never", "always"):
        assert run("plan", "stack", "--resolve-image", resolve, str(tmp_path / "stack.yml"), "s").status == 0
        assert any("/distribution/" in call.path for call in stacks.engine.calls) == (resolve == "always")


def test_a_plan_says_that_a_service_runs_again_as_a_job(stacks: Stacks, run: Run, tmp_path: Path) -> None:
    (file := tmp_path / "job.yml").write_text("services: {step: {image: a, deploy: {mode: replicated-job}}}")
    removed = [{"Name": "s_step", "Action": "remove"}]
    stacks.engine.on("POST", "/shoal/plan", {"Sentences": [], "Services": removed})
    assert "runs again even if it has completed" in run("plan", "stack", str(file), "s").out


def test_empty_objects_that_the_engine_now_shows_are_no_change(
    stacks: Stacks, run: Run, tmp_path: Path
) -> None:
    (tmp_path / "plain.yml").write_text("services: {web: {image: nginx}}")
    run("stack", "deploy", str(tmp_path / "plain.yml"), "s")
    template = stacks.services["s_web"]["Spec"]["TaskTemplate"]
    stacks.engine.on(
        "POST", "/services/service-s_web/update", lambda _: template.update(Resources={"Limits": {}}) or {}
    )
    assert "s_web: unchanged" in run("stack", "deploy", str(tmp_path / "plain.yml"), "s").out
    assert template["Resources"] == {"Limits": {}}


def _deploy_project(folder: Path, services: str, **options: Any) -> None:
    (folder / "compose.yaml").write_text(f"name: s\nservices: {{{services}}}")
    stack = load_project(folder, environ={}).stack({})
    deploy.Deployment(Engine(f"unix://{folder / 'e.sock'}"), stack, deploy.Options(**options)).run()


@pytest.mark.parametrize(("state", "forced"), [("running", 0), ("failed", 1)])
def test_a_deployment_starts_a_stopped_service_that_has_no_restart_policy(
    stacks: Stacks, tmp_path: Path, state: str, forced: int
) -> None:
    services = "db: {image: mysql}, web: {image: nginx, restart: always}"
    _deploy_project(tmp_path, services, resolve=deploy.NEVER)
    task = {"ID": "t", "Slot": 1, "CreatedAt": "1", "DesiredState": "running", "Status": {"State": state}}
    stacks.engine.on("GET", "/tasks", [task])
    _deploy_project(tmp_path, services, resolve=deploy.NEVER)
    updates = (stacks.engine.asked("POST", f"/services/service-s_{name}/update") for name in ("db", "web"))
    assert [calls[-1].body["TaskTemplate"]["ForceUpdate"] for calls in updates] == [forced, 0]


def test_a_pull_policy_decides_which_tags_are_resolved(stacks: Stacks, tmp_path: Path) -> None:
    services = ", ".join(f"{p}: {{image: a, pull_policy: {p}}}" for p in ("always", "missing", "never"))
    pinned: list[str] = []

    def pin(engine: Engine, spec: dict[str, Any], auth: str, kept: str) -> bool:
        pinned.append(spec["Name"])
        return True

    for resolve in ("changed", "changed", deploy.NEVER):
        _deploy_project(tmp_path, services, resolve=resolve, pin=pin)
    assert pinned == ["s_always", "s_missing", "s_always"]
