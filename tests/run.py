"""Run tiers of tests (tests/tiers.toml) in stages, as `sudo make test` does.

A failure that tests/flaky.txt does not list fails the run, and so does a skip that tests/skips.txt does not
allow. It ends with an audit: whatever the suite has left on the machine fails it, too, and so do
steps that have held a daemon's event loop (tests/suite/stalls.py). Every stage runs, whatever failed
before it, and the last lines list the failures with the commands that repeat them.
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
from tests.suite import cpu_budget, durations, failures, lists, stalls, tiers
from tests.suite.background import IDLE, in_background
from tests.suite.lists import Entry
from tests.suite.outcomes import Outcomes
from tests.suite.processor import idle_seconds, stolen_seconds
from tests.suite.shards import Shard
from tests.suite.subset import Subset
from tests.suite.tiers import Group, Kind, Tiers
from tests.support.leftovers import Leftovers

FAILED = 1  # pytest's exit statuses
NO_TESTS = 5
SLOWEST = 10
"""How many modules a stage names with their durations. All are in build/durations."""


class Stage(NamedTuple):
    """One run of pytest, for some groups."""

    title: str
    groups: tuple[Group, ...]
    options: tuple[str, ...] = ()
    niceness: int = 0
    """With IDLE it starts with the stage before it. That stage must leave much processor time unused."""
    command: tuple[str, ...] = ()
    """To run in place of pytest."""

    @property
    def real(self) -> bool:
        """Tell whether it runs on the machine's own clock, kernel and processes."""
        return not self.niceness and not any(
            group.kind in (Kind.PURE, Kind.SIMULATOR) for group in self.groups
        )

    @property
    def arguments(self) -> tuple[str, ...]:
        """Return the arguments with which pytest runs its tests."""
        return ("-p", "tests.suite.selection", f"--groups={','.join(map(str, self.groups))}", *self.options)


class Result(NamedTuple):
    """How a stage has ended."""

    status: int
    repeat: tuple[str, ...] = ()
    """For each failure, the command that repeats it."""


def groups(kind: Kind, *numbers: int) -> tuple[Group, ...]:
    return tuple(Group(tier, kind) for tier in numbers)


def modules_at_once(count: int) -> tuple[str, ...]:
    """Return options for real tests. A module mostly waits, and its tests share a cluster.

    The modules' order is tests/conftest.py's.
    """
    return (
        *("-n", str(count), "--dist", "loadfile", "--no-loadscope-reorder", "-p", "tests.suite.pools"),
        *("-p", "no:hypothesispytest"),  # in each process it would scan all loaded modules for constants
    )


IN_PROCESS = (
    *("--dist", "worksteal"),
    # Else a later stage waits while pytest deletes thousands of temporary folders.
    *("-o", "tmp_path_retention_policy=failed"),
)
PURE = Stage("pure tests", (Group(1, Kind.PURE), Group(1, Kind.SIMULATOR)), ("-n", "2", *IN_PROCESS))
BACKGROUND = Stage(
    "longer pure tests and the simulator",
    (Group(2, Kind.PURE), *groups(Kind.SIMULATOR, 2, 3)),
    # The third process uses the time for which clients sleep. A test may wait for the whole stage before it.
    ("-n", "3", *IN_PROCESS, "--timeout=3600"),
    IDLE,
)
STAGES = (
    PURE,
    Stage("tests that run alone", groups(Kind.ALONE, 1, 2)),
    Stage("tests in the foreground", groups(Kind.FOREGROUND, 1, 2)),
    BACKGROUND,
    Stage("tests on hosts", (*groups(Kind.PLAYGROUND, 1, 2), *groups(Kind.KERNEL, 1, 2)), modules_at_once(3)),
    Stage(
        "tests on hosts, outside of CI",
        (Group(3, Kind.PLAYGROUND), Group(3, Kind.KERNEL)),
        # Each of these takes minutes, and no test of a real application depends on another.
        ("-vv", *modules_at_once(3), "--singly=tests/apps/real/"),
    ),
    Stage(
        "tests that need the machine, outside of CI",
        (Group(3, Kind.ALONE), Group(3, Kind.FOREGROUND), Group(3, Kind.MACHINES)),
        ("-vv",),
    ),
)
"""The quick deterministic tests come first."""
LEVELS = {(1,): "make test", (2,): "make test-rest"}
"""The runs that have a CPU budget, by their tiers."""
CHOICES = ("SHOAL_MACHINES_DEBIAN", "SHOAL_TEST_FAST_PATH", "SEED", "FAULTS", "MEBIBYTES")
"""Variables that change what a test does, and so belong to the command that repeats it."""


def plan(wanted: Sequence[int], possible: set[Group], beside: str = "") -> list[Stage]:
    """Return the stages of some tiers that may have tests; `beside` is a command to run in idle time."""
    stages, layout = [], STAGES
    if possible.isdisjoint(groups(Kind.FOREGROUND, *wanted)):  # no stage leaves idle time to use
        later = (group for group in BACKGROUND.groups if group.tier in wanted)
        options = PURE.options if possible.isdisjoint(later) else BACKGROUND.options
        together = PURE._replace(groups=PURE.groups + BACKGROUND.groups, options=options)
        layout = (together, *(stage for stage in STAGES if stage not in (PURE, BACKGROUND)))
    for stage in layout:
        if chosen := tuple(group for group in stage.groups if group.tier in wanted and group in possible):
            stages.append(stage._replace(groups=chosen))
    if beside:
        # The last stage of parallel modules has the most idle time.
        after = [number for number, stage in enumerate(stages, 1) if stage.real and "-n" in stage.options]
        stages.insert(
            max(after, default=1), Stage(beside, (), niceness=IDLE, command=tuple(shlex.split(beside)))
        )
    return stages


def pytest_command(*arguments: str) -> str:
    """Return a shell line that runs pytest as a stage does: with setup/tests' tools, and `long` tests too."""
    folder = shlex.quote(str(Path(sys.executable).parent))
    choices = [f"{name}={os.environ[name]}" for name in CHOICES if name in os.environ]
    command = shlex.join([*choices, "python", "-m", "pytest", "-m", "", *arguments])
    return f'{"sudo " if "SUDO_USER" in os.environ else ""}env PATH={folder}:"$PATH" {command}'


def call(command: Sequence[str]) -> int:
    """Run a command. After Ctrl-C, let it remove its playgrounds: `subprocess.call` would kill it."""
    process = subprocess.Popen(command)
    try:
        return process.wait()
    except KeyboardInterrupt:
        process.wait()
        raise


@contextmanager
def started(stage: Stage, more: Sequence[str] = ()) -> Iterator[Callable[[], tuple[int, Outcomes]]]:
    """Yield a function that runs a stage to its end, and returns its exit status and its results."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "outcomes.json")
        command = stage.command or (
            *("env", f"PATH={Path(sys.executable).parent}:{os.environ['PATH']}"),  # setup/tests' tools
            *(sys.executable, "-m", "pytest", "-q", "-m", ""),
            *("-p", "tests.suite.outcomes", f"--outcomes={path}"),
            *stage.arguments,
            *more,
        )
        if not stage.real:  # a pure test may call a daemon's main() itself
            command = ("env", f"--unset={STALLS_VARIABLE}", *command)
        in_turn = nullcontext(partial(call, command))
        with in_background(command, stage.niceness) if stage.niceness else in_turn as finish:
            yield lambda: (finish(), Outcomes.read(path))


def judge(
    stage: Stage, status: int, outcomes: Outcomes, flaky: Sequence[Entry], skips: Sequence[Entry]
) -> Result:
    """Return a stage's result from pytest's.

    If only tests that are listed as flaky have failed, they are run once more, alone.
    """
    failed, skipped = outcomes.failed, outcomes.skipped
    if status == FAILED and stage.real and outcomes.failed and not lists.unlisted(outcomes.failed, flaky):
        print(
            "== listed in tests/flaky.txt, and run again:", *sorted(outcomes.failed), sep="\n   ", flush=True
        )
        with started(Stage(stage.title, (), tuple(sorted(outcomes.failed)))) as finish:
            status, again = finish()
        failed, skipped = again.failed, skipped | again.skipped
    unexpected = lists.unexpected_skips(skipped, skips)
    for test, reason in unexpected.items():
        print(f"skipped, which tests/skips.txt does not allow: {test}: {reason}", flush=True)
    repeat = tuple(pytest_command(test) for test in sorted({*failed, *unexpected}))
    if status and not repeat:
        repeat = (shlex.join(stage.command) or pytest_command(*stage.arguments),)
    return Result(FAILED if unexpected else status, repeat)


def report(stage: Stage, outcomes: Outcomes) -> None:
    """Print the slowest modules, and write all to build/durations."""
    if stage.groups and outcomes.durations:
        measured = {
            (tier, module): each
            for tier, modules in outcomes.durations.items()
            for module, each in modules.items()
        }
        path = durations.MEASURED / f"{'+'.join(map(str, stage.groups))}.txt"
        durations.write(measured, path)
        wall, used = map(sum, zip(*measured.values(), strict=True))
        print(f"== the modules took {wall:.0f} s, and {used:.0f} s of processor time; all are in {path}")
        print("The slowest, with seconds, processor seconds and tier:")
        print(durations.table(measured, SLOWEST), end="")


def run(
    stages: Sequence[Stage], more: Sequence[str], flaky: Sequence[Entry], skips: Sequence[Entry]
) -> list[Result]:
    """Run the stages, and return their results."""
    results = []
    with ExitStack() as stack:
        ends = {}
        for number, stage in enumerate(stages):
            begun, idle, stolen = time.monotonic(), idle_seconds(), stolen_seconds()
            print(f"== {stage.title}", flush=True)
            for each in (stage, *takewhile(lambda each: each.niceness, stages[number + 1 :])):
                if each not in ends:
                    ends[each] = stack.enter_context(started(each, more))
            status, outcomes = ends[stage]()
            result = judge(stage, status, outcomes, flaky, skips)
            report(stage, outcomes)
            took = f"{time.monotonic() - begun:.0f} s{' more' if stage.niceness else ''}"
            unused = f"{idle_seconds() - idle:.0f} s of processor time unused"
            steal = f"{stolen_seconds() - stolen:.0f} s of steal time"
            ending = "no test selected" if result.status == NO_TESTS else f"exit status {result.status}"
            print(f"== {stage.title}: {took}, {unused}, {steal}, {ending}", flush=True)
            results.append(result)
    return results


def main(arguments: Sequence[str]) -> int:
    """Run the stages of the tiers; the exit status is the first failure's."""
    parser = argparse.ArgumentParser(epilog="Other arguments go on to pytest.", allow_abbrev=False)
    parser.add_argument(
        "--tier", type=int, choices=(1, 2, 3), action="append", help="default: 1 and 2, as in CI"
    )
    parser.add_argument("--beside", default="", metavar="COMMAND", help="to run in the idle processor time")
    parser.add_argument("--record-durations", action="store_true", help="renew tests/durations.txt")
    parser.add_argument("--subset", type=Path, metavar="FILE", help="run what `make test-changed` has chosen")
    parser.add_argument("--shard", type=Shard.parse, help="run a share of the modules, such as 2/3")
    options, more = parser.parse_known_args(arguments)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # several processes import each test: it is compiled once
    for package in ("cluster", "manager"):  # a confined manager can't keep what it compiles
        compileall.compile_dir(package, quiet=1)
    flaky, skips = lists.parse(lists.FLAKY.read_text()), lists.parse(lists.SKIPS.read_text())
    collected_in = os.environ.pop(failures.VARIABLE, None)  # not for the runs that tests start
    modules = tiers.modules(Path.cwd(), Tiers.read().listed())
    named = {argument.partition("::")[0] for argument in more}
    if named and named <= modules.keys():
        modules = {module: modules[module] for module in named}
    if options.subset:
        modules = Subset.read(options.subset).narrow(modules)
        more.append(f"--subset={options.subset}")
    if options.shard:
        more.append(f"--shard={options.shard}")
    possible = set().union(*modules.values())
    before, begun, busy = Leftovers.find(), time.monotonic(), cpu_budget.busy_seconds()
    with stalls.reported() as reports:
        with stalls.StealWatch(reports).running() as contended:
            results = run(plan(options.tier or (1, 2), possible, options.beside), more, flaky, skips)
        held = stalls.read(reports, contended)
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
    if not more and (level := LEVELS.get(tuple(options.tier or ()))):
        print(cpu_budget.usage(level, cpu_budget.busy_seconds() - busy, cpu_budget.BUDGET_SECONDS[level]))
    failed = [each for each in results if each.status and not (each.status == NO_TESTS and more)]
    listed = [command for each in failed for command in each.repeat]
    listed += [f"# stall: {each}" for each in held if each.fails]
    listed += [f"# left over: {what}" for what in new]
    if all(each.status == NO_TESTS for each in results):
        listed.append(f"# no test matches: {shlex.join(arguments)}")
    failures.report(listed, collected_in)
    return next((each.status for each in failed), FAILED if listed else 0)


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
