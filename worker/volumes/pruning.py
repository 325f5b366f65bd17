"""A node prunes a copy of guarded data only when the managers have said that nothing needs it."""

from cluster.volumes.catalog import Claimed
from cluster.volumes.local_data import is_only_copy, moved_from
from worker.volumes.marks import has_record, is_unclaimed
from worker.volumes.store import Volume, VolumeStore

NO_ANSWER = Claimed(prunable=())
"""This stands for the managers' answer while none is reached, and on a node that has left its cluster."""


def is_retained(store: VolumeStore, volume: Volume, claimed: Claimed) -> bool:
    """Return whether a volume does not count as unused, even if no container has it."""
    name = volume.name
    if name in claimed.services or name in claimed.given_up or is_only_copy(name):
        return True
    if claimed.mounted is not None and not moved_from(name) and is_unclaimed(store, volume):
        return name in claimed.mounted
    is_guarded_data = bool(moved_from(name)) or has_record(store, volume)
    return is_guarded_data and claimed.prunable is not None and name not in claimed.prunable
