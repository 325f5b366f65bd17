"""Implements the persistent ordered map of the store's views, whose versions share memory.

A version is a large shared `base` and a small `delta` of what changed since. Changing a few keys copies the
delta only; once those copies have cost as much as one of the whole, it is folded into a new base. Taking
a version costs nothing, reading one costs one or two dict look-ups.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from itertools import chain, compress, filterfalse
from operator import is_not
from typing import Any, Final, Generic, TypeVar

K = TypeVar("K")
V = TypeVar("V")


class _Absent:
    """A key that `base` has and this version hasn't."""


ABSENT: Final = _Absent()
_is_present = partial(is_not, ABSENT)
_SMALLEST_FOLD = 32
_LARGE_CHANGE = 32


class PersistentMap(Generic[K, V]):
    """This immutable map iterates in the order of first insertion (a replaced value keeps its place)."""

    __slots__ = ("_base", "_delta", "_length")

    def __init__(self, items: dict[K, V] | None = None) -> None:
        self._base: dict[K, V] = dict(items) if items else {}
        self._delta: dict[K, Any] = {}
        """This holds new values, or ABSENT. It is untyped, as a `cast` would cost as much as the look-up."""
        self._length = len(self._base)

    def get(self, key: K) -> V | None:
        """Return the value of `key`, or None."""
        value = self._delta.get(key)
        if value is None:
            return self._base.get(key)
        return None if value is ABSENT else value

    def __contains__(self, key: object) -> bool:
        value = self._delta.get(key)  # type: ignore[arg-type]
        return value is not ABSENT if value is not None else key in self._base

    def __len__(self) -> int:
        return self._length

    def items(self) -> Iterator[tuple[K, V]]:
        """Return the pairs in order of first insertion."""
        return zip(self, self.values(), strict=True)

    def __iter__(self) -> Iterator[K]:
        if not self._delta:
            return iter(self._base)
        kept = compress(self._base, map(_is_present, map(self._delta.get, self._base)))
        return chain(kept, self._added())

    def values(self) -> Iterator[V]:
        """Return the values in order of first insertion. No Python code runs for each of them."""
        base, delta = self._base, self._delta
        if not delta:
            return iter(base.values())
        kept = filter(_is_present, map(delta.get, base, base.values()))
        return chain(kept, map(delta.__getitem__, self._added()))

    def _added(self) -> Iterator[K]:
        """Return the keys that `base` lacks. None of them is ABSENT."""
        return filterfalse(self._base.__contains__, self._delta)

    def changed_since(self, earlier: "PersistentMap[K, V]") -> list[K]:
        """Return the keys whose value is not the very same in another version; new ones in their order."""
        if earlier is self:
            return []
        now, then = self._delta, earlier._delta
        if earlier._base is not self._base:
            now, then = _fold(self._base, now), _fold(earlier._base, then)
        return [key for key, value in now.items() if then.get(key) is not value] + [
            key for key in then if key not in now
        ]

    def with_changes(self, changes: Mapping[K, V | _Absent]) -> "PersistentMap[K, V]":
        """Return a version in which each key of `changes` has its value, or is removed if that is ABSENT."""
        base, delta, length = self._base, self._delta.copy(), self._length
        for key, value in changes.items():
            current = delta.get(key)
            present = current is not ABSENT if current is not None else key in base
            if value is ABSENT:
                if not present:
                    continue
                length -= 1
                if key in base:
                    delta[key] = ABSENT
                else:
                    del delta[key]
            else:
                if current is ABSENT:  # set anew: it comes last, so the old place must go first
                    base, delta = _fold(base, delta), {}
                length += not present
                delta[key] = value
        if len(delta) > _SMALLEST_FOLD and len(delta) ** 2 > length * min(len(changes), _LARGE_CHANGE):
            base, delta = _fold(base, delta), {}
        result: PersistentMap[K, V] = PersistentMap.__new__(PersistentMap)
        result._base, result._delta, result._length = base, delta, length
        return result


def _fold(base: dict[K, V], delta: dict[K, Any]) -> dict[K, V]:
    folded = base.copy()  # `dict(base)` inserts key by key once one was removed
    for key, value in delta.items():
        if value is ABSENT:
            folded.pop(key, None)
        else:
            folded[key] = value
    return folded
