"""The usual clusters: one that tests leave in peace, one that they break and mend, and one to break."""

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, docker_cli, playground
from tests.support.images import build_image
from tests.support.registries import LOCKED, OPEN, push_web, start
from tests.support.shapes import THREE_HOSTS, THREE_MANAGERS
from tests.support.shared_clusters import SharedClusters, left_whole, shared_clusters
from tests.support.story import earlier_steps

__all__ = ["earlier_steps", "shared_clusters"]

METRICS = "--metrics-addr=0.0.0.0:9323"
INSTALL = (
    "these tests drive a cluster with the docker command: install a client, such as Debian's "
    "docker.io (its daemon need not run), and put `docker` on PATH"
)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Show what the daemons complained of during a test that failed."""
    report = yield
    if report.failed and call.when != "teardown":  # by then a playground may be gone
        for value in item.funcargs.values():
            if isinstance(value, Cluster) and (troubles := value.troubles()):
                report.sections.append(("the hosts' daemons", troubles))
    return report


@pytest.fixture(scope="session", autouse=True)
def docker_command() -> None:
    """Without a docker command there is nothing to test with."""
    if docker_cli() is None:
        pytest.skip(INSTALL)


@pytest.fixture(scope="session")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An image `busybox:latest`, ready for `docker load`."""
    return build_image(tmp_path_factory.mktemp("images"))


@pytest.fixture(scope="session")
def session_cluster(shared_clusters: SharedClusters) -> Iterator[Cluster]:
    """Three hosts with the image loaded. host1 is the only manager."""
    registries = (OPEN, LOCKED)
    devices = [f"--node-generic-resource={each}" for each in ("gpu=one", "gpu=two", "ssd=3")]
    labels = ("--label", "tier=gold", "--web-page", "--image-port=7946")
    arguments = (*labels, *devices, METRICS)
    with shared_clusters.borrow(
        **THREE_HOSTS, daemon_args=arguments, insecure_registries=registries
    ) as cluster:
        yield cluster


@pytest.fixture
def cluster(session_cluster: Cluster) -> Iterator[Cluster]:
    """The session's cluster, emptied after each test."""
    session_cluster.mark()
    try:
        yield session_cluster
    finally:
        session_cluster.clear()


@pytest.fixture(scope="session")
def web_image(session_cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The reference of nginx's image in a registry that runs in the client namespace."""
    start(session_cluster.playground)
    return push_web(session_cluster.playground, tmp_path_factory.mktemp("web"))


@pytest.fixture(scope="module")
def mended(shared_clusters: SharedClusters) -> Iterator[Cluster]:
    """Three managers, for modules that take `healthy`."""
    with shared_clusters.borrow(**THREE_MANAGERS) as cluster:
        yield cluster


@pytest.fixture
def healthy(mended: Cluster) -> Iterator[Cluster]:
    """For lost leaders and requests through followers: whole before and after each test, and empty."""
    with left_whole(mended):
        yield mended


@pytest.fixture
def two_workers(shared_clusters: SharedClusters) -> Iterator[Cluster]:
    """Like `healthy`, but host1 is the only manager. The daemons log all they can."""
    with shared_clusters.borrow(**THREE_HOSTS, log_level="debug") as cluster, left_whole(cluster):
        yield cluster


@pytest.fixture
def one_host(shared_clusters: SharedClusters) -> Iterator[Cluster]:
    """Like `healthy`, with one host. Its daemon may restart slowly, as nobody replaces its tasks."""
    with shared_clusters.borrow(hosts=1, managers=1) as cluster, left_whole(cluster):
        yield cluster


@pytest.fixture(scope="module")
def fragile(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """A cluster of its own for a module that does not leave it as it was."""
    with playground(**THREE_MANAGERS) as cluster:
        cluster.load(archive)
        yield cluster
