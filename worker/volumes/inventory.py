"""Reports which named local volumes hold data, so that tasks are scheduled where it is."""

import os
from collections.abc import Container, Iterable, Mapping
from pathlib import Path

from cluster.rbac import SHARED
from cluster.values.booleans import yes_or_no
from cluster.values.stack_label import STACK
from cluster.volumes.file_servers import is_file_server
from cluster.volumes.holdings import MAX_REPORTED
from worker.volumes.store import Volume

VOLUMES_INTERVAL_SECONDS = 2.0
"""A node looks this often whether its volumes have changed."""


def with_content(
    volumes: Iterable[Volume], known: Mapping[str, int], marked: Container[str] = ()
) -> dict[str, int]:
    """Return name → creation time (ns) of the named volumes in folders of this node that hold anything.

    A volume that is `known` from the last call stays until it is removed, so that one that is emptied now
    and then causes no writes. The limit leaves out no `marked` volume, as the managers would take that for
    empty. Reads directories: call it in a thread.
    """
    sizes: dict[str, int] = {}
    for volume in _in_folders(volumes):
        if len(sizes) >= MAX_REPORTED and volume.name not in marked:
            continue
        if known.get(volume.name) == volume.created_at or _holds_anything(volume.path):
            sizes[volume.name] = volume.created_at
    return sizes


def without_content(volumes: Iterable[Volume], filled: Mapping[str, int]) -> dict[str, int]:
    """Return name → creation time (ns) of the named volumes in folders that `with_content` has left out."""
    empty = [(each.name, each.created_at) for each in _in_folders(volumes) if each.name not in filled]
    return dict(empty[:MAX_REPORTED])


def last_uses(volumes: Iterable[Volume], filled: Mapping[str, int]) -> dict[str, int]:
    """Return name → time of the last use (ns) for those of the `filled` volumes that a task has used."""
    return {each.name: each.used_at for each in volumes if each.used_at and each.name in filled}


def _in_folders(volumes: Iterable[Volume]) -> list[Volume]:
    """Return the named volumes that are folders of this node, the newest first."""
    named = (
        each for each in volumes if each.driver == "local" and not (each.anonymous or each.mount_options)
    )
    return sorted(named, key=lambda volume: (-volume.created_at, volume.name))


def host_volumes(volumes: Iterable[Volume]) -> tuple[str, ...]:
    """Return the names of the volumes that only an administrator's service may mount."""
    return tuple(
        volume.name
        for volume in volumes
        if volume.unusable
        or (
            volume.mount_options
            and not is_file_server(volume.mount_options)
            and not yes_or_no(volume.labels.get(SHARED, ""))
        )
    )


def volume_stacks(volumes: Iterable[Volume]) -> dict[str, str]:
    """Return name → stack of the newest volumes whose names alone don't say whose they are."""
    newest = sorted(volumes, key=lambda volume: (-volume.created_at, volume.name))
    labelled = ((each.name, each.labels.get(STACK, "")) for each in newest if each.name.count("_") > 1)
    return dict([(name, stack) for name, stack in labelled if name.startswith(f"{stack}_")][:MAX_REPORTED])


def _holds_anything(path: Path) -> bool:
    try:
        with os.scandir(path) as entries:
            return next(entries, None) is not None
    except OSError:  # it is being removed, or its disk fails: no task should be sent here for it
        return False
