"""Reads the YAML or JSON of a CDI spec into lists, mappings and texts."""

import re

import yaml

from cluster.errors import InvalidArgument
from cluster.values import text_file

_OCTAL = re.compile(r"[-+]?0[0-7_]+")
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_INT, _NULL = "tag:yaml.org,2002:int", "tag:yaml.org,2002:null"


def load(text: str) -> object:
    """Return the value of a document. Raises InvalidArgument, RecursionError, UnicodeError."""
    try:
        return _plain(yaml.compose(text, Loader=_LOADER), {})
    except yaml.YAMLError as error:
        reason = " ".join(str(error).split()).replace('in "<unicode string>", ', "at ")
        mark = getattr(error, "problem_mark", None)
        hint = text_file.hint(text, mark.line + 1, tabs=False) if mark else ""
        raise InvalidArgument(f"this is no YAML: {reason}{hint}") from error


def _plain(node: yaml.Node | None, known: dict[int, object]) -> object:
    """A node's value, all scalars as texts: the fields know which of them are numbers. Nulls are left out.

    `known` has the values of nodes that aliases may name again.
    """
    if node is None or node.tag == _NULL:
        return None
    if isinstance(node, yaml.ScalarNode):
        return _number(node.value) if node.tag == _INT else node.value
    if id(node) not in known:
        known[id(node)] = _several(node, known)
    return known[id(node)]


def _several(node: yaml.Node, known: dict[int, object]) -> object:
    if isinstance(node, yaml.SequenceNode):
        return [_plain(value, known) for value in node.value]
    names = {key.value for key, _ in node.value if isinstance(key, yaml.ScalarNode)}
    if len(names) < len(node.value):
        raise InvalidArgument("a key is no text, or it is there twice")
    values = {key.value: _plain(value, known) for key, value in node.value}
    return {name: value for name, value in values.items() if value is not None}


def _number(text: str) -> str:
    """In decimals, as other programs write it: 0o666 and 0x1b6 are 438."""
    try:
        return str(int(text, 8 if _OCTAL.fullmatch(text) else 0))
    except ValueError:
        return text  # "1:30", say, which is a name
