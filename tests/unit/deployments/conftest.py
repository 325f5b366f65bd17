"""Fixtures of the deployments' tests."""

from collections.abc import AsyncIterator

import pytest

from tests.unit.deployments.live import Live, live_cluster


@pytest.fixture
async def live() -> AsyncIterator[Live]:
    async with live_cluster() as cluster:
        yield cluster
