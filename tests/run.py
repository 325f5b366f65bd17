"""Every test, as `sudo make test` runs them: pure ones, those that run alone, those on hosts.
The simulator runs beside them all, whenever a processor is idle.

A failure that tests/flaky.txt does not list fails the run, and so does a skip that tests/skips.txt does not
allow. It ends with an audit: whatever the suite has left on the machine fails it, too.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.suite import durations, lists
from tests.suite.idle import when_idle
from tests.suite.lists import Entry
from tests.suite.outcomes import Outcomes
from tests.support.leftovers import Leftovers

PARALLEL = ("-n", "4", "--dist", "loadfile", "--no-loadscope-reorder")
"""Four modules at once: each uses less than half a processor, as it mostly waits. A module's tests share a
cluster. Their order is tests/conftest.py's."""


class Stage(NamedTuple):
    """Some of the tests. `real`: they run on the machine's own clock, kernel and processes."""

    title: str
    folders: tuple[str, ...]
    marked: str
    options: tuple[str, ...] = ()
    real: bool = True
    idle: bool = False
    """It starts before its turn, on idle processors. Only tests in virtual time can bear that."""


def marking(*markers: str) -> tuple[str, ...]:
    """Return the test modules that use one of these markers; collecting all takes longer than their tests."""
    used = re.compile(rf"\bmark\.({'|'.join(markers)})\b")
    return tuple(
        str(path) for path in sorted(Path("tests").rglob("test_*.py")) if used.search(path.read_text())
    )


STAGES = (
    Stage(
        "pure tests",
        ("tests/unit", "tests/compatibility", "tests/guarantees", "tests/chaos"),
        "not host and not playground and not realtime",
        # Else a later stage waits while pytest deletes thousands of temporary folders.
        ("-n", "2", "--dist", "worksteal", "-o", "tmp_path_retention_policy=failed"),
        real=False,
    ),
    Stage(
        "tests that run alone",
        marking("realtime", "alone"),
        "realtime or alone",
    ),
    Stage(
        "tests on this kernel and on playground hosts",
        ("tests/playground", "tests/apps", "tests/host", "tests/guarantees", "tests/chaos"),
        "(host or playground) and not realtime and not alone and not long",
        PARALLEL,
    ),
    Stage(
        "the rest of the simulator's tests",
        ("tests/simulator",),
        "not host and not playground and not realtime",
        ("-n", "2", "--dist", "worksteal", "--timeout=3600"),  # a test may wait for all other stages
        real=False,
        idle=True,
    ),
)
FAILED = 1  # pytest's exit statuses
NO_TESTS = 5
SLOWEST = 10
"""How many modules a stage names with their durations."""


@contextmanager
def pytest(*words: str, idle: bool = False) -> Iterator[Callable[[], tuple[int, Outcomes]]]:
    """Yield a function that runs pytest to its end, and returns its exit status and its results."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "outcomes.json")
        command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.suite.outcomes", f"--outcomes={path}"]
        command += words
        with when_idle(command) if idle else nullcontext(partial(subprocess.call, command)) as finish:
            yield lambda: (finish(), Outcomes.read(path))


def judge(
    stage: Stage, status: int, outcomes: Outcomes, flaky: Sequence[Entry], skips: Sequence[Entry]
) -> int:
    """Return a stage's exit status from pytest's.

    If only tests that are listed as flaky have failed, they are run once more, alone.
    """
    skipped = outcomes.skipped
    if status == FAILED and stage.real and outcomes.failed and not lists.unlisted(outcomes.failed, flaky):
        print(
            "== listed in tests/flaky.txt, and run again:", *sorted(outcomes.failed), sep="\n   ", flush=True
        )
        with pytest(*sorted(outcomes.failed), "-m", stage.marked) as finish:
            status, again = finish()
        skipped = skipped | again.skipped
    unexpected = lists.unexpected_skips(skipped, skips)
    for test, reason in unexpected.items():
        print(f"skipped, which tests/skips.txt does not allow: {test}: {reason}", flush=True)
    return FAILED if unexpected else status


def run(
    stages: Sequence[Stage], more: Sequence[str], flaky: Sequence[Entry], skips: Sequence[Entry]
) -> list[tuple[int, dict[str, float]]]:
    """Run the stages; return for each its exit status and the seconds of its modules."""
    results = []
    with ExitStack() as stack:
        prepared = [
            stack.enter_context(
                pytest(*each.folders, "-m", each.marked, *each.options, *more, idle=each.idle)
            )
            for each in stages
        ]
        for stage, finish in zip(stages, prepared, strict=True):
            begun = time.monotonic()
            print(f"== {stage.title}", flush=True)
            status, outcomes = finish()
            status = judge(stage, status, outcomes, flaky, skips)
            if not stage.idle:
                print("== the slowest modules, in seconds")
                print(durations.table(outcomes.seconds, SLOWEST), end="")
            print(f"== {stage.title}: {time.monotonic() - begun:.0f} s, exit status {status}", flush=True)
            results.append((status, outcomes.seconds))
    return results


def main() -> int:
    """Run all stages; the exit status is the first failure's."""
    parser = argparse.ArgumentParser(epilog="Other arguments go on to pytest.", allow_abbrev=False)
    parser.add_argument("--record-durations", action="store_true", help="renew tests/durations.txt")
    options, more = parser.parse_known_args()
    os.environ["PATH"] = (
        f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"  # setup/tests' tools
    )
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # several processes import each test: it is compiled once
    flaky, skips = lists.parse(lists.FLAKY.read_text()), lists.parse(lists.SKIPS.read_text())
    before = Leftovers.find()
    failed = 0
    for stage, (status, seconds) in zip(STAGES, run(STAGES, more, flaky, skips), strict=True):
        if options.record_durations and stage.options == PARALLEL:
            durations.renew(seconds)
        failed = failed or (0 if status == NO_TESTS and more else status)
    new = Leftovers.find().beyond(before)
    for what in new:
        print(f"left over: {what}", flush=True)
    print(f"== left-overs: {len(new)}", flush=True)
    return failed or (1 if new else 0)


if __name__ == "__main__":
    sys.exit(main())
