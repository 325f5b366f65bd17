"""`make test-changed`: run those of CI's tests that the changes since a commit can affect, and say why."""

import argparse
import sys
import textwrap
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from tests import run
from tests.changed.changes import changed_files, find_base
from tests.changed.choice import Chooser, Everything, Reason
from tests.suite import tiers
from tests.suite.subset import Subset
from tests.suite.tiers import Group, Kind, Tiers

CHOSEN = Path("build/test-changed.json")
_MAX_NAMED = 16
"""A longer list of tests is printed as folders, each with its count."""


def summary(tests: Collection[str]) -> str:
    """Return indented lines that name the tests, or their folders if the tests are many."""
    by_folder = defaultdict(list)
    for test in sorted(tests):
        by_folder[test.rpartition("/")[0]].append(test)
    brief = len(tests) > _MAX_NAMED
    parts = [
        f"{folder}:{len(own)}" if brief and own[1:] else " ".join(own) for folder, own in by_folder.items()
    ]
    if brief:
        parts.append("(FOLDER:N means N modules of that folder)")
    lines = textwrap.wrap(" ".join(parts), 104, break_long_words=False, break_on_hyphens=False)
    return textwrap.indent("\n".join(lines), 6 * " ")


def choose(files: Sequence[str], modules: Mapping[str, set[Group]]) -> Subset | None:
    """Print the reasons of each file, and return the chosen tests. None stands for all tests."""
    chooser = Chooser(Path.cwd(), modules, files)
    files_by_reasons: defaultdict[tuple[Reason, ...], list[str]] = defaultdict(list)
    selects_all = False
    for file in files:
        reasons = chooser.reasons(file)
        if isinstance(reasons, Everything):
            print(f"{file}\n  selects all of CI's tests, because {reasons.text}")
            selects_all = True
        else:
            files_by_reasons[tuple(reasons)].append(file)
    if selects_all:
        print("== chosen: all of CI's tests")
        return None
    in_ci = {module for module, groups in modules.items() if any(group.tier < 3 for group in groups)}
    pure = {module for module in in_ci if any(group.kind == Kind.PURE for group in modules[module])}
    subset, outside = Subset(), set()
    for reasons, alike in files_by_reasons.items():
        print(*alike, sep="\n")
        for reason in reasons:
            possible = pure if reason.only_pure else in_ci
            if tests := {test for test in reason.tests if test.partition("::")[0] in possible}:
                kind = "pure tests" if reason.only_pure else "tests"
                print(f"  selects these {kind}, because {reason.text}:", summary(tests), sep="\n")
                (subset.pure if reason.only_pure else subset.whole).update(tests)
            if not reason.only_pure:
                outside |= {
                    test for test in reason.tests if any(group.tier == 3 for group in modules.get(test, ()))
                }
    if outside:
        print(f"== {len(outside)} of these modules also have tests outside of CI. This command runs those:")
        print("   sudo .venv/bin/python -m tests.run --tier 3", *sorted(outside))
    return subset


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.changed", description=__doc__)
    parser.add_argument("--since", default="", metavar="COMMIT", help="default: the last upstream commit")
    parser.add_argument("--list", action="store_true", help="say what would run, and run nothing")
    options = parser.parse_args(arguments)
    base = find_base(options.since)
    files = changed_files(base.commit)
    print(f"== files changed since {base.name} ({base.commit[:9]}): {len(files)}", flush=True)
    if not options.since and base.name.rpartition("/")[2] != "main":
        print("   Commits that this branch has pushed do not count. SINCE=origin/main includes them.")
    modules = tiers.modules(Path.cwd(), Tiers.read(Path("tests/tiers.toml")).listed())
    CHOSEN.unlink(missing_ok=True)
    subset = choose(files, modules)
    if subset is None:
        return 0 if options.list else run.main([])
    subset.write(CHOSEN)
    count = len(subset.narrow(modules))
    print(f"== chosen: {count} of {len(modules)} test modules, listed in {CHOSEN}", flush=True)
    return run.main([f"--subset={CHOSEN}"]) if count and not options.list else 0


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
