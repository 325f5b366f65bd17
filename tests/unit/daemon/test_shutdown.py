"""How long a shutdown is waited for, by shoald and by systemd."""

import asyncio
import socket
from pathlib import Path

import pytest

from cluster.seams import SECOND, SystemClock
from shoal.daemon.shutdown import time_limit
from shoal.daemon.systemd import Systemd, machine_stops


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


async def test_systemd_is_asked_for_more_time_again_and_again(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as systemd:
        systemd.bind(address := str(tmp_path / "n"))
        async with Systemd({"NOTIFY_SOCKET": address}, SystemClock()).extending():
            for _ in range(2):
                assert (
                    await asyncio.get_running_loop().sock_recv(systemd, 99) == b"EXTEND_TIMEOUT_USEC=60000000"
                )
