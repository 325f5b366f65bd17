"""A deployment warns of confidential files in a build, and of images with one copy."""

import shutil
from pathlib import Path
from typing import Any, cast

import pytest

from cluster.api.builds import MAIN, Line, Order
from cluster.api.deployments import Releases
from shoal.client.engine.requests import Engine
from shoal.compose.project.loading import load_project
from shoal.deploy import building
from shoal.deploy.preparation import Choices
from shoal.deploy.releasing import Releasing
from shoal.deploy.result import Result

IMAGE = "shoal.internal/app/web@sha256:" + "a" * 64
COMPOSE = """
services:
  web: {build: ., env_file: web.vars, secrets: [key]}
secrets:
  key: {file: pw.txt}
"""


class Manager:
    def __init__(self, nodes: int, problem: str) -> None:
        images = [{"Reference": IMAGE, "Problem": problem}, {"Reference": "other", "Problem": "not ours"}]
        self.answers = {"/nodes": [{"ID": str(n)} for n in range(nodes)], "/shoal/images": images}

    def post(self, path: str, body: object) -> object:
        assert path.endswith("/verdict")
        return {"Settled": True}

    def get(self, path: str) -> Any:
        return self.answers[path]


def warnings(folder: Path, taken: str, nodes: int = 2, problem: str = "") -> list[str]:
    """Return the result's warnings after builds whose Dockerfiles read the path `taken`."""

    def ask(self: object, order: Order) -> Line:
        if order.listings is None:
            return Line(needs_listings={MAIN: [taken]})
        assert said == result.warnings, "the files' warnings are shown before the build"
        return Line(images=dict.fromkeys(order.services, IMAGE))

    choices, result = Choices(True, True, False, True, False, False, "never", 1), Result()
    said: list[str] = []
    engine, project = cast(Engine, Manager(nodes, problem)), load_project(folder, environ={})
    run = Releasing(engine, project, choices, result, print, said.append, Releases(exists=False, safe=False))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(building._Exchange, "_ask", ask)
        run._build(run._outline())
    return result.warnings


@pytest.fixture
def app(tmp_path: Path) -> Path:
    (folder := tmp_path / "app").mkdir()
    (folder / "compose.yml").write_text(COMPOSE)
    for name in ("Dockerfile", ".env", "pw.txt", "web.vars", "main.py"):
        (folder / name).write_text("A=1")
    return folder


def test_confidential_files_in_a_build_are_named_with_the_cure(app: Path) -> None:
    found = warnings(app, "")
    assert [each.split()[5] for each in found] == [".env,", "pw.txt,", "web.vars,"]
    assert all(".dockerignore" in each for each in found)
    assert warnings(app, "main.py") == []
    (app / ".dockerignore").write_text(".env\npw.txt\nweb.vars\n")
    assert warnings(app, "") == []


def test_the_example_keeps_its_secrets_out_of_its_build(tmp_path: Path) -> None:
    shop = shutil.copytree(Path(__file__).parents[3] / "examples/shop", tmp_path / "shop")
    for name in (".env", "db_password.txt"):
        (shop / name).write_text("A=1")
    assert warnings(shop, "") == []


def test_an_image_without_a_second_copy_is_a_warning_unless_there_is_one_node(app: Path) -> None:
    assert warnings(app, "main.py", problem="only on host1") == ["only on host1"]
    assert warnings(app, "main.py", nodes=1, problem="only on host1") == []
