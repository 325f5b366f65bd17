"""Which hosts `shoal playground start` turns on."""

from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from shoal.tools.playground import commands, processes
from shoal.tools.playground.layout import Layout, Settings
from shoal.tools.playground.playground import Playground


@pytest.mark.parametrize(
    ("running", "named", "expected", "message"),
    [
        (["host2"], [], [("host1", "host3")], "up again: host1, host3"),
        (["host2"], ["host3"], [("host3",)], "up again: host3"),
        (["host1", "host2", "host3"], [], [], "every host is on"),
    ],
)
def test_without_a_host_all_start_that_are_off(
    tmp_path: Path, monkeypatch, running, named, expected, message
) -> None:
    settings = Settings(hosts=3, managers=1, daemon=("shoald",))
    Layout(tmp_path).settings.write_bytes(msgspec.json.encode(settings))
    started = []
    monkeypatch.setattr(processes, "inits", lambda _: dict.fromkeys(["underlay", "client", *running]))
    monkeypatch.setattr(Playground, "start", lambda _, *hosts: started.append(hosts))
    done = CliRunner().invoke(commands.start, ["--dir", str(tmp_path), *named], catch_exceptions=False)
    assert (done.exit_code, done.output.strip(), started) == (0, message, expected)
