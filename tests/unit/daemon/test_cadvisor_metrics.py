"""Containers' metrics have cAdvisor's names and labels."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.seams import SECOND
from cluster.telemetry.metrics import text
from shoal.daemon.metrics.cadvisor import cadvisor_metrics, container_labels
from shoal.daemon.metrics.containers import Used, has_own_network
from shoal.daemon.metrics.layer_sizes import LayerSizes
from tests.support.instant_clock import InstantClock
from tests.support.metrics import Told
from worker.containers.inspection import stats
from worker.containers.record import Record, with_record
from worker.containers.request import HostConfig, Settings
from worker.model.container import ContainerConfig, ResourceLimits

SERVICE = "container_label_com_docker_swarm_service_name"
CONFIG = ContainerConfig(
    id="c1",
    name="web.1",
    image_name="web:1",
    args=("sh",),
    layers=(),
    labels={
        "com.docker.swarm.service.name": "web",
        "auth.users": "ann:x",
        "com-docker-swarm-service-name": "db",
    },
    resources=ResourceLimits(nano_cpus=SECOND // 2),
)


@pytest.mark.parametrize(
    "kinds",
    [
        {"anon": 50, "file": 40, "inactive_file": 30},
        {"total_rss": 50, "total_cache": 40, "total_inactive_file": 30},
    ],
    ids=["v2", "v1"],
)
def test_values(kinds: dict[str, int], tmp_path: Path) -> None:
    sample = stats.nothing() | {"pids_stats": {"current": 3}, "memory_stats": {"usage": 100, "stats": kinds}}
    sample["cpu_stats"]["cpu_usage"]["total_usage"] = 3 * SECOND
    sample["blkio_stats"]["io_service_bytes_recursive"] = [
        {"major": 0, "minor": 0, "op": op, "value": value} for op, value in (("Write", 8), ("Total", 9))
    ]
    counts = ("bytes", "packets", "errors", "dropped")
    sample["networks"] = {"eth0": {f"{way}_{key}": n for way, n in (("rx", 5), ("tx", 6)) for key in counts}}
    engine: Any = SimpleNamespace(data_root=tmp_path, machine=SimpleNamespace(cpus=2, memory=4096))
    used = Used((), sample, True, CONFIG, 10 * SECOND)
    told = Told(text(cadvisor_metrics(engine, [used], {"c1": 7}, (), 20 * SECOND)))
    expected = {
        "cpu_usage_seconds_total": 3, "memory_usage_bytes": 100, "memory_working_set_bytes": 70,
        "memory_rss": 50, "memory_cache": 40, "network_receive_bytes_total": 5,
        "network_transmit_packets_dropped_total": 6, "fs_usage_bytes": 7, "fs_writes_bytes_total": 8,
        "spec_cpu_quota": 50_000, "spec_cpu_period": 100_000, "spec_memory_limit_bytes": 0,
        "start_time_seconds": 10, "last_seen": 20,
    }  # fmt: skip
    own = {"id": "/docker/c1", "name": "web.1", "image": "web:1", SERVICE: "web"}
    assert {name: told.value(f"container_{name}", **own) for name in expected} == expected
    assert (told.value("machine_cpu_cores"), told.value("machine_memory_bytes")) == (2, 4096)


def test_other_labels_are_shown_only_when_asked_for() -> None:
    assert container_labels(CONFIG, ()).keys() == {"id", "name", "image", SERVICE}
    everything = container_labels(CONFIG, ("*",))
    assert (everything["container_label_auth_users"], everything[SERVICE]) == ("ann:x", "web")


async def test_layers_are_measured_once_a_minute(tmp_path: Path) -> None:
    clock, file = InstantClock(), tmp_path / "file"
    file.write_bytes(b"x" * 10_000)
    (tmp_path / "loop").symlink_to(tmp_path)
    size = sum(each.lstat().st_blocks * 512 for each in tmp_path.iterdir())
    sizes, layers = LayerSizes(clock), {"c1": tmp_path, "gone": tmp_path / "gone"}
    while not (first := await sizes.of(layers)):
        await asyncio.sleep(0.005)
    assert first == {"c1": size, "gone": 0}
    file.unlink()
    await clock.sleep(30 * SECOND)
    assert await sizes.of(layers) == first
    await clock.sleep(31 * SECOND)
    await sizes.of(layers)
    await sizes.close()
    assert (await sizes.of(layers))["c1"] < size


def test_shared_traffic_counts_only_for_the_networks_owner() -> None:
    task = replace(CONFIG, netns=Path("/run/netns/a"))
    owner, joined = (
        with_record(task, Record(settings=Settings(), host=HostConfig(network_mode=mode)))
        for mode in ("bridge", "container:c0")
    )
    assert [has_own_network(each) for each in (task, owner, joined, CONFIG)] == [True, True, False, False]
