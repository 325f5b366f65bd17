"""The registry finds every extension that a module of this package declares, and judges labels as a whole."""

import difflib
import importlib
import pkgutil
import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import chain, islice, repeat
from typing import Any

import cluster.extensions
from cluster.extensions.options import NAMESPACE, PORT_SUFFIX, Extension, Fault, Labels, Option
from cluster.rbac import SHARED
from cluster.spec import ServiceSpec

EXTENSIONS: tuple[Extension, ...] = tuple(
    dict.fromkeys(
        value
        for module in pkgutil.walk_packages(cluster.extensions.__path__, "cluster.extensions.")
        if module.name != __name__
        for value in vars(importlib.import_module(module.name)).values()
        if isinstance(value, Extension)
    )
)
OPTIONS = {option.label: option for extension in EXTENSIONS for option in extension.options}
BOOKKEEPING = frozenset((SHARED, "shoal.migrate.replicas"))
"""These labels of a service are no options: RBAC, `shoal migrate` and older stacks have them."""
TO_THE_SERVICE = (
    "goes to the service, not to its containers: write --label, or put it below deploy in a Compose file"
)

_ELSEWHERE = {
    "shoal.encryption.rotation": "networks",
    **dict.fromkeys(
        ("shoal.version", "shoal.version.of", "shoal.acme.stack", "shoal.acme.directory"),
        "secrets and configs",
    ),
}
_BY_PREFIX = {extension.prefix: extension for extension in EXTENSIONS}
_REPLACING = tuple(
    each.prefix if len(each.options) > 1 else each.labels[0] for each in EXTENSIONS if each.replaces_tasks
)
_SPELLINGS = {
    spelling: option.label
    for option in OPTIONS.values()
    for spelling in (option.compose_key.rpartition(".")[2], option.flag_name[2:], option.compose_key)
} | {label.removeprefix(NAMESPACE): label for label in (*OPTIONS, SHARED)}
_NEAR_NAMESPACE = re.compile(
    r"\W*(?:x-|(?:com|io|org)\.)?(?:sh?oal|shaol|shol|shoa|shoall|shoals)[._/:-]", re.IGNORECASE
)
_MAX_WARNINGS, _MAX_SHOWN = 20, 80


def extension_of(label: str) -> Extension | None:
    """Return the extension that owns a label, even if the label is none of its options."""
    extension = _BY_PREFIX.get(".".join(label.split(".", 2)[:2]) + ".")
    return extension if extension is not None and extension.owns(label) else None


def option_of(label: str) -> Option[Any] | None:
    """Return the option that a label sets; None for any other label."""
    extension = extension_of(label)
    return extension.find(label) if extension is not None else None


def changed_options(old: Labels, new: Labels) -> list[str]:
    """Return the labels of the options that a change sets, removes or gives another value."""
    differing = {label for label, _ in (old or {}).items() ^ (new or {}).items()}
    return sorted(label for label in differing if option_of(label) is not None)


def is_carried(label: str) -> bool:
    """Return whether managers or nodes read a label from tasks, so that tasks must carry it."""
    extension = extension_of(label)
    if extension is None or ((option := extension.find(label)) is not None and not option.carried):
        return False
    return extension.carried or extension.replaces_tasks or (label in OPTIONS and OPTIONS[label].on_nodes)


def container_settings(labels: Labels) -> dict[str, str]:
    """Return those of a service's labels whose change takes new containers."""
    return {key: value for key, value in (labels or {}).items() if key.startswith(_REPLACING)}


def faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Yield all that is wrong with a service's labels, extension by extension."""
    for extension in dict.fromkeys(map(extension_of, spec.labels or ())):
        if extension is not None:
            yield from extension.faults(spec)


@lru_cache(256)
def closest_label(key: str) -> str:
    """Return the label that a mistyped key, without its namespace, probably means; "" if none is close."""
    word = key.strip().lower().replace("_", "-")
    port = match[0] if (match := PORT_SUFFIX.search(word)) else ""
    if (group := _BY_PREFIX.get(f"{NAMESPACE}{word}.")) is not None:
        return group.switch or group.labels[0]
    if word.endswith("s") and word not in _SPELLINGS and word[:-1] in _SPELLINGS:  # `hosts` is no `hsts`
        return _SPELLINGS[word[:-1]]
    close = difflib.get_close_matches(word.removesuffix(port), _SPELLINGS, 1, 0.7)
    label = _SPELLINGS[close[0]] if close else ""
    return label + port if option_of(label + port) else label


def label_warnings(spec: ServiceSpec) -> list[str]:
    """Return a sentence for each of a service's labels that does not do what it seems to: one that is
    mistyped, misplaced, doubtful, or stored with a bad value. Never raises."""
    return list(placed_warnings(spec))


def placed_warnings(spec: ServiceSpec) -> dict[str, bool]:
    """Return the warnings of labels, each with whether it is about a label of the container."""
    placed = chain(zip(_warnings(spec), repeat(False)), zip(_container_warnings(spec), repeat(True)))
    return dict(islice(placed, _MAX_WARNINGS))


def _warnings(spec: ServiceSpec) -> Iterator[str]:
    for fault in faults(spec):
        if option_of(fault.label) is not None:
            yield f"{fault.message}. {fault.effect}" if fault.effect else fault.message
    for key in sorted(spec.labels or ()):
        if (option := option_of(key)) is not None:
            value = option.get({option.label: (spec.labels or {})[key]})
            if option.doubt and value and (doubt := option.doubt(value)):
                yield f"label {key}: {doubt}"
        elif key in _ELSEWHERE:
            yield f"label {key} has no effect on a service: it is a label of {_ELSEWHERE[key]}"
        elif key not in BOOKKEEPING and (meant := _meant(key)) is not None:
            hint = f"did you mean {meant}?" if meant else "docs/reference/labels.md lists Shoal's labels"
            yield f"label {key[:_MAX_SHOWN]!r} is unknown and has no effect: {hint}"
    for extension in EXTENSIONS:
        yield from extension.doubts(spec) if extension.doubts else ()


def _container_warnings(spec: ServiceSpec) -> Iterator[str]:
    container = spec.task_template.container_spec
    for key in sorted((container.labels if container else None) or ()):
        if key not in _ELSEWHERE and (meant := key if option_of(key) else _meant(key)):
            yield f"container label {key[:_MAX_SHOWN]!r} has no effect: {meant} {TO_THE_SERVICE}"


def _meant(key: str) -> str | None:
    """Return the label that a key probably means; "" for none, and None for a key of somebody else's."""
    if (start := _NEAR_NAMESPACE.match(key)) is None:
        return None
    rest = key[start.end() :][:_MAX_SHOWN].strip("\"'”’ ").lower()
    if start[0].strip().lower() == NAMESPACE:
        return closest_label(rest)
    spellings = (NAMESPACE + rest.replace("_", dot) for dot in "-.")
    return next((label for label in spellings if option_of(label)), None)
