"""`shoal stack`, `secret` and `config` as a user types them, against a fake engine."""

import base64
import json
from pathlib import Path

import pytest

from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run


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


def test_a_bad_file_is_a_bad_command_line(run: Run, tmp_path: Path) -> None:
    (tmp_path / "bad.yml").write_text("services:\n  web:\n    image: [\n")
    done = run("stack", "deploy", str(tmp_path / "bad.yml"), "s")
    assert done.status == 2
    assert done.err.startswith(f"shoal: {tmp_path}/bad.yml:4: invalid YAML")
    assert run("stack", "deploy", str(tmp_path / "none.yml"), "s").status == 2
    assert run("stack", "deploy", "s").status == 2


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


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("stack deploy compose.yml s", "docker stack deploy"),
        ("plan stack compose.yml s", "docker stack deploy"),
        ("deploy -p s --yes", "docker stack deploy"),
        ("stack rm s", "docker stack rm"),
        ("stack rm --volumes --if-exists s", "docker stack rm"),
        ("compose -p s down", "docker stack rm"),
    ],
)
def test_dockerd_is_left_to_docker_s_command(
    engine: FakeEngine, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, advice: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "compose.yml").write_text("services: {web: {image: nginx}}")
    engine.missing = (404, "page not found")
    for path in ("/nodes", "/services", "/secrets", "/configs"):
        engine.on("GET", path, [])
    done = run(*line.split())
    assert done.status == 1, done.err
    assert f"`{advice}`" in done.err
    assert [c.path for c in engine.calls if c.method != "GET" and not c.path.startswith("/shoal/")] == []


@pytest.mark.parametrize("words", ["--json --timeout xx", "--bogus --json", "--json --file"])
def test_a_mistake_in_a_deployment_s_command_has_its_object(run: Run, words: str) -> None:
    done = run("deploy", *words.split())
    result = json.loads(done.out)
    assert (done.status, result["Status"]) == (2, "failed")
    assert result["Error"]


def test_an_odd_name_is_not_blamed_on_the_engine(engine: FakeEngine, run: Run) -> None:
    engine.missing = (404, "page not found")
    assert "Docker" in run("service", "explain", "a/b").err
    engine.on("GET", "/shoal/cluster/format", {})
    assert "nothing can have such a name" in run("service", "explain", "a/b").err
