"""Modules that ask for the same settings, and leave the cluster whole, get the same cluster in a process.

Three idle managers take a tenth of a processor: after two minutes that is more than starting them anew. So a
cluster that a whole module has had no use for is taken down.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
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
        nobody else gets it."""
        key, failures = settings_with(**settings), self._session.testsfailed
        if key not in self._kept:
            with ExitStack() as stack:
                cluster = stack.enter_context(playground(**settings))
                cluster.load(self._archive)
                self._kept[key] = _Kept(cluster, stack.pop_all())
        kept = self._kept[key]
        kept.borrowers += 1
        try:
            yield kept.cluster
        finally:
            kept.borrowers -= 1
            kept.used = True
            if self._session.testsfailed > failures and not kept.borrowers:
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


@pytest.fixture(scope="session")
def shared_clusters(
    request: pytest.FixtureRequest, docker_command: None, archive: Path
) -> Iterator[SharedClusters]:
    """Fixtures borrow their clusters here."""
    shared = SharedClusters(request.session, archive)
    request.config.pluginmanager.register(_Sweeper(shared))
    try:
        yield shared
    finally:
        shared.close()


class _Sweeper:
    """A plugin, so that it also sees the modules of other folders."""

    def __init__(self, shared: SharedClusters) -> None:
        self._shared = shared

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        if nextitem is not None and nextitem.path != item.path:
            self._shared.close_unused()
