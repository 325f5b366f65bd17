"""Filters select objects in lists, prunes and event streams, by Docker's rules."""

from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec

from cluster.errors import InvalidArgument
from cluster.values.booleans import yes_or_no
from cluster.values.regexp import Patterns
from cluster.values.timestamps import parse_moment

MAX_LOOKUPS = 100
"""A filter whose values are each looked up or compiled may have this many."""
_Given = dict[str, dict[str, bool] | list[str | int | float] | None]
"""dockerd refuses numbers. Some programs give an exit code as one."""


class Filters(Mapping[str, tuple[str, ...]]):
    """Filters map names to values. Values of one filter are alternatives, and all filters must hold.

    The methods say whether one filter lets something pass; one without values lets everything.
    """

    def __init__(self, values: Mapping[str, Iterable[str]]) -> None:
        self._values = {name: tuple(given) for name, given in values.items()}
        self._patterns: dict[str, Patterns] = {}

    @classmethod
    def parse(cls, text: str, known: Collection[str]) -> "Filters":
        """Read {"name": ["value"]}, or Go's {"name": {"value": true}}. Raises InvalidArgument."""
        if not text:
            return cls({})
        try:
            decoded = msgspec.json.decode(text.encode(), type=_Given | None)
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise InvalidArgument(f"invalid filters: {error}") from error
        for name in decoded or ():
            if name not in known:
                raise InvalidArgument(f"invalid filter '{name}'")
        return cls({name: _values(given) for name, given in (decoded or {}).items()})

    def __getitem__(self, name: str) -> tuple[str, ...]:
        return self._values[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def exact(self, name: str, *actual: str) -> bool:
        """Return whether one of the filter's values equals one of `actual`."""
        values = self.get(name)
        return not values or any(value in actual for value in values)

    def prefix(self, name: str, *actual: str) -> bool:
        """Return whether one of `actual` starts with one of the filter's values."""
        values = self.get(name)
        return not values or any(each.startswith(value) for value in values for each in actual)

    def pattern(self, name: str, *actual: str) -> bool:
        """Return whether a value equals one of `actual` or matches it as a regexp. Raises InvalidArgument."""
        return self.exact(name, *actual) or self.patterns(name).search(*actual)

    def patterns(self, name: str) -> Patterns:
        """Return a filter's values as regular expressions. Raises InvalidArgument."""
        if name not in self._patterns:
            self._patterns[name] = Patterns(self.get(name, ()))
        return self._patterns[name]

    def check_counts(self, *names: str) -> None:
        """Raise InvalidArgument if one of these filters has more than MAX_LOOKUPS values."""
        for name in names:
            if len(self.get(name, ())) > MAX_LOOKUPS:
                raise InvalidArgument(f"the filter '{name}' has more than {MAX_LOOKUPS} values")

    def check_patterns(self, *names: str) -> None:
        """Raise InvalidArgument if a value is no pattern, even where there is nothing to list."""
        for name in names:
            self.patterns(name)

    def labels(self, labels: Mapping[str, str] | None) -> bool:
        """Return whether the labels match every `label` filter and no `label!` (NAME or NAME=VALUE)."""
        have = labels or {}
        return all(_has(have, wanted) for wanted in self.get("label", ())) and not any(
            _has(have, unwanted) for unwanted in self.get("label!", ())
        )

    def swarm_labels(self, labels: Mapping[str, str] | None, name: str = "label") -> bool:
        """Match labels by SwarmKit's rule: as `labels` does, but an empty value matches any value."""
        have = labels or {}
        given = (wanted.partition("=")[::2] for wanted in self.get(name, ()))
        return all(name in have and (not value or have[name] == value) for name, value in given)

    def label_value(self, name: str) -> str:
        """Return a value that `swarm_labels` demands of this label, or "" if it takes any or none."""
        given = (wanted.partition("=")[::2] for wanted in self.get("label", ()))
        return next((value for label, value in given if label == name and value), "")

    def boolean(self, name: str) -> bool | None:
        """Return a boolean filter's value, or None if absent. Raises InvalidArgument for a non-boolean."""
        values = self.get(name, ())
        if not values:
            return None
        said = {yes_or_no(value) for value in values}
        if None in said or len(said) > 1:
            raise InvalidArgument(
                f"invalid filter '{name}={', '.join(sorted(values))}': expected true or false"
            )
        return said == {True}

    def words(self, name: str, allowed: Collection[str]) -> tuple[str, ...]:
        """Return a filter's non-empty values in lower case. Raises InvalidArgument for one not allowed."""
        given = [value for value in self.get(name, ()) if value]
        for value in given:
            if value.lower() not in allowed:
                raise InvalidArgument(f"Invalid {name} filter: '{value}' ({', '.join(sorted(allowed))})")
        return tuple(value.lower() for value in given)

    def until(self, now: int) -> int | None:
        """Return the `until` filter (a time or an age) in ns since the epoch, or None if it is absent."""
        values = [value for value in self.get("until", ()) if value]
        if len(values) > 1:
            raise InvalidArgument("more than one until filter specified")
        return parse_moment(values[0], now) if values else None


def _values(given: dict[str, bool] | list[str | int | float] | None) -> Iterable[str]:
    if isinstance(given, dict):
        return (value for value, on in given.items() if on)
    return map(str, given or ())


def _has(labels: Mapping[str, str], wanted: str) -> bool:
    name, equals, value = wanted.partition("=")
    return name in labels and (not equals or labels[name] == value)
