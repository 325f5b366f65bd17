"""One cluster for all promises that need hosts: a manager on host1, and two workers, logging all they can."""

from collections.abc import Iterator

import pytest

from tests.playground.conftest import archive, docker_command, pytest_runtest_makereport
from tests.support.cluster import Cluster
from tests.support.shapes import THREE_HOSTS
from tests.support.shared_clusters import SharedClusters, shared_clusters

__all__ = ["archive", "docker_command", "pytest_runtest_makereport", "shared_clusters"]


@pytest.fixture(scope="module")
def promising(shared_clusters: SharedClusters) -> Iterator[Cluster]:
    """The cluster, as it was left."""
    with shared_clusters.borrow(**THREE_HOSTS, log_level="debug") as cluster:
        yield cluster


@pytest.fixture
def cluster(promising: Cluster) -> Iterator[Cluster]:
    """The cluster: whole and empty before and after each test."""
    promising.wait_ready(1)
    promising.mark()
    yield promising
    promising.wait_ready(1)
    promising.clear()
