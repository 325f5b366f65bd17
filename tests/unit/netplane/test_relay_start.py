"""A relay that is slow to start is waited for; one that hangs is given up."""

import itertools
import subprocess
from pathlib import Path

import pytest

from netplane.errors import NetworkError
from netplane.relays import supervisor


def test_time_at_work_is_not_limited() -> None:
    hours = itertools.count(step=3600).__next__
    with subprocess.Popen(["sh", "-c", "echo; while :; do :; done"], stdout=subprocess.PIPE) as busy:
        try:
            assert busy.stdout is not None
            busy.stdout.readline()
            patience = supervisor.Patience(busy.pid, 10, hours)
            assert not any(patience.is_over() for _ in range(100))
        finally:
            busy.kill()
    assert patience.is_over()


def test_a_relay_that_hangs_is_given_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervisor, "_IDLE_SECONDS", 0.05)
    monkeypatch.setattr(supervisor, "python", lambda *_: ["sleep", "600"])
    with pytest.raises(NetworkError, match="did not come up"):
        supervisor.RelaySupervisor(tmp_path).ensure()
