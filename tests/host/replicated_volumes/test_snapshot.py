"""Snapshots of volumes, where the file system of the tests' folders can make them."""

from pathlib import Path

import pytest

from worker.replicated_volumes.copying import snapshot

pytestmark = pytest.mark.host


async def test_a_snapshot_stays_as_it_was(tmp_path: Path) -> None:
    if not snapshot.possible(tmp_path):
        pytest.skip("only Btrfs and XFS share blocks between files")
    data = tmp_path / "_data"
    data.mkdir()
    (data / "file").write_text("then")
    async with snapshot.place_for(data) as place:
        await snapshot.make(data, place)
        (data / "file").write_text("now")
        assert (place / "file").read_text() == "then"
    assert [each.name for each in tmp_path.iterdir()] == ["_data"]


async def test_one_that_fails_leaves_nothing(tmp_path: Path) -> None:
    async with snapshot.place_for(tmp_path / "_data") as place:
        with pytest.raises(snapshot.NotCopied, match="No such file"):
            await snapshot.make(tmp_path / "_data", place)
    assert not list(tmp_path.iterdir())
