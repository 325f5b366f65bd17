"""A refused clone sets its local volumes aside when it leaves, so that no task starts on stale data."""

import logging

from cluster.errors import Conflict
from cluster.volumes.local_data import SET_ASIDE
from cluster.volumes.local_options import is_local_device
from worker.replicated_volumes.contents import set_aside_name
from worker.volumes.store import Volume, VolumeStore

log = logging.getLogger("shoal.volumes")


def set_aside_copies(store: VolumeStore, now: int) -> list[str]:
    """Rename the named local volumes, which the tasks have released, and return warnings for the user.

    Raises Conflict if a rename fails. A second call continues with the remaining volumes.
    """
    warnings = []
    for volume in filter(_is_copy, store.all()):
        name = volume.name
        if volume.mount_options or store.users(name):
            why = "it mounts a device" if volume.mount_options else "a standalone container uses it"
            warnings.append(f"Volume {name} keeps its name, as {why}. A task may find stale data in it.")
            continue
        kept = set_aside_name(name, "before", now)
        try:
            store.rename(name, kept)
        except OSError as error:
            failure = f"can't set volume {name} aside: {error}. Correct that, or move its folder away."
            raise Conflict(" ".join([failure, *warnings])) from error
        log.warning("a volume is set aside", extra={"volume": name, "as": kept})
        warnings.append(f"Volume {name} may be stale, so its data is set aside as volume {kept}.")
    return warnings


def _is_copy(volume: Volume) -> bool:
    """Return whether a volume has data on this machine that a task could mount by name."""
    if volume.driver != "local" or volume.anonymous or volume.unusable or SET_ASIDE.fullmatch(volume.name):
        return False
    return is_local_device(volume.mount_options) if volume.mount_options else volume.path.exists()
