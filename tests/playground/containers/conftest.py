"""The hosts that single containers run on: a plain engine, and a node of the shared cluster."""

from collections.abc import Iterator

import pytest

from tests.support.cluster import Cluster
from tests.support.shapes import ENGINE
from tests.support.shared_clusters import SharedClusters

_REMOVABLE = (
    ("container", ("rm", "--force"), ("--all", "--filter", "is-task=false")),
    ("network", ("rm",), ("--filter", "type=custom", "--filter", "scope=local")),
    ("volume", ("rm", "--force"), ()),
)


def _remove_local_objects(cluster: Cluster, host: str) -> None:
    for kind, remove, listing in _REMOVABLE:
        for id in cluster.docker(kind, "ls", "--quiet", *listing, host=host).split():
            cluster.docker(kind, *remove, id, host=host)


@pytest.fixture(scope="session")
def session_engine(shared_clusters: SharedClusters) -> Iterator[Cluster]:
    """One host that is in no cluster, with the image loaded."""
    with shared_clusters.borrow(**ENGINE) as cluster:
        yield cluster


@pytest.fixture
def engine(session_engine: Cluster) -> Iterator[Cluster]:
    """The session's plain engine; its containers, networks and volumes are removed after each test."""
    session_engine.mark()
    yield session_engine
    _remove_local_objects(session_engine, "host1")


@pytest.fixture
def box(engine: Cluster) -> str:
    """The name of a running container on the plain engine."""
    engine.docker("run", "-d", "--name", "box", "busybox", "sleep", "1000")
    return "box"


@pytest.fixture
def node(cluster: Cluster) -> Iterator[Cluster]:
    """The shared cluster; the containers, networks and volumes of two hosts are removed after each test."""
    yield cluster
    for host in ("host1", "host2"):
        _remove_local_objects(cluster, host)
