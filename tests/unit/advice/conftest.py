"""Fixtures of the tests that follow advice."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import live_cluster


@pytest.fixture
async def shoal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> AsyncIterator[Shell]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # time flies here
    monkeypatch.setattr("shoal.client.waiting.STABLE_SECONDS", 0)
    async with live_cluster() as live:
        yield Shell(live, monkeypatch, capsys)
