"""The tutorial is typed here from its first block to its last, and what it prints is compared."""

import shlex
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from shoal.tools.playground.playground import Playground
from tests.apps.stack import Shop
from tests.apps.stores import DB
from tests.manual.blocks import ROOT, TUTORIAL, blocks
from tests.manual.reader import outside
from tests.support.cluster import Cluster
from tests.support.haproxy import daemon_with_haproxy

# Beside other clusters, its databases and health checks starve for processor time.
pytestmark = [pytest.mark.playground, pytest.mark.foreground, pytest.mark.timeout(900)]

WITH_HAPROXY = """\
shoal() {
    if [ "$1 $2" = "playground up" ]; then command shoal "$@" --daemon %s; else command shoal "$@"; fi
}"""
"""The reader has installed HAProxy; the test installs nothing, and tells the daemons where to find it."""


@pytest.fixture
def future_cluster() -> Iterator[Cluster]:
    """The cluster that the reader is going to start."""
    with tempfile.TemporaryDirectory(prefix="shoal-") as folder:
        place = Playground(Path(folder, "p"))
        try:
            with closing(Cluster(place)) as cluster:
                yield cluster
        finally:
            place.down()


def test_the_tutorial(future_cluster: Cluster, tmp_path: Path) -> None:
    with daemon_with_haproxy() as daemon, closing(outside(future_cluster.playground, tmp_path)) as reader:
        reader.run(f"ln -s {ROOT}/examples .; export TMPDIR={tmp_path}")
        reader.run(WITH_HAPROXY % shlex.quote(shlex.join(daemon)))
        ordered = 0
        shop = Shop(future_cluster, {})
        for block in blocks(TUTORIAL):
            # A person takes longer to get to this block than the cluster does.
            if "shoal volume ls" in block.text:
                shop.await_copies(ordered, [DB])
            if block.language == "console":
                assert not (wrong := list(reader.compare(block.text))), "\n".join([block.place, *wrong])
            else:
                reader.run(block.text)
            if "/orders/2" in block.text:
                ordered = time.time_ns()
