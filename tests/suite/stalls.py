"""The real tests' daemons report the steps that hold their loops (cluster/telemetry/stalls.py)."""

import json
import os
import tempfile
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from cluster.telemetry.stalls import LIMIT_SECONDS, VARIABLE
from tests.suite.processor import stolen_seconds

_SHOWN_FRAMES = 6
TOLERATED, TOLERATED_SECONDS = 2, 0.25
"""One step's processor time varies by a factor of two between machines and runs. So a place may be reported
so often, for up to so long, before it fails the run."""
CONTENDED_SECONDS = 1.0
"""The limit for a step while the host of a virtual machine withholds its processors. The guest then counts
some of the host's delays as a thread's processor time: work of a few milliseconds can measure 0.3 s."""
_INTERVAL_SECONDS = 5.0


class Stall(NamedTuple):
    """A program was held at one place, for these processor seconds each time."""

    program: str
    stack: tuple[str, ...]
    seconds: tuple[float, ...]
    contended: bool = False
    """The steps were measured during steal time."""

    @property
    def fails(self) -> bool:
        """Tell whether it is more than a slow moment of the machine."""
        if self.contended:
            return max(self.seconds) > CONTENDED_SECONDS
        return len(self.seconds) > TOLERATED or max(self.seconds) > TOLERATED_SECONDS

    def __str__(self) -> str:
        place = " > ".join(self.stack[-_SHOWN_FRAMES:]) or "outside of Shoal's code"
        when = " during steal time" if self.contended else ""
        return f"{self.program}, {len(self.seconds)} times{when}, up to {max(self.seconds):.2f} s: {place}"


@contextmanager
def reported() -> Iterator[Path]:
    """Have the daemons that are started meanwhile report to a file."""
    with tempfile.NamedTemporaryFile(prefix="stalls-") as file:
        os.environ[VARIABLE] = file.name
        try:
            yield Path(file.name)
        finally:
            del os.environ[VARIABLE]


class StealWatch:
    """Notes which bytes of the reports' file were written in intervals with steal time."""

    def __init__(self, path: Path, stolen: Callable[[], float] = stolen_seconds) -> None:
        self.contended: list[range] = []
        self._path, self._read_stolen = path, stolen
        self._size, self._stolen = 0, stolen()

    def end_interval(self) -> None:
        """Count the interval as contended if the host has withheld more time than a step may take."""
        size, stolen = self._path.stat().st_size, self._read_stolen()
        if stolen - self._stolen > LIMIT_SECONDS:
            self.contended.append(range(self._size, size))
        self._size, self._stolen = size, stolen

    @contextmanager
    def running(self) -> Iterator[Sequence[range]]:
        """Yield the contended bytes. The list is complete when the block ends."""
        stopped = threading.Event()

        def watch() -> None:
            while not stopped.wait(_INTERVAL_SECONDS):
                self.end_interval()
            self.end_interval()

        thread = threading.Thread(target=watch)
        thread.start()
        try:
            yield self.contended
        finally:
            stopped.set()
            thread.join()


def read(path: Path, contended: Sequence[range] = ()) -> list[Stall]:
    """Return the reports by place, the longest first. Those in the `contended` bytes are kept apart."""
    by_place: defaultdict[Stall, list[float]] = defaultdict(list)
    offset = 0
    for line in path.read_bytes().splitlines(keepends=True):
        report = json.loads(line)
        is_contended = any(offset in each for each in contended)
        place = Stall(report["program"], tuple(report["stack"]), (), is_contended)
        by_place[place].append(report["seconds"])
        offset += len(line)
    stalls = (place._replace(seconds=tuple(seconds)) for place, seconds in by_place.items())
    return sorted(stalls, key=lambda each: -max(each.seconds))
