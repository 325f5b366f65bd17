"""The client imports and runs without what macOS and Windows lack. Neither system itself is at hand."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from shoal.cli.systems import LINUX_ONLY
from tests.unit.cli import other_system


@pytest.mark.parametrize("platform", ["darwin", "win32"])
def test_every_command_runs_or_says_that_it_needs_linux(platform: str, tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-P", other_system.__file__, platform, f"unix://{tmp_path}/none.sock"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(other_system.HOME), "SHOAL_BACKUP_PASSPHRASE": "word"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    ended: dict[str, str] = json.loads(done.stdout)
    assert {line: said for line, said in ended.items() if "Traceback" in said} == {}
    refused = {line for line, said in ended.items() if "needs Linux" in said}
    assert refused == {*LINUX_ONLY, "doctor", "system answer-probes ./name"}
    assert sum("no engine answers" in said for said in ended.values()) > len(ended) / 2


def test_what_has_no_wheel_or_serves_daemons_is_left_out_there() -> None:
    assert {"pysyncobj", "pyroute2", "aiohttp"} <= other_system.not_installed("win32")
    assert not other_system.not_installed("linux") & {"pysyncobj", "pyroute2", "aiohttp"}


@pytest.mark.parametrize(
    ("machine", "python", "has_wheel"),
    [("AMD64", "3.14", True), ("AMD64", "3.15", False), ("ARM64", "3.13", False)],
)
def test_windows_gets_curses_only_where_it_has_a_wheel(machine, python, has_wheel):
    system = {"sys_platform": "win32", "platform_machine": machine, "python_version": python}
    assert ("windows-curses" in other_system.requirements(**system)) is has_wheel


@pytest.mark.parametrize(("machine", "newest"), [("x86_64", "48.0.1"), ("arm64", "51.0.1")])
def test_a_mac_gets_the_newest_cryptography_that_has_a_wheel_for_it(machine, newest):
    allowed = other_system.requirements(sys_platform="darwin", platform_machine=machine)["cryptography"]
    assert max(allowed.filter(["48.0.1", "51.0.1"])) == newest
