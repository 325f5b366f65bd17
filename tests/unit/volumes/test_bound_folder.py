"""The volume for a project's folder gets the folder's mode, and has room for its files."""

import os
import random
from pathlib import Path

import pytest

from cluster.spec import Mount
from shoal.compose.project.loading import load_project
from tests.fakes.clock import ManualClock
from worker.volumes.bound_folder import prepare_folders
from worker.volumes.mounts import resolve_mounts
from worker.volumes.store import VolumeStore


def started(folder: Path, *files: str, user: str = "root") -> Path:
    """Prepare a task that binds ./app with these files, and return its volume."""
    for name in files:
        (folder / "app" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "app" / name).write_text("local")
    text = f"services: {{s: {{image: i, user: '{user}', volumes: ['./app:/app']}}}}"
    (folder / "compose.yml").write_text(text)
    (service,) = load_project(folder, name="p", environ={}).stack({}).services
    assert service.spec.task_template.container_spec is not None
    mounts: list[Mount] = list(service.spec.task_template.container_spec.mounts or ())
    store = VolumeStore(folder / "volumes", ManualClock(), random.Random(1))
    points = resolve_mounts("c", mounts, (), store)
    prepare_folders(mounts, points, [f"/app/{name}" for name in files])
    return store.get("p_bind.app").path


def test_what_a_task_made_in_a_new_file_s_way_is_set_aside(tmp_path: Path) -> None:
    volume = started(tmp_path, "index")
    for name in ("up/f", "up.set-aside", "lib", "index", "sub/own"):
        (volume / name).parent.mkdir(exist_ok=True)
        (volume / name).write_text("task")
    (tmp_path / "outside/x").mkdir(parents=True)
    (volume / "link").symlink_to(tmp_path / "outside")
    started(tmp_path, "index", "up", "lib/a", "sub/b", "link/x")
    kept = {"up.set-aside1/f", "up.set-aside", "lib.set-aside", "index", "sub/own"}
    assert {str(each.relative_to(volume)) for each in volume.rglob("*") if each.is_file()} == kept
    assert (tmp_path / "outside/x").is_dir()


@pytest.mark.parametrize(
    ("mode", "own", "expected"), [(0o777, False, 0o777), (0o750, True, 0o750), (0o700, False, 0o755)]
)
def test_the_mode_is_carried_where_it_lets_the_task_in(
    tmp_path: Path, mode: int, own: bool, expected: int
) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app").chmod(mode)
    volume = started(tmp_path, user=str(os.getuid() + (not own)))
    assert volume.stat().st_mode & 0o777 == expected
