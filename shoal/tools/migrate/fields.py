"""Check the keys and values of `swarm.yml` against the Engine API's types, each at its own line."""

import difflib
from collections.abc import Iterator, Sequence

import msgspec
from msgspec import inspect

from cluster.spec.base import UNKNOWN_FIELDS
from shoal.compose.syntax.node import ComposeError, Node

_KINDS: dict[type[inspect.Type], tuple[tuple[type, ...], str]] = {
    inspect.StructType: ((dict,), "a mapping"),
    inspect.DictType: ((dict,), "a mapping"),
    inspect.ListType: ((list,), "a list"),
    inspect.StrType: ((str,), "a text: put it into quotes"),
    inspect.BoolType: ((bool,), "true or false"),
    inspect.IntType: ((int,), "a whole number"),
    inspect.FloatType: ((int, float), "a number"),
}
_ONLY_DOCKERD = {"TaskSpec": ("PluginSpec", "NetworkAttachmentSpec")}
"""These are fields that dockerd answers with and Shoal's types lack, by the name of the type."""


def at_keys(node: Node, lines: Sequence[str]) -> Node:
    """Return the tree with each list and mapping at the line of its key, which may be above its items."""
    if isinstance(node.value, list):
        return node.of([at_keys(item, lines) for item in node.value])
    items = {}
    for key, item in node.items.items():
        above = range(min(item.line, len(lines)), node.line - 1, -1)
        line = next((number for number in above if f"{key}:" in lines[number - 1]), item.line)
        items[key] = Node(at_keys(item, lines).value, item.file, line, item.path)
    return node.of(items) if items else node


def mistakes(node: Node, shape: type[msgspec.Struct]) -> list[ComposeError]:
    """Return a mistake for each unknown key and each value of the wrong kind."""
    return list(_check(node, inspect.type_info(shape)))


def unknown(key: str, node: Node, known: list[str]) -> ComposeError:
    """Return the mistake of an unknown key, which names the closest known one."""
    names = {name.lower(): name for name in known}
    close = difflib.get_close_matches(key.lower(), names, 1)
    hint = f"did you mean {names[close[0]]}?" if close else f"there are {', '.join(known) or 'none'}"
    return ComposeError(node, f"is not known; {hint}")


def _check(node: Node, kind: inspect.Type) -> Iterator[ComposeError]:
    if isinstance(kind, inspect.Metadata):
        yield from _check(node, kind.type)
    elif isinstance(kind, inspect.UnionType):
        if node.value is not None or not kind.includes_none:
            tried = [
                list(_check(node, each)) for each in kind.types if not isinstance(each, inspect.NoneType)
            ]
            yield from min(tried, key=len)
    elif isinstance(kind, inspect.EnumType):
        if node.value not in (allowed := [each.value for each in kind.cls]):
            yield ComposeError(
                node, f"this must be one of {', '.join(str(each) for each in allowed if each)}"
            )
    elif type(kind) in _KINDS and type(node.value) not in _KINDS[type(kind)][0]:
        yield ComposeError(node, f"this is {node.kind}, but it must be {_KINDS[type(kind)][1]}")
    elif isinstance(kind, inspect.StructType):
        yield from _fields(node, kind)
    elif isinstance(kind, inspect.DictType):
        for item in node.items.values():
            yield from _check(item, kind.value_type)
    elif isinstance(kind, inspect.ListType) and isinstance(node.value, list):
        for item in node.value:
            yield from _check(item, kind.item_type)


def _fields(node: Node, kind: inspect.StructType) -> Iterator[ComposeError]:
    """The API takes a field's name in any case."""
    fields = {each.encode_name.lower(): each for each in kind.fields if each.encode_name != UNKNOWN_FIELDS}
    for key, item in node.items.items():
        if key.lower() in fields:
            yield from _check(item, fields[key.lower()].type)
        elif key not in _ONLY_DOCKERD.get(kind.cls.__name__, ()):
            yield unknown(key, item, [each.encode_name for each in fields.values()])
