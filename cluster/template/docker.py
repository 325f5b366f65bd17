"""Docker adds these functions to Go's templates, in `--format` and in log tags."""

import json
from collections.abc import Callable, Mapping, Sequence

from cluster.template.functions import Function
from cluster.template.lexer import TemplateError
from cluster.template.values import text_of
from cluster.values.records import Sourced


class Labels(dict[str, object]):
    """A missing key of these labels is not an error: Docker is less strict here than SwarmKit."""

    def __contains__(self, name: object) -> bool:
        return True

    def __missing__(self, name: str) -> str:
        return "<no value>"


def _of_text(function: Callable[[str], object]) -> Function:
    def call(value: object) -> object:
        return function(_text(value))

    return call


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TemplateError("a text is needed here")
    return value


def _split(value: object, separator: object) -> list[str]:
    parts = _text(value), _text(separator)
    return parts[0].split(parts[1]) if parts[1] else list(parts[0])


def _join(items: object, separator: object) -> str:
    if items is None:
        return ""
    if isinstance(items, Mapping):
        items = sorted(map(text_of, items.values()))
    if isinstance(items, str) or not isinstance(items, Sequence):
        raise TemplateError("join takes a list and a separator")
    return _text(separator).join(map(text_of, items))


def _truncate(value: object, length: object) -> str:
    if not isinstance(length, int) or length < 0:
        raise TemplateError("truncate takes a text and a length")
    return _text(value)[:length]


def _pad(value: object, before: object, after: object) -> str:
    if not isinstance(before, int) or not isinstance(after, int) or max(before, after) > 1000:
        raise TemplateError("pad takes a text and two numbers of blanks")
    text = _text(value)
    return text and " " * before + text + " " * after


def _json(value: object) -> str:
    return json.dumps(_plain(value), ensure_ascii=False, separators=(",", ":"))


def _plain(value: object) -> object:
    if isinstance(value, Sourced):
        return value.source
    if isinstance(value, Mapping):
        return {key: _plain(value[key]) for key in sorted(value)}
    return [_plain(item) for item in value] if isinstance(value, list | tuple) else value


FUNCTIONS: dict[str, Function] = {
    "json": _json,
    "join": _join,
    "split": _split,
    "lower": _of_text(str.lower),
    "upper": _of_text(str.upper),
    "title": _of_text(str.title),
    "pad": _pad,
    "truncate": _truncate,
}
