"""Containers held still for a moment, so that what they write is copied as it is at one moment.

The control groups are named in a file beside the volume while they stand still: a daemon that was killed lets
them go on when it is back.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from cluster.errors import Unavailable
from worker.runtime.cgroups import thaw

LONGEST_SECONDS = 10.0
"""The longest that containers stand still."""
_MARK = "still"
_POLL_SECONDS = 0.005
_FREEZES_WITHIN_SECONDS = 2.0


@dataclass(eq=False)
class _Hold:
    """One copy's; `until` is the loop's time."""

    data: Path
    groups: Sequence[Path]
    until: float


class Stillness:
    """A container stands still as long as any copy needs it: several nodes may copy a volume at a time, and a
    container may have several volumes."""

    def __init__(self) -> None:
        self._holds: list[_Hold] = []

    @asynccontextmanager
    async def holding(self, groups: Sequence[Path], data: Path) -> AsyncIterator[None]:
        """Hold these control groups; `data` is the volume's folder. Raises Unavailable when they don't stop,
        TimeoutError when one has stood still for the longest time, whichever copy began that."""
        earlier = (each.until for each in self._holds if not set(each.groups).isdisjoint(groups))
        hold = _Hold(data, groups, min(earlier, default=asyncio.get_running_loop().time() + LONGEST_SECONDS))
        self._holds.append(hold)
        # By a timer of its own: what is cancelled below may take any time to clean up.
        alarm = asyncio.get_running_loop().call_at(hold.until, _thaw_all, groups)
        try:
            self._note(data)
            async with asyncio.timeout_at(hold.until if groups else None):
                for group in groups:
                    await _freeze(group)
                yield
        finally:
            alarm.cancel()
            self._holds.remove(hold)
            for group in groups:
                if not any(group in each.groups for each in self._holds):
                    thaw(group)
            with suppress(OSError):  # a full disk: the file names too many, which does no harm
                self._note(data)

    def _note(self, data: Path) -> None:
        mark = data.with_name(_MARK)
        if lines := [f"{group}\n" for each in self._holds if each.data == data for group in each.groups]:
            new = data.with_name(f"{_MARK}.new")
            new.write_text("".join(lines))
            new.rename(mark)
        else:
            mark.unlink(missing_ok=True)


def _thaw_all(groups: Sequence[Path]) -> None:
    for group in groups:
        thaw(group)


def let_go(data: Path) -> None:
    """Let the containers go on that a killed daemon has left standing still for this volume."""
    mark = data.with_name(_MARK)
    with suppress(FileNotFoundError):
        for line in mark.read_text().splitlines():
            thaw(Path(line))
        mark.unlink()


async def _freeze(group: Path) -> None:
    file, word = group / "cgroup.freeze", "1"
    if not file.exists():
        file, word = group / "freezer.state", "FROZEN"
    with suppress(FileNotFoundError):  # it has ended
        file.write_text(word)
        try:
            async with asyncio.timeout(_FREEZES_WITHIN_SECONDS):
                while not _frozen(group):  # noqa: ASYNC110 - the kernel tells nobody
                    await asyncio.sleep(_POLL_SECONDS)
        except TimeoutError as error:
            raise Unavailable("a container that uses the volume can't be held still") from error


def _frozen(group: Path) -> bool:
    if (events := group / "cgroup.events").exists():
        return "frozen 1" in events.read_text()
    return (group / "freezer.state").read_text().strip() == "FROZEN"
