"""The freezer pauses containers briefly, so that a copy of their volume is crash-consistent.

Each freeze ends by a timer that depends on nothing else, and by the watchdog if shoald is killed or stalls.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from cluster.errors import Unavailable
from cluster.seams import SECOND, Clock
from worker.replicated_volumes.watchdog import Watchdog
from worker.runtime.resources.cgroups import thaw

MAX_FREEZE_SECONDS = 10.0
"""Containers are frozen at most this long for a copy of a plain folder."""
LONG_FREEZE_SECONDS = 120.0
"""Containers are frozen at most this long for the export of a sync volume, which can have no snapshots."""
BRIEF_SECONDS = 1.0
"""Containers are frozen at most this long for a snapshot."""
_WATCHDOG_DELAY = SECOND // 4
_POLL_SECONDS = 0.005
_FREEZE_TIMEOUT_SECONDS = 2.0


@dataclass(eq=False)
class _Hold:
    """One copy's freeze; `until` is the loop's time."""

    name: str
    groups: Sequence[Path]
    until: float
    needed: bool


class Freezer:
    """The freezer keeps a container frozen while any copy needs it: several nodes may copy a volume at a
    time, and a container may have several volumes."""

    def __init__(self, watchdog: Watchdog, clock: Clock) -> None:
        self._watchdog, self._clock = watchdog, clock
        self._holds: list[_Hold] = []
        self._numbers = count()

    @asynccontextmanager
    async def holding(self, groups: Sequence[Path], seconds: float | None = None) -> AsyncIterator[None]:
        """Freeze control groups for all of the block. Raises Unavailable when they don't stay frozen,
        TimeoutError when one has been so for the longest time, whichever copy began that. `seconds` is
        that time, if it is not the usual one."""
        sharing = (each for each in self._holds if each.needed and not set(each.groups).isdisjoint(groups))
        until = min((each.until for each in sharing), default=_now() + (seconds or MAX_FREEZE_SECONDS))
        async with self._held(groups, until, needed=True), asyncio.timeout_at(until if groups else None):
            for group in groups:
                await _freeze(group, max(_FREEZE_TIMEOUT_SECONDS, (seconds or 0) / 4))
            yield
            if not all(map(_frozen, groups)):
                raise Unavailable("a container that uses the volume was thawed while it was copied")

    @asynccontextmanager
    async def briefly(self, groups: Sequence[Path]) -> AsyncIterator[None]:
        """Freeze control groups for the block, or for its first second if it takes longer."""
        until = _now() + BRIEF_SECONDS
        async with self._held(groups, until, needed=False):
            with suppress(TimeoutError, Unavailable):
                async with asyncio.timeout_at(until):
                    for group in groups:
                        await _freeze(group, _FREEZE_TIMEOUT_SECONDS)
            yield

    @asynccontextmanager
    async def _held(self, groups: Sequence[Path], until: float, *, needed: bool) -> AsyncIterator[None]:
        hold = _Hold(str(next(self._numbers)), groups, until, needed)
        if groups:
            deadline = self._clock.monotonic() + int((until - _now()) * SECOND) + _WATCHDOG_DELAY
            self._watchdog.arm("thaw", hold.name, deadline, groups)
        self._holds.append(hold)
        # By a timer of its own: what is cancelled in the block may take any time to clean up.
        alarm = asyncio.get_running_loop().call_at(until, self._release, hold)
        try:
            yield
        finally:
            alarm.cancel()
            self._release(hold)

    def _release(self, hold: _Hold) -> None:
        if hold not in self._holds:
            return
        self._holds.remove(hold)
        for group in hold.groups:
            if not any(group in each.groups for each in self._holds):
                thaw(group)
        self._watchdog.disarm("thaw", hold.name)


def _now() -> float:
    return asyncio.get_running_loop().time()


async def _freeze(group: Path, seconds: float) -> None:
    file, word = group / "cgroup.freeze", "1"
    if not file.exists():
        file, word = group / "freezer.state", "FROZEN"
    with suppress(FileNotFoundError):  # it has ended
        file.write_text(word)
        try:
            async with asyncio.timeout(seconds):
                while not _frozen(group):  # noqa: ASYNC110 - the kernel tells nobody
                    await asyncio.sleep(_POLL_SECONDS)
        except TimeoutError as error:
            raise Unavailable("a container that uses the volume can't be frozen") from error


def _frozen(group: Path) -> bool:
    """Tell whether nothing runs in a control group: it is frozen, or gone."""
    try:
        if (events := group / "cgroup.events").exists():
            return "frozen 1" in events.read_text()
        return (group / "freezer.state").read_text().strip() == "FROZEN"
    except FileNotFoundError:
        return True
