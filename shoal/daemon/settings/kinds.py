"""Defines the types of shoald's settings, and how each is read from flags and from the file.

A value is read in the form that it has in the configuration file; what flags say is brought into that form
first. So a setting is checked in one way, wherever it comes from, and every mistake in it is found.
"""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol, TypeVar

import msgspec

from cluster.errors import InvalidArgument, ShoalError
from cluster.values.booleans import truth
from cluster.values.quantities import whole

Place = tuple[str | int, ...]
"""A place is the keys and indexes that lead to a value in the file."""
T = TypeVar("T")


class Fault(NamedTuple):
    """A fault says where an invalid value is, what was found and what is expected."""

    place: Place
    text: str


Faults = list[Fault]


class Kind(Protocol):
    """A kind reads the settings of one type."""

    many: bool
    """This says whether the flag may be given several times."""

    def given(self, texts: Sequence[str]) -> Any:
        """Convert a flag's texts to the value that the file would have."""

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Return the checked value. Errors are added to `faults`, and the result then means nothing."""


@dataclass(frozen=True)
class Switch:
    """This kind reads a boolean."""

    many = False

    def given(self, texts: Sequence[str]) -> Any:
        """Parse a boolean flag as Go does: `true`, `1`, `t` and so on."""
        try:
            return truth(texts[-1])
        except InvalidArgument:
            return texts[-1]

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Accept a boolean, and no other type."""
        if not isinstance(value, bool):
            faults.append(_unexpected(value, "true or false", place))
        return value


def number(text: str) -> int | str:
    """Parse a flag's integer, which may be negative; return the text if it is none."""
    amount = whole(text.removeprefix("-"))
    return text if amount is None else -amount if text[0] == "-" else amount


@dataclass(frozen=True)
class Number:
    """This kind reads an integer within bounds."""

    least: int = 0
    most: int = (1 << 31) - 1
    many = False

    def given(self, texts: Sequence[str]) -> Any:
        """Return the flag's integer, or its text if it is none."""
        return number(texts[-1])

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Accept an integer, but neither a string nor a fraction."""
        if not isinstance(value, int) or isinstance(value, bool) or not self.least <= value <= self.most:
            faults.append(_unexpected(value, f"a whole number from {self.least} to {self.most}", place))
        return value


@dataclass(frozen=True)
class Text:
    """This kind reads a string with `take`, which raises ShoalError with what it found and expects."""

    take: Callable[[str], Any] = str
    many = False

    def given(self, texts: Sequence[str]) -> Any:
        """Return the last of the flag's values."""
        return texts[-1]

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Convert the string with `take`."""
        return _taken(self.take, value, place, faults)


@dataclass(frozen=True)
class Texts:
    """This kind reads a list of strings."""

    take: Callable[[str], Any] = str
    many = True

    def given(self, texts: Sequence[str]) -> Any:
        """Return one item for each time that the flag was given."""
        return list(texts)

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Convert each item with `take`, and return a tuple."""
        if not isinstance(value, list):
            faults.append(_unexpected(value, 'a list of texts, as ["…"]', place))
            return ()
        return tuple(_taken(self.take, each, (*place, index), faults) for index, each in enumerate(value))


@dataclass(frozen=True)
class Pairs:
    """This kind reads a mapping of names to strings. `check` raises ShoalError for an invalid pair."""

    check: Callable[[dict[str, str]], object] = dict
    many = True

    def given(self, texts: Sequence[str]) -> Any:
        """Parse flags of the form NAME=VALUE; a name alone has an empty value."""
        return {name: value for name, _, value in (text.partition("=") for text in texts)}

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Check and return all pairs."""
        if not isinstance(value, dict):
            faults.append(_unexpected(value, 'names with texts, as {"max-size": "10m"}', place))
            return {}

        def take(name: str, text: str) -> str:
            self.check({name: text})
            return text

        return {
            name: _taken(partial(take, name), each, (*place, name), faults) for name, each in value.items()
        }


@dataclass(frozen=True)
class Switches:
    """This kind reads a mapping of names to booleans."""

    many = True

    def given(self, texts: Sequence[str]) -> Any:
        """Parse flags of the form NAME=true or NAME=false; a name alone is true."""
        parts = (text.partition("=") for text in texts)
        return {name: Switch().given([value if equals else "true"]) for name, equals, value in parts}

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Check and return all booleans."""
        if not isinstance(value, dict):
            faults.append(_unexpected(value, 'names with true or false, as {"cdi": true}', place))
            return {}
        return {name: Switch().read(each, (*place, name), faults) for name, each in value.items()}


@dataclass(frozen=True)
class Anything:
    """This kind accepts any value, for settings that have no effect."""

    many = True

    def given(self, texts: Sequence[str]) -> Any:
        """Return the flags' texts."""
        return list(texts)

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Return the value unchecked."""
        return value


@dataclass(frozen=True)
class Object:
    """This kind reads a JSON object with `take`. Such a setting has no flag."""

    take: Callable[[dict[str, Any]], Any]
    example: str
    many = False

    def given(self, texts: Sequence[str]) -> Any:
        """This is never called, because the setting has no flag."""
        raise NotImplementedError

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Convert the object with `take`."""
        try:
            return self.take(value)
        except msgspec.ValidationError:
            faults.append(_unexpected(value, self.example, place))
        except ShoalError as error:
            faults.append(Fault(place, str(error)))
        return None


@dataclass(frozen=True)
class Entries:
    """This kind reads a list or mapping whose entries have several parts.

    Args:
        entry: the type of one.
        example: one, as the file has it.
        take: makes the setting's value of all of them.
        split: reads the flags.
        named: each has a name before it.
        folded: its parts may be spelled in any case, as in Go. Parts that nobody knows are left out.
    """

    entry: Any
    example: str
    take: Callable[[Any], Any]
    split: Callable[[Sequence[str]], Any]
    named: bool = True
    folded: bool = True
    many = True

    def given(self, texts: Sequence[str]) -> Any:
        """Parse all values of the flag together."""
        return self.split(texts)

    def read(self, value: Any, place: Place, faults: Faults) -> Any:
        """Convert the entries with `take`."""
        if not isinstance(value, dict if self.named else list):
            example = f'{{"NAME": {self.example}}}' if self.named else f"[{self.example}]"
            faults.append(_unexpected(value, example, place))
            return None
        entries = dict(value if self.named else enumerate(value))
        before = len(faults)
        for name, each in entries.items():
            parts = {key.lower(): part for key, part in each.items()} if self._folds(each) else each
            try:
                entries[name] = msgspec.convert(parts, self.entry)
            except msgspec.ValidationError:
                faults.append(_unexpected(each, self.example, (*place, name)))
        if len(faults) > before:
            return None
        try:
            return self.take(entries if self.named else list(entries.values()))
        except ShoalError as error:
            faults.append(Fault(place, str(error)))
            return None

    def _folds(self, entry: Any) -> bool:
        return self.folded and isinstance(entry, dict)


def one_of(*choices: str) -> Callable[[str], str]:
    """Return a check that accepts only these strings."""

    def take(text: str) -> str:
        if text.lower() not in choices:
            raise InvalidArgument(f"found {shown(text)}, expected one of {', '.join(choices)}")
        return text.lower()

    return take


def shown(value: Any) -> str:
    """Return a value as JSON, shortened for a message."""
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= 60 else f"{text[:60]}…"


def _unexpected(value: Any, expected: str, place: Place) -> Fault:
    return Fault(place, f"found {shown(value)}, expected {expected}")


def _taken(take: Callable[[str], T], value: Any, place: Place, faults: Faults) -> T | None:
    if not isinstance(value, str):
        hint = f': write "{value}"' if isinstance(value, int | float) and not isinstance(value, bool) else ""
        faults.append(Fault(place, f"found {shown(value)}, expected text{hint}"))
        return None
    try:
        return take(value)
    except ShoalError as error:
        faults.append(Fault(place, str(error)))
        return None
