"""One cluster for all promises that need hosts: a manager on host1, and two workers, logging all they can."""

import pytest

from tests.playground.conftest import archive, docker_command, pytest_runtest_makereport, two_workers
from tests.support.cluster import Cluster
from tests.support.shared_clusters import shared_clusters

__all__ = ["archive", "docker_command", "pytest_runtest_makereport", "shared_clusters", "two_workers"]


@pytest.fixture
def cluster(two_workers: Cluster) -> Cluster:
    """The cluster: whole and empty before and after each test."""
    return two_workers
