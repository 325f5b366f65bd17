"""A task carries only some of its service's labels, as each task is stored and sent whole. Pure."""

from collections.abc import Iterator

import msgspec

from cluster.extensions.registry import is_carried
from cluster.objects import Config, Secret
from cluster.spec import ServiceSpec
from cluster.spec.payload import is_template, payload_bytes
from cluster.template.labels import labels_read
from cluster.values.stack_label import DEFAULTS, EXPOSE, KEEPS_FILES, OVERLAPS, SHARES, STACK
from manager.store import View

SPARE = 2048
"""Characters of labels that a task carries without needing them: managers filter tasks by them."""
_ANY = "{{.}}"
"""Stands for a secret or config that can't be looked at."""


def task_labels(spec: ServiceSpec, view: View | None) -> dict[str, str]:
    """Return the labels that managers, nodes and templates read from the service's tasks, and the shortest of
    the others. `view` has the secrets and configs, which may be templates."""
    labels = spec.labels or {}
    sizes = {key: len(key) + len(value) for key, value in labels.items()}
    if sum(sizes.values()) <= SPARE:
        return labels
    named = labels_read((*_texts(msgspec.to_builtins(spec.task_template)), *_payloads(spec, view)))
    if named is None:
        return labels
    kept = {
        key
        for key in labels
        if key in named or key in (STACK, DEFAULTS, EXPOSE, KEEPS_FILES, OVERLAPS, SHARES) or is_carried(key)
    }
    left = SPARE
    for key in sorted(labels.keys() - kept, key=lambda key: (sizes[key], key)):
        if (left := left - sizes[key]) < 0:
            break
        kept.add(key)
    return {key: value for key, value in labels.items() if key in kept}


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list | tuple):
        for each in (*value, *value.values()) if isinstance(value, dict) else value:
            yield from _texts(each)


def _payloads(spec: ServiceSpec, view: View | None) -> Iterator[str]:
    """Yield the templates among the service's secrets and configs."""
    container = spec.task_template.container_spec
    if container is None:
        return
    payloads: list[Secret | Config | None] = [
        *(view.get(Secret, each.secret_id) if view else None for each in container.secrets or ()),
        *(view.get(Config, each.config_id) if view else None for each in container.configs or ()),
    ]
    for payload in payloads:
        if payload is None:
            yield _ANY
        elif is_template(payload.spec.templating):
            yield payload_bytes(payload.spec.data).decode(errors="surrogateescape")
