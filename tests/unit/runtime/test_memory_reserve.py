"""The containers' common memory limit, evictions and reservations, on files that stand for cgroups."""

import asyncio
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import pytest

from cluster.seams import SECOND
from worker.model.container import ContainerConfig, ResourceLimits
from worker.runtime.resources import memory_rules as rules
from worker.runtime.resources.cgroups import Cgroups, OomCounts
from worker.runtime.resources.controllers import Controllers
from worker.runtime.resources.memory_reserve import MemoryReserve
from worker.runtime.resources.memory_rules import MIB, Consumer
from worker.runtime.resources.oom_kills import OomKills

PARENT = "/shoal/node"
BUILD = "build-0123456789ab"


class Host:
    """A host with 1,000 MiB. A killed container gives its memory back at once."""

    def __init__(self, folder: Path, unified: bool, parent: str = PARENT) -> None:
        self.unified, self.meminfo = unified, folder / "meminfo"
        real = Cgroups(unified, (folder / "memory",))
        self.root, self.group = real.memory(""), real.memory(parent)
        self.group.directory.mkdir(parents=True)
        self.cgroups = Mock(wraps=real, unified=unified, kill=self._kill)
        self.cgroups.prepare = lambda _: Controllers(frozenset({"memory"}))
        self.running: dict[str, ContainerConfig] = {}
        self.used: dict[str, int] = {}
        self.files: dict[str, int] = {}
        self.killed: list[str] = []
        self.told: list[Consumer] = []
        self.clock = Mock(monotonic=Mock(return_value=0))
        self.has()
        self._parent = parent
        self.boots()

    def boots(self) -> None:
        """Start a new daemon, while no container uses memory."""
        for name in list(self.used):
            self._uses(name, 0)
        self.reserve = MemoryReserve(
            self.cgroups, self._parent, lambda: self.running, self.told.append, self.meminfo
        )

    def has(self, swap: int = 0, huge: int = 0) -> None:
        self.meminfo.write_text(
            f"MemTotal: {1000 << 10} kB\nSwapFree: {swap << 10} kB\nHugetlb: {huge << 10} kB\n"
        )

    def runs(self, name: str, used: int, reserved: int = 0, **fields: object) -> None:
        if name != BUILD:
            limits = ResourceLimits(memory_reservation=reserved * MIB)
            self.running[name] = ContainerConfig(id=name, layers=(), args=("sh",), resources=limits, **fields)
        self._uses(name, used)

    def limit(self) -> int:
        return self.group.limit() // MIB

    async def looks(self, *settings: int | None) -> None:
        """Run the loop for one round with each of these settings."""
        left = list(settings)

        async def sleep(_: int) -> None:
            del left[0]
            if not left:
                raise asyncio.CancelledError

        with pytest.raises(asyncio.CancelledError):
            await self.reserve.run(Mock(sleep=sleep, monotonic=self.clock.monotonic), lambda: left[0])

    def writes_to_tmpfs(self, name: str, size: int) -> None:
        self.files[name] = size
        self._uses(name, self.used.get(name, 0))

    def _uses(self, name: str, used: int) -> None:
        self.used[name] = used
        prefix = "" if self.unified else "total_"
        for group, heap, files in (
            (self.group.child(name), used, self.files.get(name, 0)),
            (self.group, sum(self.used.values()), sum(self.files.values())),
        ):
            group.directory.mkdir(exist_ok=True)
            sizes = {"inactive_anon": heap + files, "shmem": files, "active_file": 900}
            stat = "".join(f"{prefix}{key} {size * MIB}\n" for key, size in sizes.items())
            (group.directory / "memory.stat").write_text(stat)

    def _kill(self, path: str) -> None:
        self.killed.append(Path(path).name)
        self.running.pop(Path(path).name, None)
        self._uses(Path(path).name, 0)


@pytest.fixture(params=["v2", "v1"])
def host(tmp_path: Path, request: pytest.FixtureRequest) -> Host:
    return Host(tmp_path, request.param == "v2")


@pytest.mark.parametrize(("total", "kept"), [(400, 200), (1000, 306), (4000, 456), (512_000, 1024)])
def test_the_default_reserve_grows_with_the_host_up_to_a_bound(total: int, kept: int) -> None:
    assert rules.default_reserve(total * MIB) == kept * MIB


@pytest.mark.parametrize(("limit", "kept"), [(100, 16), (700, 70), (512_000, 256)])
def test_a_tenth_of_the_limit_is_left_for_cached_files(limit: int, kept: int) -> None:
    assert rules.cache_floor(limit * MIB) == kept * MIB


async def test_the_limit_follows_the_setting(host: Host) -> None:
    await host.looks(None)
    assert host.limit() == 694
    await host.looks(None, 500 * MIB)
    assert host.limit() == 500
    await host.looks(None, 0)
    assert host.limit() == 0
    assert host.reserve.warning == ""


def test_huge_pages_and_a_surrounding_container_leave_less(host: Host) -> None:
    host.has(huge=200)
    host.reserve.apply(100 * MIB)
    assert host.limit() == 700
    host.root.set_limit(600 * MIB)
    host.reserve.apply(100 * MIB)
    assert host.limit() == 500


@pytest.mark.parametrize("used", [600, 900])
async def test_containers_that_do_not_fit_get_no_limit_and_stay(host: Host, used: int) -> None:
    host.runs("db", used)
    await host.looks(None, None)
    assert host.limit() == 0
    assert host.killed == []
    assert "memory-reserve" in host.reserve.warning


async def test_the_limit_follows_as_soon_as_the_containers_fit(host: Host) -> None:
    for used in (900, 600, 800):
        host.runs("db", used)
        await host.looks(None)
        assert host.limit() == 0
    host.runs("db", 500)
    await host.looks(None)
    assert host.limit() == 694
    assert host.killed == []
    assert host.reserve.warning == ""


@pytest.mark.parametrize("restarts", [False, True])
async def test_files_that_ended_containers_left_in_memory_cost_no_other_container(host: Host, restarts: bool):
    await host.looks(None)
    host.writes_to_tmpfs("ended", 630)
    if restarts:
        await host.looks(None)
        host.boots()
    host.runs("db", 180)
    await host.looks(None, None)
    assert host.killed == []
    assert host.limit() == 694 + 630
    assert "tmpfs" in host.reserve.warning
    host.writes_to_tmpfs("ended", 0)
    await host.looks(None)
    assert host.limit() == 694
    assert host.reserve.warning == ""


async def test_the_next_container_has_room_although_the_common_statistics_lag(host: Host) -> None:
    await host.looks(None)
    statistics = host.group.directory / "memory.stat"
    for name in ("first", "second"):
        host.writes_to_tmpfs(name, 200)
        statistics.write_text("")
        await host.reserve.container_ended(host.clock, name)
    assert host.limit() == 694 + 400
    host.clock.monotonic.return_value = 2 * SECOND
    await host.looks(None)
    assert host.limit() == 694 + 400
    host.writes_to_tmpfs("second", 200)  # the kernel catches up
    host.clock.monotonic.return_value = 10 * SECOND
    await host.looks(None)
    assert host.limit() == 694 + 400


async def test_statistics_that_catch_up_during_a_look_cost_no_container(host: Host) -> None:
    await host.looks(None)
    host.runs("db", 300)
    host.reserve.room = Mock(wraps=host.reserve.room)
    host.reserve.room.side_effect = lambda: host.writes_to_tmpfs("ended", 400) or DEFAULT
    await host.looks(None)
    assert host.killed == []


async def test_files_that_go_with_their_container_raise_the_limit_briefly_and_spare_no_leak(host: Host):
    await host.looks(None)
    host.writes_to_tmpfs("job", 200)
    await host.reserve.container_ended(host.clock, "job")
    host.writes_to_tmpfs("job", 0)
    host.runs("leak", 650)
    await host.looks(None)
    assert host.killed == ["leak"]
    host.clock.monotonic.return_value = 10 * SECOND
    await host.looks(None)
    assert host.limit() == 694


async def test_a_container_that_fills_a_tmpfs_is_the_only_victim(host: Host) -> None:
    await host.looks(None)
    host.runs("db", 200)
    host.runs("writer", 10)
    host.writes_to_tmpfs("writer", 450)
    await host.looks(None, None, None)
    assert host.killed == ["writer"]


@pytest.mark.parametrize("reserve", [600, 1000, 5000])
async def test_too_large_a_reserve_leaves_the_earlier_limit(host: Host, reserve: int) -> None:
    host.runs("db", 400)
    await host.looks(None, reserve * MIB)
    assert host.limit() == 694
    assert host.killed == []
    assert "memory-reserve" in host.reserve.warning


async def test_a_limit_that_could_not_be_set_is_set_later(host: Host) -> None:
    prepare = host.cgroups.prepare
    host.cgroups.prepare = Mock(side_effect=OSError("Too many open files"))
    await host.looks(None)
    assert "open files" in host.reserve.warning
    host.cgroups.prepare = prepare
    await host.looks(None)
    assert host.limit() == 694
    assert host.reserve.warning == ""


def test_a_restart_keeps_the_limit_of_a_full_node(host: Host) -> None:
    host.reserve.apply(None)
    host.runs("db", 600)
    host.reserve.apply(None)
    assert host.limit() == 694
    assert host.reserve.warning == ""


async def test_the_administrators_own_group_is_left_alone(tmp_path: Path) -> None:
    host = Host(tmp_path, True, "/system.slice")
    host.group.set_limit(500 * MIB)
    host.runs("db", 499, reserved=100)
    await host.looks(None)
    assert host.reserve.warning == ""
    await host.looks(0, 100 * MIB)
    assert "cgroup-parent" in host.reserve.warning
    assert host.limit() == 500
    assert host.killed == []
    assert list(tmp_path.rglob("memory.low")) == []


@pytest.mark.parametrize(
    ("db", "others", "swap", "killed"),
    [
        ({"used": 200}, {"leak": 420}, 0, []),
        ({"used": 200}, {"leak": 430}, 0, ["leak"]),
        ({"used": 200}, {"leak": 490}, 140, []),
        ({"used": 200}, {"leak": 490}, 130, ["leak"]),
        ({"used": 400}, {"leak": 230}, 0, ["db"]),
        ({"used": 400, "reserved": 300}, {"leak": 230}, 0, ["leak"]),
        ({"used": 400, "oom_score_adj": -500}, {"leak": 230}, 0, ["leak"]),
        ({"used": 680, "oom_score_adj": -1000}, {"small": 5}, 0, []),
        ({"used": 400}, {"leak": 200, BUILD: 30}, 0, [BUILD]),
    ],
)
async def test_one_container_is_evicted_before_the_cache_is_gone(
    host: Host, db: dict[str, int], others: dict[str, int], swap: int, killed: list[str]
) -> None:
    host.has(swap=swap)
    host.reserve.apply(None)
    host.runs("db", **db)
    for name, used in others.items():
        host.runs(name, used)
    await host.looks(None, None)
    assert host.killed == killed
    assert [each.name for each in host.told] == killed


async def test_the_kernel_kills_all_of_a_victims_processes_at_once_where_it_can(tmp_path: Path) -> None:
    host = Host(tmp_path, True)
    host.reserve.apply(None)
    host.runs("leak", 650)
    (switch := host.group.child("leak").directory / "cgroup.kill").touch()
    await host.looks(None)
    assert switch.read_text() == "1"
    assert host.killed == []


def test_kernel_memory_counts_unless_it_is_a_cache(tmp_path: Path) -> None:
    (tmp_path / "memory.stat").write_text(
        "active_anon 1\nunevictable 2\nsock 4\nkernel 108\nslab_reclaimable 100\n"
    )
    assert Cgroups(True, (tmp_path,)).memory("").held() == 15


def test_the_ancestors_protect_exactly_what_is_reserved(tmp_path: Path) -> None:
    host = Host(tmp_path, True)
    own, top = host.group.directory, host.group.directory.parent
    (top / "other").mkdir()
    (top / "other/memory.low").write_text(str(7 * MIB))

    def protected() -> list[int]:
        host.reserve.protect()
        return [int((each / "memory.low").read_text()) // MIB for each in (own, top)]

    host.runs("db", 10, reserved=100)
    host.runs("web", 10, reserved=20)
    host.runs("elsewhere", 10, reserved=50, cgroup_parent="/batch")
    assert protected() == [120, 127]
    del host.running["db"]
    assert protected() == [20, 27]


def test_an_eviction_is_reported_as_the_nodes_shortage() -> None:
    config = ContainerConfig(id="c", name="web", layers=(), args=("sh",))
    ledger = OomKills(lambda _: OomCounts(), Mock(monotonic=lambda: 0))
    ledger.watch("c")
    ledger.evicting(config, 300)
    ledger.look(config)
    assert ledger.evicted("c")
    assert ledger.ended(config)
    assert not ledger.evicted("c")
    assert [(each.container, each.by_node, each.evicted_at) for each in ledger.recent()] == [
        ("web", True, 300)
    ]
