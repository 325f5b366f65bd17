"""Find the values of a project in which a variable that is not set counts as empty. Pure."""

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from shoal.compose.project.origin import origin
from shoal.compose.project.variables import substitute
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import Node

_PAIRS = ("environment", "labels", "deploy.labels", "sysctls")
_USED = re.compile(r"\$\{?(\w+)")


class Gap(NamedTuple):
    """A variable is not set at the dotted `key` of a service, secret or config (`part`) of this name."""

    variable: str
    part: str
    name: str
    key: str
    node: Node


def gaps(root: Node, incomplete: Mapping[str, str]) -> Iterator[Gap]:
    """Yield the gaps of a merged tree. `incomplete` maps env files' variables to the unset ones in them."""
    for part in ("services", "secrets", "configs"):
        for name, item in root.items.get(part, root.of(None)).items.items():
            own = set()
            for key, node, inherited in _values(item, ""):
                own.add(key)
                if variable := _unset_in(
                    node, inherited if key.startswith("environment") else "", incomplete
                ):
                    yield Gap(variable, part, name, key, node)
            for key, variable in incomplete.items() if "env_file" in item.items else ():
                if f"environment.{key}" not in own:
                    yield Gap(variable, part, name, f"environment.{key}", item.items["env_file"])


def _values(node: Node, key: str) -> Iterator[tuple[str, Node, str]]:
    """Yield each value with its key, and with the name of the variable that it would be taken from."""
    if isinstance(node.value, dict):
        for name, item in node.value.items():
            inner = f"{key}.{name}".removeprefix(".")
            yield from [(inner, item, name)] if item.value is None else _values(item, inner)
    elif isinstance(node.value, list):
        for item in node.value:
            if key in _PAIRS:
                name, equals, _ = str(item.value).partition("=")
                yield f"{key}.{name}", item, "" if equals else name
            else:
                yield from ((key, each, "") for each in item.within())
    else:  # a secret's `environment` names a variable
        yield key, node, str(node.value) if key == "environment" else ""


def _unset_in(node: Node, inherited: str, incomplete: Mapping[str, str]) -> str:
    if inherited:
        return incomplete.get(inherited, "") if inherited in origin(node).variables else inherited
    if not isinstance(node.value, Filled):
        return ""
    variables, unset = origin(node).variables, list[str]()
    substitute(node.value.written, variables, unset.append)
    used = (name for name in _USED.findall(node.value.written) if variables.get(name) is not None)
    return next(iter([*unset, *(incomplete[name] for name in used if name in incomplete)]), "")
