"""An upgrade does not begin where it would cost a container its memory."""

import pytest

from cluster.errors import Conflict
from shoal.daemon.settings.config import DaemonConfig
from shoal.tools.install import commands, memory


class Begun(Exception):
    """The installation has passed its checks."""


@pytest.mark.parametrize(
    ("available", "swap", "has_containers", "ignored", "outcome"),
    [
        (127, 0, True, False, Conflict),
        (128, 0, True, False, Begun),
        (60, 100, True, False, Begun),
        (60, 0, False, False, Begun),
        (60, 0, True, True, Begun),
    ],
)
def test_an_upgrade_needs_room_beside_containers(
    tmp_path, monkeypatch, available, swap, has_containers, ignored, outcome
) -> None:
    def begin(_: bool) -> None:
        raise Begun

    meminfo = tmp_path / "meminfo"
    meminfo.write_text(
        f"MemTotal: 999999 kB\nMemAvailable:  {available << 10} kB\nSwapFree:  {swap << 10} kB\n"
    )
    monkeypatch.setattr(memory, "_MEMINFO", meminfo)
    monkeypatch.setattr(commands.upgrade_path, "check", lambda _: None)
    monkeypatch.setattr(commands.service, "check_docker", lambda _: None)
    monkeypatch.setattr(commands.remains, "running", lambda _: has_containers)
    monkeypatch.setattr(commands, "_install_packages", begin)
    config = DaemonConfig(data_root=str(tmp_path))
    with pytest.raises(outcome):
        commands._install(config, yes=True, keep_libraries=False, ignore_memory=ignored)
