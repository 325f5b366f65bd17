"""Modules that ask for the same settings, and leave the cluster whole, get the same cluster in a process.

Three idle managers take a tenth of a processor: after two minutes that is more than starting them anew. So a
cluster that a whole module has had no use for is taken down, and tests/tiers.toml lists the modules that
should run in a row as a pool.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from shoal.tools.playground.layout import Settings
from tests.support.cluster import Cluster, playground, settings_with


@dataclass
class _Kept:
    cluster: Cluster
    stack: ExitStack
    borrowers: int = 0
    used: bool = True
    """Since the last call of `close_unused`."""


class SharedClusters:
    """The clusters of one pytest process, by their settings. Each has the image `busybox:latest`."""

    def __init__(self, session: pytest.Session, archive: Path) -> None:
        self._session, self._archive = session, archive
        self._kept: dict[Settings, _Kept] = {}

    @contextmanager
    def borrow(self, **settings: Any) -> Iterator[Cluster]:
        """Yield a cluster as `playground` does. The borrower mends and empties it; after a failed test
        or a failed repair, nobody else gets it."""
        key, failures = settings_with(**settings), self._session.testsfailed
        if key not in self._kept:
            with ExitStack() as stack:
                cluster = stack.enter_context(playground(**settings))
                cluster.load(self._archive)
                self._kept[key] = _Kept(cluster, stack.pop_all())
        kept = self._kept[key]
        kept.borrowers += 1
        is_whole = False
        try:
            yield kept.cluster
            is_whole = self._session.testsfailed == failures
        finally:
            kept.borrowers -= 1
            kept.used = True
            if not is_whole and not kept.borrowers:
                self._kept.pop(key).stack.close()

    def close_unused(self) -> None:
        """Take down the clusters that nobody has had since the last call."""
        for key, kept in list(self._kept.items()):
            if not (kept.used or kept.borrowers):
                self._kept.pop(key).stack.close()
            kept.used = False

    def close(self) -> None:
        """Take down all."""
        with ExitStack() as stack:
            while self._kept:
                stack.push(self._kept.popitem()[1].stack)


_SHARED = pytest.StashKey[SharedClusters]()


@pytest.fixture(scope="session")
def shared_clusters(
    request: pytest.FixtureRequest, docker_command: None, archive: Path
) -> Iterator[SharedClusters]:
    """Fixtures borrow their clusters here. pytest runs this once for each conftest.py that imports it."""
    if _SHARED not in request.config.stash:
        request.config.stash[_SHARED] = SharedClusters(request.session, archive)
        request.config.pluginmanager.register(_Sweeper(request.config.stash[_SHARED]))
    with closing(request.config.stash[_SHARED]) as shared:
        yield shared


@contextmanager
def left_whole(cluster: Cluster) -> Iterator[Cluster]:
    """Lend a cluster to a test. Afterwards, undo power cuts, partitions and drains, and empty it."""
    place, managers = cluster.playground, cluster.playground.settings().managers
    cluster.wait_ready(managers)
    cluster.mark()
    yield cluster
    place.heal()
    if off := place.powered_off():
        place.start(*off)
    cluster.wait_ready(managers)
    cluster.clear()
    for name, node in cluster.nodes().items():
        if node["Spec"]["Availability"] != "active":
            cluster.docker("node", "update", "--availability", "active", name)


class _Sweeper:
    """A plugin, so that it also sees the modules of other folders."""

    def __init__(self, shared: SharedClusters) -> None:
        self._shared = shared

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        if nextitem is not None and nextitem.path != item.path:
            self._shared.close_unused()
