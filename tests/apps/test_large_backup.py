"""A busy photo library on a nearly full disk is restored whole, and no pause is spent on its unchanged files.

`tests/apps/large` has the scenario. By default it has a hundredth of its size. `-s` prints the figures.
"""

from pathlib import Path

import pytest

from tests.apps.large.host import DATABASE, SQLITE, wal_segment_bytes
from tests.apps.large.scenario import FIRST, SECOND, SMALL, Scenario, scale_or
from worker.replicated_volumes.capture.reader import SMALL_BYTES

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(1500)]

PATHS_PER_REQUEST = 5
"""A request changes an upload under two names, and up to three folders above it."""
BYTES_PER_REQUEST = 48 << 10
"""A request adds less than this to an upload and a database's log."""
WAL_SEGMENTS = 2
"""PostgreSQL may begin a segment at any time, and does so at the end of its online backup."""


def test_a_large_library_is_restored_and_its_pauses_ignore_unchanged_files(
    docker_command: None, tmp_path: Path
) -> None:
    scenario = Scenario(scale_or(0.01), tmp_path)
    scenario.play()
    for name, step in scenario.steps.items():
        if step.requests:
            print(f"{name}: the longest of {len(step.requests)} requests took {step.longest_request:.2f} s")
        if step.cost:
            print(f"{name}: the disk's use rose by up to {step.cost.extra_room >> 20} MiB")
    print({name: f"{size >> 20} MiB" for name, size in scenario.sizes.items()})
    print(*scenario.warnings, sep="\n")
    assert scenario.faults == []

    # A pause may grow with the requests that a slow machine lets in, but not with the data that was there.
    requests = max(len(scenario.steps[night].requests) for night in (FIRST, SECOND))
    small = {each.volumes: each for each in scenario.steps[SMALL].captures}
    assert len(small) == 2, "the application's two volumes are captured together"
    # The SQLite file changes too. In a small volume, it is compared whole.
    sqlite = scenario.sizes[SQLITE] if scenario.sizes[SQLITE] <= SMALL_BYTES else 0
    segments = WAL_SEGMENTS * wal_segment_bytes(scenario.scale)
    for night in (FIRST, SECOND):
        large = {each.volumes: each for each in scenario.steps[night].captures}
        assert large.keys() == small.keys()
        for volumes, capture in large.items():
            print(f"{night}, {requests} requests: {capture}")
            before, whole = small[volumes], segments if volumes == DATABASE else sqlite
            assert capture.paused_paths <= before.paused_paths + requests * PATHS_PER_REQUEST
            assert capture.paused_bytes <= before.paused_bytes + requests * BYTES_PER_REQUEST + whole
