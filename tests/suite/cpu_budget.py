"""The CPU time that each level of tests may use. A level prints its use, and never fails for it.

The tests are bound by CPU: on two cores, 100 CPU seconds take about a minute. For shell scripts,
`python -m tests.suite.cpu_budget` prints a starting point, and `… LEVEL START` prints the use since then.
"""

import os
import sys
from pathlib import Path

BUDGET_SECONDS = {"make test": 600, "make test-rest": 2100, ".ci/run": 2800}


def busy_seconds() -> float:
    """Return the CPU time of the whole machine since it booted (proc_stat(5)).

    The times of child processes would miss playgrounds and containers, which are nobody's children.
    """
    user, nice, system, _idle, _iowait, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def usage(level: str, used: float, budget: int) -> str:
    """Return the line that compares a level's CPU seconds with its budget."""
    line = f"== {level}: {used:.0f} s of CPU time, budget {budget} s"
    if used > budget:
        line += ". OVER BUDGET: unless this machine is slow or busy, see the modules in build/durations"
    return line


if __name__ == "__main__":
    if sys.argv[1:]:
        name, start = sys.argv[1:]
        print(usage(name, busy_seconds() - float(start), BUDGET_SECONDS[name]))
    else:
        print(busy_seconds())
