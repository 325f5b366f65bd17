"""Measure processor time: that of a test process with all that it starts, and that of the machine."""

import os
from contextlib import suppress
from pathlib import Path

import pytest


class Meter:
    """Counts this process, its children that have ended, and the hosts of its playgrounds."""

    def __init__(self) -> None:
        self._cgroups: dict[Path, float] = {}

    def watch_playgrounds(self, patch: pytest.MonkeyPatch) -> None:
        """Count hosts by their cgroup, as they are nobody's children. It is read before it is removed."""
        from shoal.tools.playground.playground import Playground  # most runs have no playground

        up, down = Playground.up, Playground.down

        def watched_up(place: Playground, *arguments: object, **options: object) -> object:
            for hierarchy in ("/sys/fs/cgroup", "/sys/fs/cgroup/unified"):
                self._cgroups.setdefault(Path(hierarchy, place.layout.cgroup), 0.0)
            return up(place, *arguments, **options)

        def watched_down(place: Playground, *arguments: object, **options: object) -> object:
            self.seconds()
            return down(place, *arguments, **options)

        patch.setattr(Playground, "up", watched_up)
        patch.setattr(Playground, "down", watched_down)

    def seconds(self) -> float:
        """Return the processor time so far."""
        for cgroup, before in self._cgroups.items():
            with suppress(OSError):  # gone, or no cgroup v2 here
                usage_usec = int((cgroup / "cpu.stat").read_text().split()[1])
                self._cgroups[cgroup] = max(before, usage_usec / 1e6)
        times = os.times()
        return sum(times[:4]) + sum(self._cgroups.values())


def idle_seconds() -> float:
    """Return how long the machine's processors have had nothing to do, all together (proc_stat(5))."""
    idle, iowait = Path("/proc/stat").read_text().split()[4:6]
    return (int(idle) + int(iowait)) / os.sysconf("SC_CLK_TCK")


def stolen_seconds() -> float:
    """Return how long a virtual machine's processors have waited for its host (proc_stat(5))."""
    steal = Path("/proc/stat").read_text().split()[8]
    return int(steal) / os.sysconf("SC_CLK_TCK")
