"""Find the variables that a part of a project uses, what each one feeds, and whether it is set. Pure."""

import re
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.inputs.history import text_hash
from cluster.inputs.unreported import COMMAND_FIELDS, command_hash
from cluster.objects.stacks.inputs import ENVIRONMENT, Input
from shoal.compose.project.inputs.noted import Inputs, place_of
from shoal.compose.project.origin import origin
from shoal.compose.project.variables import substitute
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import Node

_PAIRS = ("environment", "labels", "deploy.labels", "sysctls", "build.args")
_INHERITING = ("environment", "build.args")
_USED = re.compile(r"\$\{?(\w+)")


def variable_uses(item: Node, inputs: Inputs, incomplete: Mapping[str, str], feeds: str = "") -> list[Input]:
    """Return an input for each use of a variable in a service, or in an object that `feeds` this key.

    `incomplete` maps env files' variables to the unset ones in them.
    """
    uses, own = list[Input](), set[str]()

    def add_unset(name: str, key: str, node: Node) -> None:
        uses.append(inputs.variable(name, key, is_set=False, optional=False, place=place_of(node)))

    for key, node, inherited in _values(item, ""):
        own.add(key)
        used = {inherited: True} if inherited and key.startswith(_INHERITING) else _used_in(node)
        for name, optional in used.items():
            is_set = name in origin(node).variables
            use = inputs.variable(name, feeds or key, is_set=is_set, optional=optional, place=place_of(node))
            if key.startswith(ENVIRONMENT):
                use = replace(use, fallbacks={key: text_hash(_fallback(node, key))})
            elif key in COMMAND_FIELDS:
                use = replace(use, fallbacks={key: command_hash(map(_unfilled, item.items[key].listed))})
            uses.append(use)
            if is_set and name in incomplete:
                add_unset(incomplete[name], feeds or key, node)
    for name, needed in incomplete.items() if "env_file" in item.items else ():
        if ENVIRONMENT + name not in own:
            add_unset(needed, ENVIRONMENT + name, item.items["env_file"])
    return uses


def by_variable(uses: Iterable[Input]) -> list[Input]:
    """Return one input for all uses of each variable."""
    joined: dict[tuple[str, bool], Input] = {}
    for use in uses:
        first = joined.get((use.name, use.missing), use)
        joined[use.name, use.missing] = replace(
            first,
            optional=first.optional and use.optional,
            feeds=first.feeds | use.feeds,
            fallbacks=first.fallbacks | use.fallbacks,
        )
    return list(joined.values())


def _values(node: Node, key: str) -> Iterator[tuple[str, Node, str]]:
    """Yield each value with its key, and with the name of the variable that it would be taken from."""
    if isinstance(node.value, dict):
        for name, item in node.value.items():
            inner = f"{key}.{name}".removeprefix(".")
            yield from [(inner, item, name if key else "")] if item.value is None else _values(item, inner)
    elif isinstance(node.value, list):
        for item in node.value:
            if key in _PAIRS:
                name, equals, _ = str(item.value).partition("=")
                yield f"{key}.{name}", item, "" if equals else name
            else:
                yield from ((key, each, "") for each in item.within())
    else:  # a secret's `environment` names a variable
        yield key, node, str(node.value) if key == "environment" else ""


def _used_in(node: Node) -> dict[str, bool]:
    """Return the variables that make a difference to a text, each with whether it has a default."""
    if not isinstance(node.value, Filled):
        return {}
    written, variables = node.value.written, origin(node).variables
    names = dict.fromkeys(_USED.findall(written.replace("$$", "")))
    values = {name: variables[name] for name in names if name in variables}
    whole, used = _filled(written, values, []), {}
    for name in names:
        unset: list[str] = []
        without = _filled(written, {key: value for key, value in values.items() if key != name}, unset)
        otherwise = without if name in values else _filled(written, values | {name: "\0"}, [])
        if otherwise != whole:
            used[name] = without is not None and name not in unset
    return used


def _filled(written: str, values: Mapping[str, str], unset: list[str]) -> str | None:
    """Return a text with these values; None if it requires another."""
    try:
        return substitute(written, values, unset.append)
    except InvalidArgument:
        return None


def _unfilled(node: Node) -> str:
    """Return a value as it is if no variable is set."""
    return (_filled(node.value.written, {}, []) or "") if isinstance(node.value, Filled) else str(node.value)


def _fallback(node: Node, key: str) -> str:
    """Return the value that an entry of `environment` has if no variable is set."""
    text = _unfilled(node) if isinstance(node.value, Filled) else ""
    return text.removeprefix(f"{key.removeprefix(ENVIRONMENT)}=")
