"""A `--format` template is filled with cleaned values; its own tabs and lines stay, and `json` is exact."""

import copy
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from cluster.template import Record, render, renderer
from cluster.template.docker import FUNCTIONS
from shoal.cli.text import plain, plain_json

_HEADING = {name: lambda value, *_: value for name in FUNCTIONS}
"""In a table's heading, what is done to values leaves the column's name alone."""
_TEMPLATE = re.compile(r"{{.*?}}", re.DOTALL)
_LABEL = re.compile(r"""(?<![\w)$])\.Label(?=\s+["`$(.])""")


def list_template(template: str) -> str:
    """Return a list's `--format` as a template: `\\t` is a tab, and docker's `.Label "x"` is a look-up."""
    template = template.replace("\\t", "\t").replace("\\n", "\n")
    return _TEMPLATE.sub(lambda match: _LABEL.sub("index .Label", match[0]), template)


class _LabelHeading(dict[str, str]):
    """What a column of one label is called: the last part of its name, as with docker."""

    def get(self, name: str, default: object = "") -> str:
        """The heading."""
        return name.rpartition(".")[2].replace("-", " ").replace("_", " ")


def heading(template: str, headings: Mapping[str, str]) -> str:
    """Return the first line of a table. Raises TemplateError."""
    return render(template, Record({**headings, "Label": _LabelHeading()}), _HEADING)


class _Cleaned(str):
    """A text that the cleaner has changed remembers what it was."""

    __slots__ = ("exact",)
    exact: str


def fill(template: str, record: Record) -> str:
    """Return what the template makes of the record. Raises TemplateError."""
    return fill_each(template, [record])[0]


def fill_each(template: str, records: Sequence[Record]) -> list[str]:
    """Return what the template makes of each record; it is parsed once. Raises TemplateError."""
    if not records:
        return []
    filled = renderer(template, {**FUNCTIONS, "json": _json})
    return [filled(_with_texts(record, _cleaned)) for record in records]


def _cleaned(text: str) -> str:
    shown = plain(text)
    if shown == text:
        return text
    cleaned = _Cleaned(shown)
    cleaned.exact = text
    return cleaned


def _json(value: object) -> str:
    exact = _with_texts(value, lambda text: text.exact if isinstance(text, _Cleaned) else text)
    return plain_json(str(FUNCTIONS["json"](exact)))


def _with_texts(value: Any, change: Callable[[str], str]) -> Any:
    if isinstance(value, str):
        return change(value)
    if isinstance(value, list | tuple):
        return [_with_texts(item, change) for item in value]
    if not isinstance(value, dict):
        return value
    copied = copy.copy(value)  # its class says what a missing key means
    copied.clear()
    copied.update({change(key): _with_texts(item, change) for key, item in value.items()})
    return copied
