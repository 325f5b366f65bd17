"""The cluster that the tests of failovers begin with."""

from collections.abc import AsyncIterator

import pytest

from tests.unit.failover.cluster import Cluster, cluster_of


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    async with cluster_of("a", "b", "c") as made:
        yield made
