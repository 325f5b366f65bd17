"""Brings a node's data root into today's form, before shoald reads it.

All steps run at every start, because the previous version may have run in between. A step returns nothing
where it finds no old form, and orders its changes so that it can go on after any of them. The previous
version must be able to start on what a step writes.
"""

import logging
from collections.abc import Callable, Sequence
from itertools import product
from pathlib import Path

from cluster.errors import Conflict
from worker.migrations import last_version
from worker.migrations.changes import Change
from worker.migrations.forwarding import claim_forwarding_of_unknown_origin
from worker.migrations.images import close_images_of_unknown_login, drop_tags_that_are_ids
from worker.migrations.mount_points import record_mount_points
from worker.migrations.replicated_folders import record_replicated_folders
from worker.migrations.unlimited_logs import keep_unlimited_logs

log = logging.getLogger("shoal.migrations")

Step = Callable[[Path], Sequence[Change]]
"""A step reads the data root, and returns what is to change there."""

STEPS: tuple[Step, ...] = (
    record_replicated_folders,
    record_mount_points,
    keep_unlimited_logs,
    drop_tags_that_are_ids,
    close_images_of_unknown_login,
)
EXEC_ROOT_STEPS: tuple[Step, ...] = (claim_forwarding_of_unknown_origin,)


def migrate(data_root: Path, exec_root: Path) -> None:
    """Run all steps. The caller holds the lock of the data root.

    Raises:
        Conflict: this version can't take the node over; nothing was changed.
        OSError: a step could not be completed; the next call goes on.
    """
    if why := last_version.refusal(data_root, exec_root):
        raise Conflict(why)
    for step, root in (*product(STEPS, [data_root]), *product(EXEC_ROOT_STEPS, [exec_root])):
        if changes := step(root):
            log.info("migrating the data root", extra={"step": step.__name__, "changes": len(changes)})
        for change in changes:
            change.apply()
    try:
        for change in last_version.note_format(data_root):
            change.apply()
    except OSError as error:  # a full disk must not keep the node down
        log.warning("the data root's format is not recorded: %s", error)
