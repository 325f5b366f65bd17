"""A node calls a path vacant only if it certainly holds no data."""

import hashlib
import json
from pathlib import Path

import pytest

from cluster.protocol.diagnosis import DataPath
from shoal.daemon.agent.vacancy import vacant_paths
from worker.runtime.mounts.seeding import RECORD
from worker.volumes.store import Volume


@pytest.fixture
def data(tmp_path: Path) -> Path:
    (tmp_path / "data/sub").mkdir(parents=True)
    (tmp_path / "data/sub/file").write_text("one")
    return tmp_path / "data"


def is_vacant(data: Path, path: str = ".", source: str = "v") -> bool:
    return bool(
        vacant_paths([DataPath(node_id="n", source=source, path=path)], [Volume(name="v", path=data)])
    )


@pytest.mark.parametrize("bound", [False, True])
def test_only_what_is_missing_or_empty_is_vacant(data: Path, bound: bool) -> None:
    (data / "empty").mkdir()
    (data / "marks").mkdir()
    (data / "marks/done").touch()
    (data / "link").symlink_to("empty")
    vacant = ["new", "sub/new/deeper", "empty", "marks/done"]
    others = [".", "sub", "sub/file", "marks", "link", "link/new", "../new"]
    assert [each for each in vacant + others if is_vacant(data, each, str(data) if bound else "v")] == vacant


def test_data_that_may_only_be_away_is_not_vacant(data: Path) -> None:
    (data / "disk").mkdir()
    assert not is_vacant(data, "new", str(data / "disk"))
    assert not is_vacant(data, "new", "unknown")
    assert not is_vacant(data / "gone")


def test_seeded_files_are_data_once_a_task_has_edited_them(data: Path) -> None:
    copy = {"digest": hashlib.sha256(b"one").hexdigest(), "size": 3, "mode": 0o644, "service": "s"}
    data.with_name(RECORD).write_text(json.dumps({"sub/file": copy}))
    assert is_vacant(data)
    (data / "sub/file").write_text("two")
    assert not is_vacant(data)
