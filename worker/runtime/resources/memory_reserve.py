"""Keeps memory for the system and Shoal by a limit on the containers' common cgroup, evicts a container
before they stall at that limit, and gives their reservations the ancestors' protection."""

import asyncio
import logging
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from cluster.seams import SECOND, Clock
from cluster.system import oom_scores
from cluster.values.quantities import amount
from worker.model.container import ContainerConfig
from worker.runtime.resources import memory_rules as rules
from worker.runtime.resources.cgroups import Cgroups
from worker.runtime.resources.memory_rules import Consumer
from worker.runtime.resources.own_cgroups import is_build, is_private

log = logging.getLogger("shoal.runtime")

_PAGE = os.sysconf("SC_PAGE_SIZE")
_RELEASE_LOOKS = 100
"""An evicted container has so many tenths of a second to give its memory back."""
_STATISTICS_LAG = 3 * SECOND
"""The kernel may add a container's figures to its parent's only at its periodic flush, every 2 s."""


class MemoryReserve:
    """The reserve looks after the cgroup `parent`, unless that is the administrator's own.

    `running` returns the running containers by id. `evicting` is told of a victim before it is killed.
    A limit that running containers do not fit under waits until they do, so setting it evicts none.

    *Leftovers* are the files that ended containers wrote to a tmpfs of the host. The kernel still charges
    them to the common group, but no eviction can free them. They count as the host's: the limit grows.
    The common group's statistics may show new leftovers late, so for `_STATISTICS_LAG` the limit also has
    room for the files that an ended container's own statistics showed. Evictions ignore that room.
    """

    def __init__(
        self,
        cgroups: Cgroups,
        parent: str,
        running: Callable[[], Mapping[str, ContainerConfig]],
        evicting: Callable[[Consumer], None],
        meminfo: Path = Path("/proc/meminfo"),
    ) -> None:
        self._cgroups, self._parent, self._meminfo = cgroups, parent, meminfo
        self._running, self._evicting = running, evicting
        self._group = cgroups.memory(parent)
        self._applied = False
        self._reserve: int | None = None
        self._limit = 0  # without the leftovers
        self._waiting = 0  # a lower limit, which the containers do not fit under yet
        self._leftovers = 0
        self._measured: int | None = None  # the group's shared MiB when the leftovers were measured
        self._just_left: list[tuple[int, int]] = []  # when a container ended, and the bytes of its files
        self._added = 0  # the group's limit is so much above `_limit`
        self._changing_limit = asyncio.Lock()
        self._protected: int | None = None
        self.last_victim = ""
        self._warning = ""

    @property
    def warning(self) -> str:
        """Return why the reserve is not kept; empty if it is."""
        if self._warning or not self._limit or self._leftovers < rules.cache_floor(self._limit):
            return self._warning
        return (
            f"ended containers have left {amount(self._leftovers)} of files in memory. The memory reserve "
            "lacks that much, so a leak can stall the node. Find the files with `df -h -t tmpfs`, and "
            "delete those that are not needed"
        )

    async def run(self, clock: Clock, setting: Callable[[], int | None]) -> None:
        """Keep the reserve that `setting` returns: bytes, or None for the default. Never returns."""
        while True:
            try:
                pause = await self._look(clock, setting())
            except OSError as error:  # too many open files, say
                self._warn(f"the containers' common memory can't be looked after: {error}")
                self._applied, pause = False, rules.LONGEST_PAUSE_SECONDS
            await clock.sleep(int(pause * SECOND))

    async def container_ended(self, clock: Clock, id: str) -> None:
        """Raise the limit by a container's leftovers before the next one starts. Its cgroup must exist."""
        with suppress(OSError):  # the next look meets the error too, and reports it
            if self._limit and (size := self._group.child(id).shared() // rules.MIB * rules.MIB):
                self._just_left.append((clock.monotonic(), size))
                self._measured = None
                await self._move_limit(clock)

    async def _look(self, clock: Clock, reserve: int | None) -> float:
        """Do what is due, and return the seconds until the next look."""
        # The group is made anew, without a limit, if it was removed while it was empty.
        lost = self._limit and not self._group.limit()
        due = self._waiting and rules.fits(self._group.held() - self._leftovers, self._waiting)
        if not self._applied or reserve != self._reserve or lost or due:
            async with self._changing_limit:
                await asyncio.to_thread(self.apply, reserve)
        self.protect()
        await self._follow_leftovers(clock)
        room = self.room()
        if room is None:
            return rules.LONGEST_PAUSE_SECONDS
        if room < 0:
            await self._relieve(clock, -room)
        return rules.pause_seconds(room)

    def apply(self, reserve: int | None) -> None:
        """Set the common limit, but never lower it onto what containers hold. Blocks. Raises OSError."""
        self._warn(self._apply(reserve))
        kept = self._group.limit() if is_private(self._parent) else 0
        self._limit = kept - self._leftovers if kept > self._leftovers else kept
        self._added = kept - self._limit
        self._applied, self._reserve, self._protected, self._measured = True, reserve, None, None
        if self._limit:
            usable = self._limit - rules.cache_floor(self._limit)
            log.info("containers may use %s of memory together, besides cached files", amount(usable))

    def _warn(self, warning: str) -> None:
        if warning not in ("", self._warning):
            log.warning("%s", warning)
        self._warning = warning

    def _apply(self, reserve: int | None) -> str:
        self._waiting = 0
        if not is_private(self._parent):
            unused = f"memory-reserve has no effect with the cgroup-parent {self._parent}: limit that group"
            return unused if reserve else ""
        if reserve == 0:
            if self._group.limit():
                self._group.set_limit(0)
            return ""
        if reason := self._cgroups.prepare(self._parent).refused.get("memory"):
            return f"no memory is kept for the system and Shoal: {reason}"
        self._group.directory.mkdir(parents=True, exist_ok=True)
        total = self._total()
        size = rules.default_reserve(total) if reserve is None else reserve
        leftovers = self._leftovers = self._measure_leftovers(self._running())
        limit, held = (total - size) // _PAGE * _PAGE, self._group.held()
        fits = 0 < self._group.limit() - leftovers <= limit or rules.fits(held - leftovers, limit)
        if not fits:
            self._waiting = limit
            return (
                f"the memory reserve of {amount(size)} is not kept, because containers held "
                f"{amount(held)} of this node's {amount(total)}. It applies as soon as they use less; if "
                "they need this much, set a smaller memory-reserve, or 0"
            )
        self._group.set_limit(limit + leftovers)
        return ""

    async def _follow_leftovers(self, clock: Clock) -> None:
        """Measure the leftovers, which change only when a container ends or a tmpfs changes."""
        if not self._limit:
            return
        shared = self._group.shared() // rules.MIB
        if shared != self._measured:
            self._measured, running = shared, self._running()
            self._leftovers = await asyncio.to_thread(self._measure_leftovers, running) if shared else 0
        await self._move_limit(clock)

    async def _move_limit(self, clock: Clock) -> None:
        """Give the group's limit room for the measured leftovers, and for those that may not show yet."""
        async with self._changing_limit:
            now = clock.monotonic()
            self._just_left = [(at, size) for at, size in self._just_left if now - at < _STATISTICS_LAG]
            added = self._leftovers + sum(size for _, size in self._just_left)
            if self._limit and added != self._added:
                await asyncio.to_thread(self._group.set_limit, self._limit + added)
                self._added = added

    def _measure_leftovers(self, running: Mapping[str, ContainerConfig]) -> int:
        """Return the group's shared memory that no running container or build owns, in whole MiB. Blocks."""
        names = (name for name in self._cgroups.children(self._parent) if name in running or is_build(name))
        # A running container may write or delete meanwhile. The larger reading errs toward killing nothing.
        before = self._group.shared()
        owned = sum(self._group.child(name).shared() for name in names)
        return max(0, max(before, self._group.shared()) - owned) // rules.MIB * rules.MIB

    def _total(self) -> int:
        """Huge pages are set aside and count for no group. In a container, the root group has its limit."""
        sizes = self._sizes()
        machine = sizes["MemTotal"] - sizes.get("Hugetlb", 0)
        return min(machine, self._cgroups.memory("").limit() or machine)

    def _sizes(self) -> dict[str, int]:
        lines = (line.split() for line in self._meminfo.read_text().splitlines())
        return {words[0].rstrip(":"): int(words[1]) * 1024 for words in lines if len(words) > 1}

    def protect(self) -> None:
        """Give the common group and its parent the sum of the running containers' reservations."""
        if not self._cgroups.unified or not is_private(self._parent):
            return
        inside = (each for each in self._running().values() if not each.cgroup_parent)
        reserved = sum(each.resources.memory_reservation for each in inside)
        if reserved != self._protected:
            with suppress(FileNotFoundError, PermissionError):  # there is no memory controller
                self._group.protect(reserved)
            self._protected = reserved

    def room(self) -> int | None:
        """Return by how many bytes containers can grow before an eviction; None without a limit."""
        if not self._limit:
            return None
        floor = rules.cache_floor(self._limit)
        room = self._limit + self._leftovers - floor - self._group.held()
        if room >= 0:
            return room
        # The rest of the host swaps too, and shoald is slow meanwhile, so the last swap does not count.
        return room + max(0, self._sizes().get("SwapFree", 0) - floor)

    async def _relieve(self, clock: Clock, lacking: int) -> None:
        consumers = await asyncio.to_thread(self._consumers, self._running())
        victim = rules.victim(consumers, lacking, self._limit)
        if victim is None:
            await clock.sleep(SECOND)  # reading every group ten times a second would take a CPU
            return
        await self._follow_leftovers(clock)  # the statistics may have caught up since the last measurement
        if (self.room() or 0) >= 0:  # also if the kernel was quicker, or a container has ended
            return
        self.last_victim = victim.name
        self._evicting(victim)
        # A leak goes on while a thread waits for the CPU and then signals its processes one by one.
        if not self._group.child(victim.name).kill_at_once():
            await asyncio.to_thread(self._cgroups.kill, f"{self._parent}/{victim.name}")
        for _ in range(_RELEASE_LOOKS):
            self._measured = None
            await self._follow_leftovers(clock)
            if (self.room() or 0) >= 0:
                return
            await clock.sleep(SECOND // 10)

    def _consumers(self, running: Mapping[str, ContainerConfig]) -> list[Consumer]:
        consumers = []
        for name in self._cgroups.children(self._parent):
            group, config = self._group.child(name), running.get(name)
            if config is None:
                if is_build(name):
                    consumers.append(Consumer(name, group.held() + group.swapped(), score=oom_scores.BUILD))
            elif self._cgroups.unified or not config.resources.oom_kill_disable:
                reserved = config.resources.memory_reservation
                consumers.append(
                    Consumer(name, group.held() + group.swapped(), reserved, config.oom_score_adj)
                )
        return consumers
