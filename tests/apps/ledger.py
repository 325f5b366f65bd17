"""What the stores have acknowledged, and what follows from it."""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import NamedTuple


class Entry(NamedTuple):
    """An acknowledged write. Times are the client's, in ns since 1970."""

    store: str
    number: int
    instance: str
    """The process that acknowledged it: another one after each start."""
    route: str
    """The host that was asked directly, or `web`."""
    sent: int
    answered: int


class Ledger:
    """Writers in several threads draw numbers from it, and add entries."""

    def __init__(self) -> None:
        self.numbers = itertools.count(1)
        self._entries: list[Entry] = []
        self._written_off: set[Entry] = set()

    def add(self, entry: Entry) -> None:
        """Note that a write was acknowledged."""
        self._entries.append(entry)

    def entries(self, store: str, since: int = 0) -> list[Entry]:
        """Return what the store has to have, of the writes sent from that time on."""
        found = (each for each in self._entries[:] if each.store == store and each.sent >= since)
        return [each for each in found if each not in self._written_off]

    def write_off(self, entries: Iterable[Entry]) -> None:
        """Expect these no more: a test has accounted for their loss."""
        self._written_off.update(entries)


def missing(entries: Iterable[Entry], stored: Collection[int]) -> list[Entry]:
    """Return the entries whose numbers are not stored."""
    return [entry for entry in entries if entry.number not in stored]


def overlaps(entries: Iterable[Entry]) -> list[str]:
    """Describe each pair of instances that certainly acknowledged writes in the same span of time.

    A write took effect somewhere between its sending and its answer, so a late answer alone proves nothing.
    """
    by_instance = defaultdict(list)
    for entry in entries:
        by_instance[entry.instance].append(entry)
    spans = [
        (
            min(each.answered for each in own),
            max(each.sent for each in own),
            sorted({each.route for each in own}),
        )
        for own in by_instance.values()
    ]
    return [
        f"those reached by {routes} and by {other_routes}, "
        f"for {max(0, min(last, other_last) - max(first, other_first)) / 1e9:.1f} s"
        for (first, last, routes), (other_first, other_last, other_routes) in itertools.combinations(spans, 2)
        if first < other_last and other_first < last
    ]
