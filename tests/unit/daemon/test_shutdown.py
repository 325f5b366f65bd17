"""How long a shutdown is waited for, by shoald and by systemd, and how shoald hears of it."""

import asyncio
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.seams import SECOND, SystemClock
from shoal.daemon.shutdown import time_limit
from shoal.daemon.systemd import Systemd, daemon_restarts, machine_stops


def test_the_longest_grace_period_counts_and_an_endless_one_has_no_limit() -> None:
    assert time_limit([10 * SECOND, 600 * SECOND]) == 630
    assert time_limit([]) == 30
    assert time_limit([SECOND, -SECOND]) is None


@pytest.mark.parametrize("state", ["stopping", "running", "degraded", "starting", "offline", None])
def test_only_systemds_shutdown_is_one(
    state: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    if state:
        (tmp_path / "systemctl").write_text(f"#!/bin/sh\necho {state}; exit 1\n")
        (tmp_path / "systemctl").chmod(0o755)
    assert machine_stops() is (state == "stopping")


@pytest.mark.parametrize(
    ("jobs", "expected"),
    [("912 shoald.service restart running", True), ("912 shoald.service stop running", False), ("", False)],
)
def test_only_systemds_restart_job_is_a_restart(
    jobs: str, expected: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert not daemon_restarts(), "there is no systemd"
    (tmp_path / "systemctl").write_text(f"#!/bin/sh\necho {jobs}\n")
    (tmp_path / "systemctl").chmod(0o755)
    assert daemon_restarts() is expected


async def test_systemd_is_asked_for_more_time_again_and_again(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as systemd:
        systemd.bind(address := str(tmp_path / "n"))
        async with Systemd({"NOTIFY_SOCKET": address}, SystemClock()).extending():
            for _ in range(2):
                assert (
                    await asyncio.get_running_loop().sock_recv(systemd, 99) == b"EXTEND_TIMEOUT_USEC=60000000"
                )


EARLY = """
import asyncio, os, signal, subprocess
from shoal import start

def load(program):
    os.kill(os.getpid(), signal.SIGPWR)
    child = subprocess.run(["sh", "-c", f"kill -{signal.SIGPWR.value} $$"])
    assert child.returncode == -signal.SIGPWR, "a child has the default action"
    asyncio.run(run())
    raise SystemExit

async def run():
    from shoal.daemon.daemon import Daemon
    from shoal.daemon.settings.config import DaemonConfig

    daemon = Daemon(DaemonConfig())
    print(daemon._handle_signals().is_set(), daemon._machine_stops)

start.collisions.refuse = load
start.shoald()
"""


def test_sigpwr_waits_for_a_daemon_that_still_loads() -> None:
    done = subprocess.run([sys.executable, "-c", EARLY], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "True True\n"), done.stderr
