"""The times of test modules: those of the last runs in build/durations, and tests/durations.txt.

`python -m tests.suite.durations [FOLDER]` renews tests/durations.txt from the last runs.
"""

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

DURATIONS = Path(__file__).parents[1] / "durations.txt"
MEASURED = Path("build/durations")
_HEADER = (
    "# Seconds, processor seconds, tier, module. The longest start first. See tests/suite/durations.py.\n"
)


class Duration(NamedTuple):
    """What a module's tests take in one tier, with their fixtures."""

    seconds: float = 0.0
    processor_seconds: float = 0.0


Durations = Mapping[tuple[int, str], Duration]
"""By tier and module."""


def read(path: Path = DURATIONS) -> dict[tuple[int, str], Duration]:
    """Return what `write` has written."""
    lines = (line.split() for line in path.read_text().splitlines() if not line.startswith("#"))
    return {(int(tier), module): Duration(float(wall), float(used)) for wall, used, tier, module in lines}


def table(durations: Durations, count: int | None = None) -> str:
    """Return a line for each module, or for the `count` slowest, beginning with the slowest."""
    rows = sorted(durations.items(), key=lambda row: (-round(row[1].seconds), row[0]))
    return "".join(
        f"{wall:4.0f} {used:4.0f} {tier} {module}\n" for (tier, module), (wall, used) in rows[:count]
    )


def write(durations: Durations, path: Path) -> None:
    """Write all modules to a file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(_HEADER + table(durations))


def renew(measured: Path = MEASURED, path: Path = DURATIONS) -> None:
    """Record the real tests' last durations. Modules that did not run keep theirs, unless they are gone."""
    durations = read(path)
    for stage in measured.glob("*.txt"):
        if "kernel" in stage.name or "playground" in stage.name:
            durations |= read(stage)
    write({key: each for key, each in durations.items() if (path.parents[1] / key[1]).exists()}, path)


if __name__ == "__main__":
    renew(*map(Path, sys.argv[1:]))
