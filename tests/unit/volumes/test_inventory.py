"""Which local volumes a node reports to the managers."""

import random
from pathlib import Path

from cluster.volumes.holdings import MAX_REPORTED
from tests.fakes.clock import ManualClock
from worker.volumes.fileless import may_have_files
from worker.volumes.inventory import last_uses, with_content
from worker.volumes.store import Volume, VolumeStore


def test_only_named_local_volumes_with_content_are_reported_until_they_are_removed(tmp_path: Path) -> None:
    store = VolumeStore(tmp_path / "volumes", ManualClock(), random.Random(1))
    store.create("empty")
    data = store.create("data")
    nfs = {"type": "nfs", "device": ":/export", "o": "addr=192.0.2.1"}
    for volume in (
        data,
        store.create(),
        store.create("rows", driver="shoal"),
        store.create("far", options=nfs),
    ):
        (volume.path / "file").touch()
    known = with_content(store.all(), {})
    assert known == {"data": data.created_at}
    (data.path / "file").unlink()
    assert with_content(store.all(), known) == known
    store.remove("data")
    assert with_content(store.all(), known) == {}


def test_the_newest_are_reported_of_too_many(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    volumes = [Volume(name=f"v{at}", created_at=at, path=tmp_path) for at in range(MAX_REPORTED + 5)]
    assert sorted(with_content(volumes, {}).values()) == list(range(5, MAX_REPORTED + 5))


def test_the_last_use_by_a_task_is_reported_and_outlives_the_daemon(tmp_path: Path) -> None:
    store = VolumeStore(tmp_path, ManualClock(), random.Random(1))
    for name in ("data", "empty", "unused"):
        store.create(name)
    for name, at in (("data", 5), ("data", 9), ("data", 7), ("empty", 3), ("gone", 3)):
        store.note_use(name, at)
    for each in (store, VolumeStore(tmp_path, ManualClock(), random.Random(1))):
        assert last_uses(each.all(), {"data": 1, "unused": 1}) == {"data": 9}


def test_empty_folders_and_mount_points_are_no_files(tmp_path: Path) -> None:
    (tmp_path / "18/docker").mkdir(parents=True)
    (config := tmp_path / "18/server.conf").touch()
    assert not may_have_files(tmp_path, {config})
    assert may_have_files(tmp_path, ())
    assert may_have_files(tmp_path / "unreadable", ())
