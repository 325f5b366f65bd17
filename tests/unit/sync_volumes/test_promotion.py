"""Half a copy is promoted only while its volume has no file system."""

from pathlib import Path

import pytest

from worker.sync_volumes import drbd

HALF_A_COPY = """\
exists resource name:r role:Secondary suspended:no
exists device name:r volume:0 minor:1000 disk:Inconsistent
"""


async def test_a_first_sync_that_broke_off_does_not_keep_a_new_volume_from_being_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands = []

    async def setup(command: str, *_: object) -> str:
        commands.append(command)
        return HALF_A_COPY if command == "events2" else "7D03B015DFAE2026:0:0:0"

    monkeypatch.setattr(drbd, "_setup", setup)
    device = drbd.Drbd(tmp_path, 1000, tmp_path / "_data")
    with pytest.raises(drbd.DrbdFailed, match="inconsistent"):
        await device.promote(force=True)
    assert "primary" not in commands
    await device.promote(force=True, unformatted=True)
    assert commands[-1] == "primary"
