"""Run tiers of tests (tests/tiers.toml) in stages, as `sudo make test` does.

A failure that tests/flaky.txt does not list fails the run, and so does a skip that tests/skips.txt does not
allow. It ends with an audit: whatever the suite has left on the machine fails it, too, and so do
steps that have held a daemon's event loop (tests/suite/stalls.py).
"""

import argparse
import compileall
import os
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from cluster.telemetry.stalls import VARIABLE as STALLS_VARIABLE
from tests.suite import durations, lists, stalls, tiers
from tests.suite.background import IDLE, in_background
from tests.suite.lists import Entry
from tests.suite.outcomes import Outcomes
from tests.suite.processor import idle_seconds
from tests.suite.tiers import Group, Kind, Tiers
from tests.support.leftovers import Leftovers

BESIDE = 5
"""The niceness of pure tests beside real ones: they yield, but don't stand still as their timeouts run."""
FAILED = 1  # pytest's exit statuses
NO_TESTS = 5
SLOWEST = 10
"""How many modules a stage names with their durations. All are in build/durations."""


class Stage(NamedTuple):
    """One run of pytest, for some groups of one tier."""

    title: str
    groups: tuple[Group, ...]
    options: tuple[str, ...] = ()
    niceness: int = 0
    """BESIDE: it starts with the stage before it. IDLE: it starts with the run, which only tests in virtual
    time can bear."""
    command: tuple[str, ...] = ()
    """To run in place of pytest."""

    @property
    def real(self) -> bool:
        """Tell whether it runs on the machine's own clock, kernel and processes."""
        return not self.niceness


def groups(tier: int, *kinds: Kind) -> tuple[Group, ...]:
    return tuple(Group(tier, kind) for kind in kinds)


def modules_at_once(count: int) -> tuple[str, ...]:
    """Return options for real tests. A module mostly waits, and its tests share a cluster.

    The modules' order is tests/conftest.py's.
    """
    return ("-n", str(count), "--dist", "loadfile", "--no-loadscope-reorder")


BOTH_PROCESSORS = ("-n", "2", "--dist", "worksteal")
STAGES = (
    Stage("tier 1: tests that run alone", groups(1, Kind.ALONE)),
    Stage("tier 1: tests on this kernel", groups(1, Kind.KERNEL), modules_at_once(3)),
    Stage(
        "tier 1: pure tests",
        groups(1, Kind.PURE),
        # Else a later stage waits while pytest deletes thousands of temporary folders.
        (*BOTH_PROCESSORS, "-o", "tmp_path_retention_policy=failed"),
        BESIDE,
    ),
    Stage("tier 1: stories on playground hosts", groups(1, Kind.PLAYGROUND), modules_at_once(4)),
    Stage(
        "tier 1: the simulator",
        groups(1, Kind.SIMULATOR),
        (*BOTH_PROCESSORS, "--timeout=3600"),  # a test may wait for all other stages
        IDLE,
    ),
    Stage("tier 2: tests that run alone", groups(2, Kind.ALONE)),
    Stage(
        "tier 2: tests on this kernel and on hosts",
        groups(2, Kind.KERNEL, Kind.PLAYGROUND),
        modules_at_once(4),
    ),
    Stage("tier 2: the simulator", groups(2, Kind.SIMULATOR), (*BOTH_PROCESSORS, "--timeout=3600"), IDLE),
    Stage("tier 3: tests outside of CI", groups(3, Kind.KERNEL, Kind.PLAYGROUND, Kind.ALONE)),
)


def plan(wanted: Sequence[int], possible: set[Group], beside: str = "") -> list[Stage]:
    """Return the stages of some tiers that may have tests; `beside` is a command to run beside tier 2's."""
    stages = []
    for stage in STAGES:
        if stage.groups[0].tier in wanted and possible.intersection(stage.groups):
            stages.append(stage)
            if beside and Group(2, Kind.PLAYGROUND) in stage.groups:
                stages.append(Stage(beside, (), niceness=BESIDE, command=tuple(shlex.split(beside))))
    return stages


@contextmanager
def started(stage: Stage, more: Sequence[str] = ()) -> Iterator[Callable[[], tuple[int, Outcomes]]]:
    """Yield a function that runs a stage to its end, and returns its exit status and its results."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "outcomes.json")
        command = stage.command or (
            *("env", f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}"),  # setup/tests' tools
            *(sys.executable, "-m", "pytest", "-q", "-m", ""),
            *("-p", "tests.suite.outcomes", f"--outcomes={path}"),
            *("-p", "tests.suite.selection", f"--groups={','.join(map(str, stage.groups))}"),
            *stage.options,
            *more,
        )
        if not stage.real:  # a pure test may call a daemon's main() itself
            command = ("env", f"--unset={STALLS_VARIABLE}", *command)
        in_turn = nullcontext(partial(subprocess.call, command))
        with in_background(command, stage.niceness) if stage.niceness else in_turn as finish:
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
        with started(Stage(stage.title, (), tuple(sorted(outcomes.failed)))) as finish:
            status, again = finish()
        skipped = skipped | again.skipped
    unexpected = lists.unexpected_skips(skipped, skips)
    for test, reason in unexpected.items():
        print(f"skipped, which tests/skips.txt does not allow: {test}: {reason}", flush=True)
    return FAILED if unexpected else status


def report(stage: Stage, outcomes: Outcomes) -> None:
    """Print the slowest modules, and write all to build/durations."""
    if stage.groups and outcomes.durations:
        measured = {(stage.groups[0].tier, module): each for module, each in outcomes.durations.items()}
        path = durations.MEASURED / f"{'+'.join(map(str, stage.groups))}.txt"
        durations.write(measured, path)
        wall, used = map(sum, zip(*measured.values(), strict=True))
        print(f"== the modules took {wall:.0f} s, and {used:.0f} s of processor time; the first of {path}:")
        print(durations.table(measured, SLOWEST), end="")


def run(
    stages: Sequence[Stage], more: Sequence[str], flaky: Sequence[Entry], skips: Sequence[Entry]
) -> list[int]:
    """Run the stages, and return their exit statuses."""
    statuses = []
    with ExitStack() as stack:
        ends = {each: stack.enter_context(started(each, more)) for each in stages if each.niceness == IDLE}
        for number, stage in enumerate(stages):
            begun, idle = time.monotonic(), idle_seconds()
            print(f"== {stage.title}", flush=True)
            for each in (stage, *takewhile(lambda each: each.niceness == BESIDE, stages[number + 1 :])):
                if each not in ends:
                    ends[each] = stack.enter_context(started(each, more))
            status, outcomes = ends[stage]()
            status = judge(stage, status, outcomes, flaky, skips)
            report(stage, outcomes)
            took = f"{time.monotonic() - begun:.0f} s{'' if stage.real else ' more'}"
            unused = f"{idle_seconds() - idle:.0f} s of processor time unused"
            print(f"== {stage.title}: {took}, {unused}, exit status {status}", flush=True)
            statuses.append(status)
    return statuses


def main() -> int:
    """Run the stages of the tiers; the exit status is the first failure's."""
    parser = argparse.ArgumentParser(epilog="Other arguments go on to pytest.", allow_abbrev=False)
    parser.add_argument(
        "--tier", type=int, choices=(1, 2, 3), action="append", help="default: 1 and 2, as in CI"
    )
    parser.add_argument("--beside", default="", metavar="COMMAND", help="pure tests to run beside tier 2")
    parser.add_argument("--record-durations", action="store_true", help="renew tests/durations.txt")
    options, more = parser.parse_known_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # several processes import each test: it is compiled once
    for package in ("cluster", "manager"):  # a confined manager can't keep what it compiles
        compileall.compile_dir(package, quiet=1)
    flaky, skips = lists.parse(lists.FLAKY.read_text()), lists.parse(lists.SKIPS.read_text())
    possible = set().union(*tiers.modules(Path.cwd(), Tiers.read().listed()).values())
    before, begun = Leftovers.find(), time.monotonic()
    with stalls.reported() as reports:
        statuses = run(plan(options.tier or (1, 2), possible, options.beside), more, flaky, skips)
        held = stalls.read(reports)
    for each in held:
        print(f"stall{'' if each.fails else ', tolerated'}: {each}", flush=True)
    print(f"== stalls: {len(held)}", flush=True)
    if options.record_durations:
        durations.renew()
    new = Leftovers.find().beyond(before)
    for what in new:
        print(f"left over: {what}", flush=True)
    print(f"== left-overs: {len(new)}", flush=True)
    print(f"== all stages: {time.monotonic() - begun:.0f} s", flush=True)
    failures = (status for status in statuses if status and not (status == NO_TESTS and more))
    return next(failures, 1 if new or any(each.fails for each in held) else 0)


if __name__ == "__main__":
    sys.exit(main())
