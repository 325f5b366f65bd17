"""Who gets which cluster, and when it is taken down."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from tests.support import shared_clusters
from tests.support.shared_clusters import SharedClusters


@pytest.fixture
def running(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    clusters: list[object] = []

    @contextmanager
    def playground(**settings: Any) -> Iterator[object]:
        clusters.append(cluster := mock.Mock())
        yield cluster
        clusters.remove(cluster)

    monkeypatch.setattr(shared_clusters, "playground", playground)
    return clusters


def test_equal_settings_get_one_cluster_until_a_module_has_no_use_for_it(running: list[object]) -> None:
    shared = SharedClusters(SimpleNamespace(testsfailed=0), Path())
    with shared.borrow() as first, shared.borrow(managers=3) as other:
        assert first is not other
    shared.close_unused()
    with shared.borrow(hosts=3, managers=1) as second:
        assert second is first
        for _ in range(2):
            shared.close_unused()
        assert running == [first]
    shared.close()
    assert running == []


def test_after_a_failed_test_nobody_else_gets_the_cluster(running: list[object]) -> None:
    session = SimpleNamespace(testsfailed=0)
    with SharedClusters(session, Path()).borrow():
        session.testsfailed += 1
    assert running == []


def test_nobody_else_gets_a_cluster_that_could_not_be_repaired(running: list[object]) -> None:
    with pytest.raises(TimeoutError), SharedClusters(SimpleNamespace(testsfailed=0), Path()).borrow():
        raise TimeoutError
    assert running == []
