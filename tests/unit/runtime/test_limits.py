"""Limits that a node can't keep are left out and named."""

from pathlib import Path

import msgspec

from worker.model.container import DeviceLimit, ResourceLimits
from worker.runtime.resources.controllers import LIMITS, Controllers
from worker.runtime.resources.limits import lift, possible, warnings

WITHOUT_MEMORY = Controllers(frozenset({"cpu", "cpuset", "io", "pids"}), {"memory": "it is switched off"})


def test_only_the_limit_that_cannot_be_kept_goes() -> None:
    wanted = ResourceLimits(memory=1 << 26, memory_swap=1 << 27, nano_cpus=10**9, pids=7)
    assert possible(wanted, WITHOUT_MEMORY) == ResourceLimits(nano_cpus=10**9, pids=7)
    assert warnings(wanted, WITHOUT_MEMORY) == [
        "This node can't limit the memory of containers, so the limit is discarded: it is switched off."
    ]


def test_weights_on_a_kernel_without_them() -> None:
    rate = DeviceLimit("read_bps", "/dev/sda", 5)
    wanted = ResourceLimits(blkio_weight=300, block_devices=(DeviceLimit("weight", "/dev/sda", 50), rate))
    without = Controllers(frozenset(LIMITS), weights=False)
    assert possible(wanted, without) == ResourceLimits(block_devices=(rate,))
    assert [text for text in warnings(wanted, without) if "Weight discarded" in text] != []
    assert warnings(ResourceLimits(block_devices=(rate,)), without) == []
    assert possible(wanted, Controllers(frozenset(LIMITS))) == wanted


def test_limits_that_an_earlier_version_kept() -> None:
    kept = msgspec.json.decode(b'{"memory": 5, "pids": 7}', type=ResourceLimits)
    assert kept == ResourceLimits(memory=5, pids=7, block_devices=())


def test_nobody_is_warned_of_limits_that_were_not_asked_for() -> None:
    assert warnings(ResourceLimits(pids=7), WITHOUT_MEMORY) == []
    wanted = ResourceLimits(memory=1 << 26, cpuset_cpus="0")
    assert warnings(wanted, Controllers(frozenset(LIMITS))) == []
    assert possible(wanted, Controllers(frozenset(LIMITS))) == wanted


def test_limits_are_lifted_in_the_words_of_cgroup_version_2(tmp_path: Path) -> None:
    files = {"cpu.max": "20000 100000", "pids.max": "7", "memory.swap.max": "8", "memory.max": "8"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    before = ResourceLimits(cpu_quota=20000, pids=7, memory=8, memory_swap=16)
    lift([tmp_path], before, before)
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == files
    lift([tmp_path], before, ResourceLimits(memory=8, memory_swap=-1))
    lifted = {**dict.fromkeys(files, "max"), "memory.max": "8"}
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == lifted
