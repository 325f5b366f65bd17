"""A volume moves into a disk image only where the cluster can't go back to a release without them."""

from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.errors import Unavailable
from cluster.volumes.replicated import OlderManagers, Storage
from tests.fakes.clock import ManualClock
from worker.replicated_volumes import disk
from worker.replicated_volumes.local import LocalVolumes
from worker.volumes.store import VolumeStore


@pytest.mark.parametrize(
    ("said", "moves"),
    [
        (Storage(True), True),
        (Storage(False), False),
        (OlderManagers("old"), False),
        (Unavailable("no"), False),
    ],
)
async def test_the_managers_decide(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: Storage | Exception, moves: bool
) -> None:
    async def ask(*_: object, patient: bool) -> Storage:
        if isinstance(said, Exception):
            raise said
        return said

    others: Any = SimpleNamespace(present=True, ask=ask, list=list)
    local = LocalVolumes(VolumeStore(tmp_path, ManualClock(), Random(1)), others, others)
    moved = []
    monkeypatch.setattr(disk, "lacking", lambda: "")
    monkeypatch.setattr(await local.create("data", {}), "pack", lambda: moved.append("data"))
    await local.try_image("data")
    assert bool(moved) is moves
    if isinstance(said, Unavailable):  # a volume that is about to get its data does not settle for a folder
        with pytest.raises(Unavailable):
            await local.try_image("data", patient=True)
