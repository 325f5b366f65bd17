"""Selects build cache entries by a client's prune filters."""

import re
from collections.abc import Callable, Iterable, Mapping

from cluster.errors import InvalidArgument
from worker.build.cache import Entry

EntryFilter = Callable[[Entry], bool]

_MATCHES: dict[str, Callable[[Entry, str], bool]] = {
    "id": lambda entry, value: value in entry.key,
    "parent": lambda entry, value: entry.before == value,
    "type": lambda _, value: value == "regular",
    "description": lambda entry, value: entry.what == value,
    "private": lambda *_: True,
    "inuse": lambda *_: False,  # a build in progress keeps what it uses
    "shared": lambda *_: False,
    "mutable": lambda *_: False,
}
FILTERS = frozenset(_MATCHES)
LABELS = frozenset(("label", "label!"))
"""`docker system prune` sends these filters for everything that it prunes."""
_CONDITION = re.compile(r"(\w+)(?:(?:==|~=)(.*))?")


def by_filters(given: Mapping[str, str]) -> EntryFilter | None:
    """Return a predicate for the entries that match all filters; None if there are no filters."""
    if not given:
        return None
    return lambda entry: all(_MATCHES[name](entry, value) for name, value in given.items())


def by_conditions(texts: Iterable[str]) -> EntryFilter | None:
    """Return a predicate for any of BuildKit's filters (`id~=abc,type==regular`). Raises InvalidArgument."""
    chosen = [by_filters(dict(_condition(part) for part in text.split(","))) for text in texts if text]
    return (lambda entry: any(each is not None and each(entry) for each in chosen)) if chosen else None


def _condition(text: str) -> tuple[str, str]:
    match = _CONDITION.fullmatch(text)
    if match is None or match[1] not in _MATCHES:
        raise InvalidArgument(f"invalid filter {text!r}: choose from {', '.join(sorted(_MATCHES))}")
    return match[1], (match[2] or "").strip('"')
