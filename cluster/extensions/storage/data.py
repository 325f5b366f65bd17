"""The data guard gives a service's data one writer, and starts its tasks only where that data is."""

import re

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Form, Labels, Option, Who
from cluster.extensions.parsers import boolean

_MOUNT = re.compile(r"/.*|[\w.{}-]+", re.ASCII)

GUARD = Option(
    "shoal.data.guard",
    boolean,
    "Turn on the data guard: only one task at a time may write the service's data, tasks start only "
    "on the node that has their data, and draining a node moves their volumes too",
    "true",
    form=Form.SWITCH,
)


def _mounts(text: str) -> frozenset[str]:
    items = frozenset(each.rstrip("/") or each for each in map(str.strip, text.split(",")))
    if not all(map(_MOUNT.fullmatch, items)):
        raise InvalidArgument(f"write volumes or paths with commas between them, as /media, not {text!r}")
    return items


SHARED = Option(
    "shoal.data.shared",
    _mounts,
    "Mount that the data guard lets several tasks write at once. Give its source or its container path",
    "/media",
    form=Form.LIST,
)
DATA = Extension("Data guard", "reference/data.md", [GUARD, SHARED], who=Who.TEAM, carried=True)


def is_guarded(labels: Labels) -> bool:
    """Return whether a service has the data guard."""
    return GUARD.get(labels) is True


def gets_guard(labels: Labels, *, safe: bool) -> bool:
    """Return whether a file's service is deployed with the data guard, in a `safe` stack or another."""
    return is_guarded(labels) or (safe and GUARD.get(labels) is None)
