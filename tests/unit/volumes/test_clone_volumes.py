"""A refused clone that leaves keeps all of its data, and says which of it a task could still find."""

import random

from tests.fakes.clock import ManualClock
from worker.replicated_volumes.moving.clone_volumes import set_aside_copies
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
