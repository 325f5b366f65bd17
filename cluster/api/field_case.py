"""Field names are matched in any case, as in Go: docker-py writes `replicated` for `Replicated`.

So are the words of fields that dockerd reads in any case: `Drain` for `drain`.
"""

from collections.abc import Callable, Hashable
from enum import StrEnum
from functools import cache
from typing import Any, TypeVar, cast

import msgspec
from msgspec import inspect

from cluster.errors import InvalidArgument
from cluster.spec.base import UNKNOWN_FIELDS, AnyCase

T = TypeVar("T")
_Speller = Callable[[Any], Any]


def read(text: str | bytes, cls: type[T]) -> T | None:
    """Decode JSON into a typed value, or None for null. Raises what `msgspec.json.decode` raises."""
    value = msgspec.json.decode(text)
    return None if value is None else msgspec.convert(spelled(value, cls), cls)


def spelled(value: Any, cls: type[Any]) -> Any:
    """Return `value` with its field names, nested ones too, in the case that `cls` declares.

    A name that is spelled right goes before one that is not. Names in free maps (labels) are left alone.
    Raises InvalidArgument for a word where only some are known.
    """
    speller = _speller_of(cast(Hashable, cls))
    return value if speller is None else speller(value)


@cache
def _speller_of(cls: Hashable) -> _Speller | None:
    return _speller(inspect.type_info(cls))


def _speller(type_: inspect.Type) -> _Speller | None:
    """What spells the names in a value of this type; None if it has none."""
    match type_:
        case inspect.StructType():
            return _object(type_.cls)
        case inspect.DictType() if (item := _speller(type_.value_type)) is not None:
            return _within_dict(item)
        case inspect.ListType() | inspect.VarTupleType() if (item := _speller(type_.item_type)) is not None:
            return _within_list(item)
        case inspect.EnumType() if issubclass(type_.cls, StrEnum):
            return _one_of(type_.cls)
        case inspect.Metadata() if type_ == inspect.type_info(AnyCase):
            return _lower
        case inspect.UnionType():
            spellers = [speller for each in type_.types if (speller := _speller(each)) is not None]
            return _in_turn(spellers) if len(spellers) > 1 else spellers[0] if spellers else None
    return None


def _lower(value: Any) -> Any:
    return value.lower() if isinstance(value, str) else value


def _one_of(choices: type[StrEnum]) -> _Speller:
    def spell(value: Any) -> Any:
        word = _lower(value)
        if isinstance(word, str) and word not in choices.__members__.values():
            raise InvalidArgument(f'invalid {choices.__name__}: "{value}" (there are {", ".join(choices)})')
        return word

    return spell


def _within_dict(item: _Speller) -> _Speller:
    def spell(value: Any) -> Any:
        return {key: item(each) for key, each in value.items()} if isinstance(value, dict) else value

    return spell


def _within_list(item: _Speller) -> _Speller:
    def spell(value: Any) -> Any:
        return [item(each) for each in value] if isinstance(value, list) else value

    return spell


def _in_turn(spellers: list[_Speller]) -> _Speller:
    def spell(value: Any) -> Any:
        for each in spellers:
            value = each(value)
        return value

    return spell


def _object(cls: type[msgspec.Struct]) -> _Speller:
    def spell(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        right, folded = _names(cls)  # not before there is a value: types may contain themselves
        result: dict[str, Any] = {}
        for key, item in value.items():
            if (entry := right.get(key)) is None:
                if key == UNKNOWN_FIELDS:
                    continue  # ours, not a user's to set
                entry = folded.get(key.lower())
                if entry is None:
                    result[key] = item
                    continue
                if entry[0] in value:
                    continue
            name, speller = entry
            result[name] = item if speller is None else speller(item)
        return result

    return spell


_Names = dict[str, tuple[str, _Speller | None]]


@cache
def _names(cls: type[msgspec.Struct]) -> tuple[_Names, _Names]:
    """A struct's fields by their names as they are, and in lower case."""
    info = inspect.type_info(cls)
    assert isinstance(info, inspect.StructType)
    right = {field.encode_name: (field.encode_name, _speller(field.type)) for field in info.fields}
    folded = {name.lower(): entry for name, entry in right.items()}
    right.pop(UNKNOWN_FIELDS, None)
    return right, folded
