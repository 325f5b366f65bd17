"""A refused clone that leaves keeps all of its data, and says which of it a task could still find."""

import random

from tests.fakes.clock import ManualClock
from worker.model.container import MountKind, MountPoint
from worker.replicated_volumes.moving.clone_volumes import bound_path_warnings, set_aside_copies
from worker.volumes.marks import note_start
from worker.volumes.places import place_of
from worker.volumes.store import VolumeStore


def test_volumes_are_renamed_unless_a_container_uses_them(tmp_path):
    store = VolumeStore(tmp_path / "volumes", ManualClock(), random.Random(1))
    for name in ("rows", "used"):
        (store.create(name).path / "file").write_text(name)
    store.acquire("used", "container")

    renamed, kept = sorted(set_aside_copies(store, 0))

    names = {(each.path / "file").read_text(): each.name for each in store.all()}
    assert names["rows"].startswith("rows-before-")
    assert names["rows"] in renamed
    assert names["used"] == "used"
    assert "stale data" in kept
    assert set_aside_copies(store, 0) == [kept]


def test_bound_folders_that_tasks_wrote_to_are_named(tmp_path):
    store = VolumeStore(tmp_path / "volumes", ManualClock(), random.Random(1))
    earlier, uploads, settings = (tmp_path / name for name in ("earlier", "uploads", "settings"))
    for folder in (earlier, uploads, settings):
        folder.mkdir()
    note_start(store, place_of(store, str(earlier)), earlier, None)
    mounts = [
        MountPoint(MountKind.BIND, "/uploads", uploads),
        MountPoint(MountKind.BIND, "/settings", settings, read_only=True),
    ]

    first, second = bound_path_warnings(store, mounts)

    assert str(earlier) in first
    assert str(uploads) in second
