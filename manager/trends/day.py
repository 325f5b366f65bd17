"""A day holds a ring of points for each service and node, so its size does not grow with time."""

import zlib
from array import array
from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

import msgspec

from cluster.seams import SECOND

STEP = 300 * SECOND
POINTS = 288
MAX_SERIES = 2000


class Mark(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A mark is a change of a service. `time`: Unix time in seconds. `action`: `create` or `update`."""

    time: int
    service: str
    user: str
    action: str
    differences: tuple[str, ...]


class Trends(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Trends have a point for each `step` seconds from `start` (Unix time), null where nothing was measured.

    `cpu`: busy CPUs. `memory`: bytes. `requests`, `errors` (5xx): HTTP requests a second. These are averages,
    and `restarts` is a count. A series that the caller may not see is empty.
    """

    start: int
    step: int
    cpu: list[float | None] = msgspec.field(name="CPU")
    memory: list[float | None]
    requests: list[float | None]
    errors: list[float | None]
    restarts: list[float | None]
    marks: tuple[Mark, ...] = ()


class Sample(NamedTuple):
    """A sample is one measurement of a service or node, in the units of `Trends`. None: not measured."""

    cpu: float | None = None
    memory: float | None = None
    requests: float | None = None
    errors: float | None = None
    restarts: float | None = None


_WIDTH = 2 * len(Sample._fields)
"""For each field, a point has the number of its measurements and their sum."""
_EMPTY = array("f", [0] * _WIDTH)


class Day:
    """A day keeps the last `POINTS` steps, by the id of the service or node."""

    def __init__(self) -> None:
        self._last = 0
        self._rings: dict[str, array[float]] = {}

    def add(self, now: int, samples: Mapping[str, Sample]) -> None:
        """Add samples to the point of `now` (Unix time, ns). Ids beyond `MAX_SERIES` get no series."""
        step = now // STEP
        self._advance(step)
        for id, sample in samples.items():
            if id not in self._rings and len(self._rings) < MAX_SERIES:
                self._rings[id] = _EMPTY * POINTS
            if (ring := self._rings.get(id)) is not None:
                for at, value in zip(_fields(step), sample, strict=True):
                    if value is not None:
                        ring[at] += 1
                        ring[at + 1] += value

    def keep(self, ids: Container[str]) -> None:
        """Forget all other series."""
        self._rings = {id: ring for id, ring in self._rings.items() if id in ids}

    def copy(self, ids: Iterable[str] | None = None) -> "Day":
        """Return a copy of these series, or of all, which a thread may read."""
        day = Day()
        day._last = self._last
        day._rings = {
            id: self._rings[id][:] for id in (self._rings if ids is None else ids) if id in self._rings
        }
        return day

    def fill_from(self, other: "Day") -> None:
        """Take the points of `other` where this day has none."""
        for id in self._rings.keys() & other._rings.keys():
            ring, theirs = self._rings[id], other._rings[id]
            for step in range(max(self._last, other._last) - POINTS + 1, min(self._last, other._last) + 1):
                for at in _fields(step):
                    if not ring[at]:
                        ring[at], ring[at + 1] = theirs[at], theirs[at + 1]

    def total(self, now: int) -> Trends:
        """Return the sum of all series, for the day that ends at `now`."""
        first = now // STEP - POINTS + 1
        points = [self._sum(step) for step in range(first, first + POINTS)]
        cpu, memory, requests, errors, restarts = (
            [None if (value := point[field]) is None else round(value, digits) for point in points]
            for field, digits in enumerate((4, 0, 4, 4, 0))
        )
        return Trends(
            start=first * STEP // SECOND,
            step=STEP // SECOND,
            cpu=cpu,
            memory=memory,
            requests=requests,
            errors=errors,
            restarts=restarts,
        )

    def encoded(self) -> bytes:
        """Return the day as it is stored, and sent to other managers."""
        rings = {id: ring.tobytes() for id, ring in self._rings.items()}
        return zlib.compress(msgspec.msgpack.encode((self._last, rings)), 1)

    @classmethod
    def decoded(cls, data: bytes) -> "Day":
        """Read what `encoded` returned. Raises ValueError."""
        day = cls()
        try:
            day._last, rings = msgspec.msgpack.decode(
                zlib.decompress(data), type=tuple[int, dict[str, bytes]]
            )
        except (zlib.error, msgspec.DecodeError) as error:
            raise ValueError(f"the trends are damaged: {error}") from error
        day._rings = {id: array("f", ring) for id, ring in rings.items()}
        if any(len(ring) != _WIDTH * POINTS for ring in day._rings.values()):
            raise ValueError("the trends have another number of points")
        return day

    def _advance(self, step: int) -> None:
        if abs(step - self._last) >= POINTS:
            self._last, self._rings = step, {}
        for passed in range(self._last + 1, step + 1):
            for ring in self._rings.values():
                ring[_place(passed)] = _EMPTY
        self._last = max(self._last, step)

    def _sum(self, step: int) -> Sample:
        if not self._last - POINTS < step <= self._last:
            return Sample()
        *averaged, counted = _fields(step)
        rings = self._rings.values()
        means = ([ring[at + 1] / ring[at] for ring in rings if ring[at]] for at in averaged)
        counts = [ring[counted + 1] for ring in rings if ring[counted]]
        return Sample._make(sum(known) if known else None for known in (*means, counts))


def _fields(step: int) -> range:
    place = _place(step)
    return range(place.start, place.stop, 2)


def _place(step: int) -> slice:
    start = step % POINTS * _WIDTH
    return slice(start, start + _WIDTH)
