"""What the loader gives can be sent, and a script gets its result whatever happens."""

import json
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from shoal.cli.session import Session
from shoal.client.engine.requests import Engine
from shoal.commands.stacks import deploy as command
from shoal.compose.compose_file import Source, read
from shoal.compose.project.loading import Project, load_project
from shoal.compose.syntax.node import Remarks
from shoal.deploy.building import BuildFailed, build_images
from tests.fakes.engine_api import serve

FILLED = """
x-any: ["$X", {a: "$X"}]
services:
  web:
    build: {context: ., args: {A: "$X"}, labels: {a: "$X"}, dockerfile_inline: "FROM $$X", target: "$X"}
    image: "$X"
    command: ["$X"]
    environment: {A: "$X"}
    labels: {a: "$X"}
    volumes: ["${X}v:/$X", {type: tmpfs, target: "/t$X"}]
    healthcheck: {test: ["CMD", "$X"]}
    deploy: {resources: {limits: {cpus: "${N:-1}"}}, placement: {constraints: ["node.id==$X"]}}
  api: {image: b, build: "${D:-.}"}
volumes: {av: {labels: {a: "$X"}}}
"""


def load(folder: Path, text: str, **environ: str) -> Project:
    (folder / "compose.yaml").write_text(text)
    return load_project(folder, name="p", environ=environ)


def test_no_text_of_a_special_type_leaves_the_loader(tmp_path: Path) -> None:
    project = load(tmp_path, FILLED, X="a")
    build = project.builds["web"]
    texts = [build.args, build.labels, build.dockerfile_inline, build.target]
    assert msgspec.json.encode(texts) == b'[{"A":"a"},{"a":"a"},"FROM $X","a"]'
    assert msgspec.json.encode([each.spec for each in project.stack({"web": "a", "api": "b"}).services])
    text = FILLED.replace(', dockerfile_inline: "FROM $$X"', "")
    remarks = Remarks()
    config = read(Source([("f", text)], tmp_path, {"X": "a"}), remarks).config
    remarks.check()
    assert json.loads(msgspec.json.encode(config))["x-any"] == ["a", {"a": "a"}]


@pytest.mark.parametrize("value", ["abc", ""])
def test_a_build_secret_comes_from_a_variable(tmp_path: Path, value: str) -> None:
    text = "services: {web: {build: {context: ., secrets: [e]}}}\nsecrets: {e: {environment: EE}}"
    assert load(tmp_path, text, EE=value).builds["web"].secrets == {"e": value.encode()}
    (tmp_path / ".env").write_text(f"EE={value}")
    assert load(tmp_path, text).builds["web"].secrets == {"e": value.encode()}


@pytest.mark.parametrize("more", ["", ', additional_contexts: {"base:1": "service:base"}'])
def test_a_base_that_only_has_the_name_of_a_built_image_gets_a_note(tmp_path: Path, more: str) -> None:
    (tmp_path / "Dockerfile").write_text("FROM --platform=linux base:1 AS one\n")
    text = "services:\n  base: {image: 'base:1', build: b, pull_policy: build}\n"
    text += f"  web: {{build: {{context: .{more}}}}}"
    assert any("is not what base builds" in each for each in load(tmp_path, text).notes) is (not more)


@pytest.mark.parametrize(
    ("head", "args"), [("ARG B", "{B: base}"), ('ARG B="base:latest"', "{}"), ("ARG B=other", "{B: base}")]
)
def test_a_failed_build_names_the_service_whose_image_an_argument_names(
    tmp_path: Path, head: str, args: str
) -> None:
    (tmp_path / "Dockerfile").write_text(f"{head}\nFROM ${{B}}\n")
    text = "services:\n  base: {image: base, build: b, pull_policy: build}\n"
    text += f"  web: {{build: {{context: ., args: {args}}}}}"
    with serve(tmp_path / "e.sock") as fake:
        fake.on("POST", "/shoal/builds/p", b'{"Error": "pull access denied"}\n')
        engine, web = Engine(f"unix://{tmp_path}/e.sock"), load(tmp_path, text).builds["web"]
        with pytest.raises(BuildFailed, match=r'denied\nbase.* add additional_contexts: .*"service:base"'):
            build_images(engine, "p", {"web": web}, print)


def test_json_has_its_object_after_any_exception(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    def broken(path: str) -> None:
        raise TypeError("odd")

    monkeypatch.setattr(Session, "engine", SimpleNamespace(get=broken))
    assert command.deploy.main(["--json"], obj=Session(), standalone_mode=False) == 1
    out, err = capfd.readouterr()
    assert json.loads(out).items() >= {"Status": "failed", "Error": "unexpected TypeError: odd"}.items()
    assert "Traceback" in err
