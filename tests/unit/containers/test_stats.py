"""What a container uses, as its control group tells it."""

import pytest

from worker.containers.inspection.stats import block_io, memory_without_cache, own_memory


@pytest.mark.parametrize(("read", "write"), [("read", "write"), ("Read", "Write")])  # cgroup v2, v1
def test_bytes_of_all_disks(read: str, write: str) -> None:
    moved = [
        {"major": 8, "minor": 0, "op": read, "value": 5},
        {"major": 8, "minor": 0, "op": write, "value": 70},
        {"major": 8, "minor": 16, "op": read, "value": 1},
        {"major": 8, "minor": 16, "op": "Total", "value": 1000},
    ]
    assert block_io({"io_service_bytes_recursive": moved}) == (6, 70)


def test_a_container_that_has_moved_nothing() -> None:
    assert block_io({"io_service_bytes_recursive": None}) == (0, 0)


@pytest.mark.parametrize(
    "stats",
    [
        {"anon": 7, "shmem": 3, "file": 83, "active_file": 60, "inactive_file": 20, "slab_reclaimable": 10},
        {
            "total_rss": 7,
            "total_shmem": 3,
            "total_cache": 83,
            "total_active_file": 60,
            "total_inactive_file": 20,
        },
    ],
    ids=["v2", "v1"],
)
def test_only_docker_stats_counts_files_that_are_read_often(stats: dict[str, int]) -> None:
    memory = {"usage": 100, "stats": stats}
    assert (own_memory(memory), memory_without_cache(memory)) == (80, 10)
