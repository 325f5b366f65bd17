"""Configs are copied into a volume when they are new or changed, and nothing that a task wrote is lost."""

import os
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from worker.model.container import ContainerConfig, InMemoryFile, MountKind, MountPoint
from worker.runtime.mounts.seeding import RECORD, seed_volumes


class Volume:
    def __init__(self, folder: Path) -> None:
        self.folder, self.data = folder, folder / "volume/_data"
        self.data.mkdir(parents=True)

    def start(self, files: dict[str, str], service: str = "web", mode: int = 0o644) -> list[str]:
        """Start a task with these files, and return what its log says."""
        for index, text in enumerate(files.values()):
            (self.folder / str(index)).write_text(text)
        config = ContainerConfig(
            id="c",
            layers=(),
            args=("x",),
            labels={"com.docker.swarm.service.name": service},
            mounts=(
                MountPoint(MountKind.VOLUME, "/config", self.data, "v", "local"),
                MountPoint(MountKind.TMPFS, "/config/tmp"),
            ),
            files=tuple(InMemoryFile(f"/config/{name}", mode=mode, seed=True) for name in files),
        )
        lines: list[str] = []
        seed_volumes(config, self.folder, lines.append)
        return lines

    def files(self) -> dict[str, str]:
        plain = (each for each in self.data.rglob("*") if each.is_file() and not each.is_symlink())
        return {str(each.relative_to(self.data)): each.read_text() for each in plain}


@pytest.fixture
def volume(tmp_path: Path) -> Volume:
    return Volume(tmp_path)


@pytest.mark.parametrize(
    ("task_leaves", "shipped", "expected"),
    [
        (None, "one", {"d/f": "one"}),
        (None, "two", {"d/f": "two"}),
        (None, None, {}),
        ("one", "one", {"d/f": "one"}),
        ("one", "two", {"d/f": "two"}),
        ("one", None, {}),
        ("own", "one", {"d/f": "own"}),
        ("own", "two", {"d/f": "two", "d/f.set-aside": "own"}),
        ("own", None, {"d/f.set-aside": "own"}),
        ("", "two", {"d/f": "two", "d/f.set-aside": ""}),
        ("two", "two", {"d/f": "two"}),
    ],
)
def test_each_case(
    volume: Volume, task_leaves: str | None, shipped: str | None, expected: dict[str, str]
) -> None:
    volume.start({"d/f": "one"})
    (volume.data / "d/f").unlink()
    if task_leaves is not None:
        (volume.data / "d/f").write_text(task_leaves)
    files = {} if shipped is None else {"d/f": shipped}
    lines = volume.start(files)
    assert volume.files() == expected
    assert [line.partition(":")[0] for line in lines] == [
        "/config/d/f was written in the volume, and is now f.set-aside"
    ] * ("d/f.set-aside" in expected)
    assert (volume.start(files), volume.files()) == ([], expected)


def test_another_service_of_the_volume_removes_nothing(volume: Volume) -> None:
    volume.start({"f": "one"})
    volume.start({}, service="backup")
    assert volume.files() == {"f": "one"}


def test_without_a_record_only_mount_points_and_equal_files_are_replaced(volume: Volume) -> None:
    for name, text in {"empty": "", "same": "x", "other": "y", "other.set-aside": "z"}.items():
        (volume.data / name).write_text(text)
    volume.data.with_name(RECORD).write_text("{cut")
    shipped = dict.fromkeys(("empty", "same", "other"), "x")
    volume.start(shipped)
    assert volume.files() == shipped | {"other.set-aside": "z", "other.set-aside1": "y"}


def test_a_new_mode_is_a_change_and_folders_are_like_the_volume(volume: Volume) -> None:
    volume.data.chmod(0o777)
    volume.start({"d/run": "x"})
    assert volume.start({"d/run": "x"}, mode=0o4755) == []
    assert [(volume.data / each).stat().st_mode & 0o7777 for each in ("d", "d/run")] == [0o777, 0o755]


@pytest.mark.parametrize("shipped", ["one", "two", None])
def test_no_link_is_followed_and_no_pipe_is_read(volume: Volume, shipped: str | None) -> None:
    names, outside = ("link", "dangling", "hard", "pipe", "folder", "d/f"), volume.folder / "outside"
    outside.mkdir()
    (outside / "f").write_text("one")
    volume.start(dict.fromkeys(names, "one"))
    for name in names:
        (volume.data / name).unlink()
    (volume.data / "d").rmdir()
    (volume.data / "d").symlink_to(outside)
    (volume.data / "link").symlink_to(outside / "f")
    (volume.data / "dangling").symlink_to(outside / "new")
    (volume.data / "hard").hardlink_to(outside / "f")
    (volume.data / "folder").mkdir()
    os.mkfifo(volume.data / "pipe")
    lines = volume.start(dict.fromkeys(names, shipped) if shipped else {})
    assert {each.name: each.read_text() for each in outside.iterdir()} == {"f": "one"}
    assert len(lines) == {"one": 0, "two": 5, None: 4}[shipped]
    if shipped == "two":
        assert volume.files() == dict.fromkeys(names, "two")


def test_a_file_outside_a_local_volume_is_refused(volume: Volume) -> None:
    with pytest.raises(InvalidArgument, match="/config/tmp/f can't be seeded"):
        volume.start({"tmp/f": "x"})
