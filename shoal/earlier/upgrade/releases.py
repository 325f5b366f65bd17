"""Earlier releases knew these labels and stored fields. `known.json` is recorded from their own code."""

import functools
import json
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

KNOWN = Path(__file__).with_name("known.json")


class Release(NamedTuple):
    """A release acts on these labels, and reads these fields of each struct, by their names in the store.

    `shoal.http.*` among the labels stands for the named groups of that extension.
    """

    version: str
    labels: frozenset[str]
    fields: Mapping[str, frozenset[str]]


@functools.cache
def releases() -> tuple[Release, ...]:
    """Return the releases that a cluster can go back to, the oldest first."""
    return tuple(
        Release(
            version,
            frozenset(known["labels"].split()),
            {struct: frozenset(names.split()) for struct, names in known["fields"].items()},
        )
        for version, known in json.loads(KNOWN.read_text()).items()
    )


def gone_back_to(version: str, running: set[str]) -> Release | None:
    """Return the release of this version if a node runs a later one. A version that is not recorded is later
    than all that are."""
    versions = [each.version for each in releases()]
    if version not in versions:
        return None
    place = versions.index(version)
    return releases()[place] if running - {"", *versions[: place + 1]} else None
