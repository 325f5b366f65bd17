"""A set of nodes is an integer with a bit for each, so that filtering thousands of nodes is one `&`.

A column holds something of each node by its position, which is its bit. Databases call `Groups` a bitmap
index, and `Numbers` a bit-sliced one.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Generic, TypeVar

V = TypeVar("V")
Bits = int


def positions(bits: Bits) -> Iterator[int]:
    """Yield the members of a set, the lowest position first."""
    while bits:
        lowest = bits & -bits
        yield lowest.bit_length() - 1
        bits ^= lowest


def opened(bits: Bits, at: int) -> Bits:
    """Return the set after a position was put in at `at`: it is no member, and those from there on have moved
    up."""
    below = bits & ((1 << at) - 1)
    return (bits ^ below) << 1 | below


def closed(bits: Bits, at: int) -> Bits:
    """Return the set after position `at` was taken out, and those above it have moved down."""
    below = bits & ((1 << at) - 1)
    return bits >> at + 1 << at | below


def _sets(values: Collection[Iterable[V]]) -> dict[V, Bits]:
    """For each value the set of those that have it."""
    sets: dict[V, bytearray] = {}
    size = len(values) // 8 + 1
    for at, having in enumerate(values):
        for value in having:
            members = sets.get(value)
            if members is None:
                members = sets[value] = bytearray(size)
            members[at >> 3] |= 1 << (at & 7)
    return {value: int.from_bytes(members, "little") for value, members in sets.items()}


class Groups(Generic[V]):
    """Groups index nodes by their values, such as labels or ports in use."""

    def __init__(self, values: Iterable[Collection[V]]) -> None:
        self._values = list(values)
        self._having = _sets(self._values)

    def open(self, at: int) -> None:
        """Insert a node without values at this position."""
        self._values.insert(at, ())
        for value, nodes in self._having.items():
            self._having[value] = opened(nodes, at)

    def close(self, at: int) -> None:
        """Remove the node at this position."""
        self.put(at, ())
        del self._values[at]
        for value, nodes in self._having.items():
            self._having[value] = closed(nodes, at)

    def put(self, at: int, values: Collection[V]) -> None:
        """Set a node's values."""
        before = self._values[at]
        if before == values:
            return
        self._values[at] = values
        node = 1 << at
        for value in before:
            if left := self._having[value] ^ node:
                self._having[value] = left
            else:
                del self._having[value]
        for value in values:
            self._having[value] = self._having.get(value, 0) | node

    def having(self, value: V) -> Bits:
        """Return the nodes with this value."""
        return self._having.get(value, 0)

    def where(self, holds: Callable[[V], bool]) -> Bits:
        """Return the nodes with a value that passes the test, which is called once for each value."""
        matching = 0
        for value, nodes in self._having.items():
            if holds(value):
                matching |= nodes
        return matching

    def items(self) -> Collection[tuple[V, Bits]]:
        """Return each value with its nodes."""
        return self._having.items()


class Numbers:
    """This index holds an integer for each node, and finds sets by comparing them. What is below 0 counts as
    0."""

    def __init__(self, numbers: Iterable[int]) -> None:
        self._numbers = [max(0, number) for number in numbers]
        self._digits: list[Bits] = []  # the nodes whose number has a 1, a 2, a 4 … in it
        for number, nodes in _sets([(number,) for number in self._numbers]).items():
            self._flip(number, nodes)

    def _flip(self, digits: int, nodes: Bits) -> None:
        self._digits += [0] * (digits.bit_length() - len(self._digits))
        while digits:
            digit = digits.bit_length() - 1
            self._digits[digit] ^= nodes
            digits ^= 1 << digit

    def open(self, at: int) -> None:
        """Insert a node with 0 at this position."""
        self._numbers.insert(at, 0)
        self._digits = [opened(nodes, at) for nodes in self._digits]

    def close(self, at: int) -> None:
        """Remove the node at this position."""
        del self._numbers[at]
        self._digits = [closed(nodes, at) for nodes in self._digits]

    def put(self, at: int, number: int) -> None:
        """Set a node's number."""
        number = max(0, number)
        if changed := self._numbers[at] ^ number:
            self._numbers[at] = number
            self._flip(changed, 1 << at)

    def at_least(self, minimum: int, among: Bits) -> Bits:
        """Return the nodes of `among` whose number is not smaller."""
        if minimum >> len(self._digits):
            return 0
        greater = 0
        for digit in range(len(self._digits) - 1, -1, -1):
            if not among or not minimum & ((2 << digit) - 1):
                break  # nothing is left to compare, or to compare with
            having = among & self._digits[digit]
            if minimum >> digit & 1:
                among = having
            else:
                greater |= having
                among ^= having
        return greater | among

    def ascending(self, among: Bits) -> Iterator[int]:
        """Yield the positions of `among` by number, then by position."""
        while among:
            lowest = among
            for nodes in reversed(self._digits):
                lowest = lowest ^ (lowest & nodes) or lowest
            yield from positions(lowest)
            among ^= lowest
