"""No key of the Compose specification is called a typo."""

import json
from pathlib import Path
from typing import Any

import pytest

from cluster.errors import InvalidArgument
from shoal.compose.project.loading import load_project
from tests.unit.stack.compose import stack
from tests.unit.stack.project_folder import Folder

KEYS = [
    line
    for line in Path(__file__).with_name("specification_keys.txt").read_text().splitlines()
    if line[0] != "#"
]


def file_with(key: str) -> str:
    value: Any = "1"
    for part in reversed(key.split(".")):
        value = [value] if part == "[]" else {"a" if part == "*" else part: value}
    if isinstance(services := value.setdefault("services", {}), dict):
        services.setdefault("a", {}).setdefault("image", "a")
    return json.dumps(value)


def test_a_project_knows_every_key(tmp_path: Path) -> None:
    unknown = []
    for key in KEYS:
        (tmp_path / "compose.yaml").write_text(file_with(key))
        try:
            load_project(tmp_path, name="p", environ={})
        except InvalidArgument as error:
            unknown += [key] * ("Additional property" in str(error))
    assert unknown == []


def test_a_stack_takes_no_key_for_another() -> None:
    typos = []
    for key in KEYS:
        try:
            stack(file_with(key))
        except InvalidArgument as error:
            typos += [key] * ("did you mean" in str(error))
    assert typos == []


def test_pre_start_is_refused_with_what_to_write(tmp_path: Path) -> None:
    said = Folder(tmp_path).refusal("pre_start: [{command: migrate}]")
    assert "pre_start: this is not supported in a cluster: make each command a service" in said
    with pytest.raises(InvalidArgument, match="service_completed_successfully"):
        stack(file_with("services.*.pre_start.[].command"))


def test_stages_without_the_cache_are_built_anew(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    folder.write("Dockerfile", b"FROM scratch AS fresh\n")
    project = folder.load("build: {context: ., no_cache_filter: [fresh]}")
    assert project.builds["web"].no_cache
    assert any("all stages are built without the cache" in note for note in project.notes)
