"""The times of test modules: those of the last runs in build/durations, and tests/durations.txt.

`python -m tests.suite.durations [FOLDER]` renews tests/durations.txt from the last runs.
"""

import sys
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

DURATIONS = Path(__file__).parents[1] / "durations.txt"
MEASURED = Path("build/durations")
_HEADER = (
    "# Seconds, processor seconds, tier, module. The longest start first. See tests/suite/durations.py.\n"
)
COSTLY_SECONDS = 3
"""A module of pure tests is recorded if it takes this much processor time."""
DATABASES_APART = 4
"""Of so many modules that start in a row, one is of tests/apps: its databases need much processor time."""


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


def seconds_in(tiers: Collection[int]) -> Counter[str]:
    """Return the recorded seconds of each module in some tiers."""
    seconds: Counter[str] = Counter()
    for (tier, module), duration in read().items():
        if tier in tiers:
            seconds[module] += round(duration.seconds)
    return seconds


def starting_order(seconds: Mapping[str, float], sharing: Collection[str]) -> list[str]:
    """Return the modules with the longest first, so that none is left alone at the end.

    Those that share the session's cluster come last, since it takes processor time from its start to the end.
    """
    ranked = sorted(seconds, key=lambda module: (module in sharing, -seconds[module]))
    databases = [module for module in ranked if module.startswith("tests/apps/")]
    order = [module for module in ranked if module not in databases]
    for number, module in enumerate(databases):
        order.insert(number * DATABASES_APART, module)
    return order


def table(durations: Durations, count: int | None = None) -> str:
    """Return a line for each module, or for the `count` slowest, beginning with the slowest."""
    rows = sorted(durations.items(), key=lambda row: (-round(row[1].seconds), row[0]))
    return "".join(
        f"{wall:5.1f} {used:5.1f} {tier} {module}\n" for (tier, module), (wall, used) in rows[:count]
    )


def write(durations: Durations, path: Path) -> None:
    """Write all modules to a file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(_HEADER + table(durations))


def renew(measured: Path = MEASURED, path: Path = DURATIONS) -> None:
    """Record the last durations of the real tests, and of the costly modules of the others.

    Modules that did not run keep theirs, unless they are gone.
    """
    real, pure = {}, {}
    for stage in sorted(measured.glob("*.txt"), key=lambda each: each.stat().st_mtime):
        if any(kind in stage.name for kind in ("kernel", "playground", "foreground", "alone")):
            real |= read(stage)
        else:
            pure |= read(stage)
    ran = {module for _, module in pure | real}
    tiers = {tier for tier, _ in pure | real}
    # A module that has changed its tier loses its old row.
    durations = {key: each for key, each in read(path).items() if key[0] not in tiers or key[1] not in ran}
    durations |= {key: each for key, each in pure.items() if each.processor_seconds >= COSTLY_SECONDS} | real
    write({key: each for key, each in durations.items() if (path.parents[1] / key[1]).exists()}, path)


if __name__ == "__main__":
    renew(*map(Path, sys.argv[1:]))
