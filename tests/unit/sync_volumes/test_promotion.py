"""A copy that is not up to date is promoted with these commands, or refused."""

from pathlib import Path

import pytest

from worker.sync_volumes import drbd, needs


class Programs:
    """This class stands in for drbdsetup and drbdmeta, and notes the commands that change something."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.device = drbd.Drbd(folder, 1000, folder / "_data")
        self.disk, self.up = "", True
        self.commands: list[str] = []
        monkeypatch.setattr("worker.sync_volumes.programs.run_now", self._run)
        monkeypatch.setattr(needs, "disable_helper", lambda: None)
        monkeypatch.setattr(self.device, "_attach", lambda: self._run("drbdsetup", "attach"))

    async def _run(self, program: str, *words: str) -> str:
        if words[0] == "events2":
            name = f"name:{self.device.resource}"
            return f"exists resource {name} role:Secondary\nexists device {name} disk:{self.disk}" * self.up
        if words[0] != "show":
            self.commands.append(words[0] if program == "drbdsetup" else " ".join(words[-2:]))
            self.up = {"down": False, "attach": True}.get(words[0], self.up)
        return ""


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Programs:
    return Programs(tmp_path, monkeypatch)


async def test_half_a_copy_is_promoted_only_while_the_volume_has_no_file_system(programs: Programs) -> None:
    programs.disk = "Inconsistent"
    with pytest.raises(drbd.DrbdFailed, match="inconsistent"):
        await programs.device.promote(force=True)
    assert programs.commands == []
    await programs.device.promote(force=True, unformatted=True)
    assert programs.commands == ["primary"]


async def test_a_rebooted_copy_keeps_the_generation_that_it_shares_with_its_peer(programs: Programs) -> None:
    programs.disk = "Consistent"
    await programs.device.promote(force=True)
    assert programs.commands == [
        "down",
        "set-gi :::::::::1",
        "new-resource",
        "new-minor",
        "attach",
        "primary",
    ]


async def test_without_leave_to_write_alone_the_peer_is_not_declared_outdated(programs: Programs) -> None:
    programs.disk = "Consistent"
    await programs.device.promote()
    assert programs.commands == ["primary"]
