"""In the stories of tests/compare/behaviour, Shoal does as well as Docker did, or the manual says why not."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compare.behaviour import image
from tests.compare.behaviour.playing import play, tidy
from tests.compare.behaviour.scenes import Scene, scenes
from tests.compare.behaviour.verdict import MANUAL, Record, differences, explained, opened
from tests.support.cluster import Cluster
from tests.support.haproxy import daemon_with_haproxy
from tests.support.shared_clusters import SharedClusters, left_whole

pytestmark = pytest.mark.playground


@pytest.fixture(scope="module")
def web(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return image.build(tmp_path_factory.mktemp("web"))


@pytest.fixture
def stage(shared_clusters: SharedClusters, web: Path, scene: Scene) -> Iterator[Cluster]:
    with (
        daemon_with_haproxy() as shoald,
        shared_clusters.borrow(**scene.shape, daemon=shoald) as cluster,
        left_whole(cluster),
    ):
        cluster.load(web)
        yield cluster
        tidy(cluster)


@pytest.mark.timeout(600)  # each observation that fails is awaited for a minute
@pytest.mark.parametrize("scene", scenes(), ids=lambda scene: scene.name)
def test_shoal_does_at_least_as_well(stage: Cluster, scene: Scene, tmp_path: Path) -> None:
    outcome = play(scene, stage, tmp_path)
    assert outcome.broken == {}
    record = Record.read(scene.beside)
    assert opened(outcome.seen, record) == set()
    in_the_manual = {row for row in explained(MANUAL.read_text()) if row.story in outcome.seen}
    assert differences(outcome.seen, record) == in_the_manual
