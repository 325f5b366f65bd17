"""`inspect` prints objects in full: as JSON, in words, or through a Go template."""

import re
from collections.abc import Sequence
from typing import Any

import msgspec
import yaml
from msgspec import inspect

from cluster.spec.base import UNKNOWN_FIELDS
from cluster.template import Record, render
from cluster.template.docker import FUNCTIONS, Labels
from cluster.values.quantities import duration_text
from cluster.values.records import Sourced
from shoal.cli.output import print_data, print_json, print_line, to_terminal
from shoal.cli.template_values import fill
from shoal.client.engine.requests import Json

_SOMETIMES = ("UpdateStatus", "PreviousSpec", "Rollout", "ServiceStatus", "JobStatus", "ManagerStatus")
_DURATIONS = (
    "Delay", "Monitor", "Window", "Interval", "Timeout", "StartPeriod", "StartInterval", "StopGracePeriod",
)  # fmt: skip
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z")


def show_objects(
    form: str, objects: Sequence[Json], spec: type[msgspec.Struct] | None = None, *, pretty: bool = False
) -> None:
    """Print objects in full, or what a template makes of each; `pretty`: in words.

    Args:
        spec: of what kind their `Spec` is: fields that are left out there are empty, not unknown.
    """
    if pretty:
        texts = (
            yaml.safe_dump(_without_empty(each), allow_unicode=True, sort_keys=False) for each in objects
        )
        print_line(*"\n".join(texts).split("\n")[:-1])
    elif not form:
        print_json(objects)
    elif form == "json":
        print_json(objects, compact=True)
    else:
        for each in objects:
            record = _object(each, spec)  # scripts take values out this way, so a pipe gets them exactly
            print_data((fill(form, record) if to_terminal() else render(form, record, FUNCTIONS)) + "\n")


def _without_empty(value: Any) -> Any:
    if isinstance(value, list):
        return [_without_empty(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {name: _without_empty(item) for name, item in value.items()}
    return {name: item for name, item in fields.items() if item not in ({}, [], None, "")}


def _object(inspected: Json, spec: type[msgspec.Struct] | None) -> Record:
    fields = dict.fromkeys(_SOMETIMES) | {name: _plain(value) for name, value in inspected.items()}
    for name in ("Spec", "PreviousSpec") if spec else ():
        if name in inspected:
            fields[name] = _typed(inspected[name], inspect.type_info(spec))
    return Sourced(fields, inspected)


class _Duration(int):
    """Nanoseconds that print as Go's durations do."""

    def __str__(self) -> str:
        return duration_text(int(self))


class _Part(Sourced):
    """An object within another: fields that the engine leaves out are empty there, not unknown."""

    def __contains__(self, name: object) -> bool:
        return True

    def __missing__(self, name: str) -> str:
        return ""


def _plain(value: Any) -> object:
    """A value as Go has it. Fields begin with a capital; the keys of labels and options don't."""
    if isinstance(value, str) and _TIME.fullmatch(value):
        return value.replace("T", " ").replace("Z", " +0000 UTC")
    if isinstance(value, list):
        return [_plain(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {key: _plain(item) for key, item in value.items()}
    return _Part(fields, value) if fields and all(key[:1].isupper() for key in fields) else Labels(fields)


def _typed(value: Any, type_: inspect.Type) -> object:
    """A value with all fields of its type."""
    if isinstance(type_, inspect.UnionType):
        inner = next(each for each in type_.types if not isinstance(each, inspect.NoneType))
        pointer = not isinstance(inner, inspect.ListType | inspect.DictType)
        return None if value is None and pointer else _typed(value, inner)
    match type_:
        case inspect.StructType():
            return Sourced(_fields(value or {}, type_), value)
        case inspect.ListType():
            return [_typed(item, type_.item_type) for item in value or ()]
        case inspect.DictType():
            return Labels(value or {})
        case inspect.StrType():
            return value or ""
        case inspect.BoolType():
            return bool(value)
        case inspect.IntType() | inspect.FloatType():
            return value or 0
    return value


def _fields(given: Json, type_: inspect.StructType) -> dict[str, object]:
    fields = {
        each.encode_name: _typed(given.get(each.encode_name), each.type)
        for each in type_.fields
        if each.encode_name != UNKNOWN_FIELDS
    }
    lengths = {name: value for name, value in fields.items() if name in _DURATIONS and isinstance(value, int)}
    return fields | {name: _Duration(value) for name, value in lengths.items()}
