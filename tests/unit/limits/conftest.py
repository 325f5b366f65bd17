"""Fixtures of the tests of docs/reference/limits.md."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from tests.unit.api.manager import Api, start
from tests.unit.limits.loop_time import LoopTime


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    api = await start()
    yield api
    await api.client.close()


@pytest.fixture
async def time() -> AsyncIterator[LoopTime]:
    with pytest.MonkeyPatch.context() as patch:
        time = LoopTime()
        patch.setattr(asyncio.get_running_loop(), "time", lambda: time.now)
        yield time
