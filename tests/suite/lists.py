"""Read tests/flaky.txt and tests/skips.txt, which say what a run may excuse.

A line has a pattern for test ids and, after a blank, a reason; `*` stands for any text. The lines after
`[aarch64]` hold only on that processor, and those after `[without PROGRAM]` only where that is missing.
"""

import platform
import re
import shutil
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

FLAKY = Path(__file__).parents[1] / "flaky.txt"
SKIPS = Path(__file__).parents[1] / "skips.txt"


class Entry(NamedTuple):
    """One line of a list."""

    tests: str
    reason: str


def parse(text: str, machine: str = platform.machine()) -> list[Entry]:
    """Return a list's entries that hold on a machine. Raises ValueError for one without a reason."""
    entries, holds = [], True
    for line in map(str.strip, text.splitlines()):
        if line.startswith("["):
            holds = line == f"[{machine}]" or (line.startswith("[without ") and not shutil.which(line[9:-1]))
        elif line and not line.startswith("#"):
            tests, _, reason = line.partition(" ")
            if not reason:
                raise ValueError(f"{tests} is listed without a reason")
            entries += [Entry(tests, reason.strip())] if holds else []
    return entries


def matches(pattern: str, text: str) -> bool:
    """Tell whether a text is as the pattern says. Brackets, which test ids have, stand for themselves."""
    return re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text, re.DOTALL) is not None


def unlisted(tests: Iterable[str], entries: Sequence[Entry]) -> list[str]:
    """Return the tests that no entry names."""
    return sorted(test for test in tests if not any(matches(entry.tests, test) for entry in entries))


def unexpected_skips(skipped: Mapping[str, str], entries: Sequence[Entry]) -> dict[str, str]:
    """Return the skips, each a test with its reason, that no entry allows for that reason."""
    return {
        test: reason
        for test, reason in sorted(skipped.items())
        if not any(matches(entry.tests, test) and matches(entry.reason, reason) for entry in entries)
    }


def added(path: Path) -> list[str]:
    """Return the patterns of a list that one of its committed versions did not have.

    Only the history of HEAD is read, so no branch or remote need be there. Outside of a clone there is none.
    """

    def git(*words: str) -> str:
        command = ["git", "-c", "safe.directory=*", *words]
        return subprocess.run(command, cwd=path.parent, capture_output=True, text=True, check=False).stdout

    now = {entry.tests for entry in parse(path.read_text())}
    new: set[str] = set()
    for commit in git("log", "--format=%H", "--", path.name).split():
        new |= now - {entry.tests for entry in parse(git("show", f"{commit}:./{path.name}"))}
    return sorted(new)
