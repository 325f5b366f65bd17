"""Fixtures of the network plane's tests on a real kernel."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.forked_planes import ForkServer
from tests.support.network_lab import Lab, plane_environment


@pytest.fixture(scope="module")
def fork_server() -> Iterator[ForkServer]:
    """One for each module, so that the planes' processor time is counted as the module's."""
    with closing(ForkServer(plane_environment())) as server:
        yield server


@pytest.fixture
def lab(tmp_path: Path, fork_server: ForkServer) -> Iterator[Lab]:
    """An underlay to put hosts on."""
    made = Lab(tmp_path, fork_server)
    try:
        yield made
    finally:
        made.close()
