"""What a benchmark found, and how it is shown."""

import os
import platform
import re
import statistics
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path


@dataclass
class Bar:
    """One bar: a goal, and the figures that tell whether it is met."""

    title: str
    goal: str
    header: tuple[str, ...]
    rows: list[tuple[str, ...]] = field(default_factory=list)
    verdicts: list[tuple[bool, str]] = field(default_factory=list)
    """Each part of the goal: whether it is met, and the figure that says so."""
    notes: list[str] = field(default_factory=list)

    def check(self, met: bool, figure: str) -> None:
        """Record one part of the goal."""
        self.verdicts.append((met, figure))

    def markdown(self) -> str:
        """The bar as a section."""
        lines = [f"## {self.title}", "", f"Goal: {self.goal}", ""]
        lines += [f"- **{'met' if met else 'MISSED'}**: {figure}" for met, figure in self.verdicts]
        if self.rows:
            lines += ["", table(self.header, self.rows)]
        if self.notes:
            lines += ["", *(f"{note}\n" for note in self.notes)]
        return "\n".join(lines).rstrip() + "\n"


def table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table in Markdown."""
    return "\n".join(map(_row, [header, ["---"] * len(header), *rows]))


def spread(values: Sequence[float], unit: str = "") -> str:
    """Return `median unit (least to greatest)`, with fewer decimals for larger values."""
    middle = statistics.median(values)
    form = ",.0f" if middle >= 50 else ".1f" if middle >= 2 else ".2f"
    return f"{middle:{form}} {unit}".strip() + f" ({min(values):{form}} to {max(values):{form}})"


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def percentile(values: Sequence[float], share: float) -> float:
    """The smallest value that at least that share of the values do not exceed (nearest rank)."""
    ordered = sorted(values)
    return ordered[max(0, -(-int(share * 1000) * len(ordered) // 1000) - 1)]


def seconds(values: Sequence[float], digits: int = 2) -> str:
    """`median (least-greatest)`."""
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f}-{max(values):.{digits}f})"


def listed(values: Sequence[float]) -> str:
    """All values, ascending."""
    return ", ".join(f"{value:.2f}" for value in sorted(values))


def machine() -> str:
    """The machine and the programs, in a line."""

    def first_line(*command: str) -> str:
        try:
            return subprocess.check_output(command, text=True).splitlines()[0]
        except (OSError, subprocess.CalledProcessError, IndexError):
            return f"{command[0]}: unknown"

    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (
        f"{os.cpu_count()} cores, {memory:.0f} GiB, Linux {platform.release().split('-')[0]}, "
        f"Python {platform.python_version()}, {first_line('crun', '--version')}, "
        f"{first_line('conmon', '--version')}, load average at the start {os.getloadavg()[0]:.1f}"
    )


def hardware() -> str:
    """Return the processor, the memory and the system."""
    model = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (
        f"{os.cpu_count()} cores ({model[1] if model else platform.machine()}), {memory:.0f} GiB, "
        f"{platform.freedesktop_os_release()['PRETTY_NAME']}, Linux {platform.release().split('-')[0]}, "
        f"Python {platform.python_version()}"
    )
