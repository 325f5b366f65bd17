"""Ranks processes for the kernel's OOM killer: builds first, then containers, and Shoal's own last.

The kernel kills the process with the most memory, after adding `oom_score_adj` thousandths of all memory to
each (proc(5)). Children inherit the score. Lowering it takes CAP_SYS_RESOURCE, and is left to shoald's unit.
Raising it always works, so workloads are ranked relative to whatever score shoald has.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

BUILD = 1000
MARGIN = 300
"""Workloads rank at least so far above shoald. On a host with 512 MiB, that outweighs shoald's size."""


def score_of(pid: int | str = "self") -> int:
    """Return a process's score; 0 if it has ended."""
    try:
        return int(Path(f"/proc/{pid}/oom_score_adj").read_text())
    except (OSError, ValueError):
        return 0


def workload_score(own: int) -> int:
    """Return the score of the workloads of a daemon that has `own`. Under the unit it is 0, as in Docker."""
    return min(max(0, own + MARGIN), BUILD)


def set_score(pid: int | str, score: int) -> None:
    """Set a process's score, unless it has ended or the kernel refuses so low a score."""
    with suppress(OSError):
        Path(f"/proc/{pid}/oom_score_adj").write_text(str(score))


def protect(pid: int) -> None:
    """Give this process's protection to one that an earlier daemon started."""
    if (own := score_of()) < score_of(pid):
        set_score(pid, own)


def expose(pid: int, score: int | None = None) -> None:
    """Take the inherited protection from a new child, and from those that it has started already."""
    set_score(pid, workload_score(score_of()) if score is None else score)
    with suppress(OSError):  # it has ended
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in children.read_text().split():
                expose(int(child), score)


def with_score(score: int, command: Sequence[str]) -> list[str]:
    """Return a command line that runs `command` with this score from its first instruction."""
    return ["/bin/sh", "-c", f'echo {score} 2>&- >/proc/self/oom_score_adj; exec "$0" "$@"', *command]
