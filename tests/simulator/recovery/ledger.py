"""The oracle knows which rows were acknowledged, and reads the disks. It never looks at a mark or a claim."""

from collections.abc import Callable, Iterable
from itertools import count
from pathlib import Path

Rows = frozenset[int]
NO_ROWS: Rows = frozenset()
TABLE = "rows"
"""The database keeps its rows in this file, one number a line."""


def parse_rows(table: bytes) -> Rows:
    return frozenset(map(int, table.split()))


def rows_in(folder: Path) -> Rows:
    table = folder / TABLE
    return parse_rows(table.read_bytes()) if table.exists() else NO_ROWS


def latest(copies: Iterable[Rows]) -> Rows:
    """Return the copy that was written last."""
    return max(copies, key=lambda rows: max(rows, default=0))


class Ledger:
    """The database must have every acknowledged row, until a person chooses other data."""

    def __init__(self, violated: Callable[[str], None]) -> None:
        self._violated = violated
        self._numbers = count(1)
        self.acknowledged = NO_ROWS
        self.chosen: set[Rows] = set()
        """A person has agreed that the next task starts with exactly one of these."""

    def is_complete(self, folder: Path) -> bool:
        return rows_in(folder) >= self.acknowledged

    def started(self, who: str, folder: Path) -> None:
        """Judge the data on which a container has started."""
        rows = rows_in(folder)
        if strays := {each.name for each in folder.iterdir()} - {TABLE}:
            self._violated(f"{who} finds {sorted(strays)} among its data")
        if rows in self.chosen:
            self.acknowledged = rows
        elif lacking := self.acknowledged - rows:
            self._violated(
                f"{who} starts on {'older' if rows else 'empty'} data unasked: "
                f"it lacks {len(lacking)} of {len(self.acknowledged)} rows"
            )
        self.chosen.clear()
        self.write(who, folder)

    def write(self, who: str, folder: Path) -> None:
        """Have a container store and acknowledge a row."""
        if not self.is_complete(folder):
            self._violated(f"{who} writes to data that lacks acknowledged rows")
        row = next(self._numbers)
        with (folder / TABLE).open("a") as table:
            table.write(f"{row}\n")
        self.acknowledged |= {row}
