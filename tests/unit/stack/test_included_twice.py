"""Included definitions of one name are compared by what they mean in their own projects."""

import base64
from pathlib import Path

import pytest

from shoal.compose.project.loading import Project, load_project
from shoal.compose.syntax.node import ComposeError


def load(top: Path, one: str, other: str, more: str = "") -> Project:
    (top / "compose.yaml").write_text("include: [a/compose.yaml, b/compose.yaml]\n" + more)
    for name, text in (("a", one), ("b", other)):
        (top / name).mkdir()
        (top / name / "compose.yaml").write_text(text)
        for file, content in ((".env", f"PW={name}"), ("f", f"K={name}"), ("uses", "K=$PW")):
            (top / name / file).write_text(content)
        (top / name / "Dockerfile").write_text("FROM x")
        (top / name / "base.yaml").write_text("services: {s: {image: x, env_file: f}}")
    return load_project(top, name="p", environ={})


def service(keys: str) -> str:
    return f"services: {{s: {{image: x, {keys}}}}}"


WEB = "services: {web: {image: x}}"
BY_FOLDER = [
    "secrets: {k: {file: ./f}}",
    "configs: {k: {file: ./f}}",
    service("env_file: ./f"),
    service("label_file: ./f"),
    service("volumes: ['./data:/data']"),
    service("volumes: [{type: bind, source: ./data, target: /data}]"),
    service("build: ./"),
    service("build: {context: ../a, additional_contexts: {c: ./}}"),
    service("extends: {file: ./base.yaml, service: s}"),
]
OTHERS = [
    "secrets: {k: {x-shoal: {command: cat f}}}",
    "secrets: {k: {environment: PW}}",
    service("environment: [PW]"),
    service("env_file: ../a/uses"),
    service("env_file: missing"),
    service("build: {target: t}"),
    service("build: {context: ../a, args: [PW]}"),
]


@pytest.mark.parametrize("text", BY_FOLDER + OTHERS)
def test_the_same_text_with_another_meaning_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(ComposeError, match=r"conflicts with b/compose.yaml:1, .* another folder"):
        load(tmp_path, text, text, WEB)


@pytest.mark.parametrize("text", BY_FOLDER)
def test_another_text_with_the_same_meaning_is_taken(tmp_path: Path, text: str) -> None:
    assert load(tmp_path, text, text.replace(" ./", " ../a/").replace("'./", "'../a/"), WEB).name == "p"


def test_the_including_file_wins_with_its_own_folder(tmp_path: Path) -> None:
    (tmp_path / "f").write_text("top")
    [secret] = load(tmp_path, BY_FOLDER[0], service("secrets: [k]"), BY_FOLDER[0]).stack({}).secrets
    assert secret.spec is not None
    assert base64.b64decode(secret.spec.data) == b"top"


def test_the_including_file_may_replace_or_drop_a_whole_service(tmp_path: Path) -> None:
    over = "services: {s: !override {image: y}, web: !reset null}"
    [only] = load(tmp_path, service("user: me"), WEB, over).stack({}).services
    container = only.spec.task_template.container_spec
    assert container is not None
    assert (container.image, container.user) == ("y:latest", "")


def test_a_build_argument_takes_the_variable_of_the_file_that_names_it(tmp_path: Path) -> None:
    (tmp_path / "compose.override.yaml").write_text(service("build: {args: [PW]}"))
    assert load(tmp_path, service("build: ."), WEB).builds["s"].args == {}


def test_a_note_on_braces_names_the_env_file_that_has_them(tmp_path: Path) -> None:
    (tmp_path / "t.env").write_text("T={{x}}")
    notes = load(tmp_path, service("environment: {A: b}, env_file: [../t.env, f]"), WEB).notes
    assert ["env_file[0]" in each for each in notes if "stays text" in each] == [True]


def test_a_build_secret_takes_no_variable_of_another_project(tmp_path: Path) -> None:
    with pytest.raises(ComposeError, match="the variable PW is not set"):
        load(tmp_path, service("build: {context: ., secrets: [k]}"), WEB, "secrets: {k: {environment: PW}}")
