"""The deployer's part in a major upgrade of PostgreSQL (`shoal deploy --upgrade-database`). Pure.

The upgrade is carried out by the code that restores backups, and so counts as a *restore*. This restore
converts the data to the new version, or puts the old files back after a failure. The deployer waits
meanwhile. `manager.restores.upgrades` runs the restore and sets the `UpgradeState`.
"""

from collections.abc import Iterable, Iterator

from cluster.errors import Conflict
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.deployment import DeploymentStatus, UpgradeState
from cluster.objects.restore import undo_command
from cluster.volumes.set_aside import copy_name
from manager.data.location import is_replicated
from manager.data.upgrades import old_image
from manager.deployments.restored.undoable import is_undoable
from manager.store import Transaction, View
from manager.task_versions import image_id


def state_of(step: DeploymentStep) -> UpgradeState | None:
    """Return the state of the step's database upgrade, or None if the step upgrades no database."""
    return step.upgrade.state if step.upgrade else None


def is_upgraded(view: View, step: DeploymentStep) -> bool:
    """Return whether the step has upgraded a database, and the service has not returned to its old image."""
    service = view.get(Service, step.object_id) if state_of(step) is UpgradeState.SERVING else None
    return service is not None and image_id(service.spec.task_template.image) != old_image(step)


def is_before_upgrade(view: View, good: Deployment) -> bool:
    """Return whether a release after `good` made a database upgrade that is still in effect.

    A rollback to `good` would then be refused, because the old image cannot read the upgraded files.
    """
    later = (each for each in view.deployments_of(good.stack) if each.upgrades and each.number > good.number)
    return any(is_upgraded(view, step) for each in later for step in view.steps_of(each.id))


def upgraded_at(view: View, name: str) -> int:
    """Return the version of the cluster's state at which the named service's database was last upgraded.

    Return 0 if no upgrade is in effect.
    """
    steps = (step for step in view.steps_about(name) if is_upgraded(view, step))
    return max((step.since_version + 1 for step in steps), default=0)  # since_version precedes the write


def goes_back(release: Deployment) -> bool:
    """Return whether a release is being rolled back, or is still active but has been cancelled."""
    return release.status is DeploymentStatus.ROLLING_BACK or (
        release.status.active and bool(release.cancelled_by)
    )


def awaits_restore(view: View, release: Deployment) -> bool:
    """Return whether the deployer must pause an active release because of a database upgrade.

    The release pauses while the upgrade is in one of these states:

    - MOVING: the data is being converted to the new version.
    - RETURNING: the old files are being put back.
    - MOVED (converted, but not yet in use), if the release is being rolled back or has been cancelled.

    The database serves no clients in these states, so a failure of another service would say nothing about
    the release.
    """
    if not (release.upgrades and release.status.active):
        return False
    states = set(map(state_of, view.steps_of(release.id)))
    is_undecided = UpgradeState.MOVED in states and goes_back(release)
    return is_undecided or not states.isdisjoint((UpgradeState.MOVING, UpgradeState.RETURNING))


def activity(view: View, step: DeploymentStep) -> str:
    """Return a status text for a step's database upgrade, or "" to show the step's ordinary progress.

    There is a text while the data is being converted, while the old files are being put back, and while the
    upgrade waits for an unrelated restore to finish.
    """
    restore = cluster.restore if (cluster := view.cluster()) else None
    if step.upgrade is None or restore is None:
        return ""
    version, state = f"PostgreSQL {step.upgrade.old_version}", step.upgrade.state
    if restore.upgrade != step.id:
        waits = state in (UpgradeState.PLANNED, UpgradeState.RETURNING)
        return "waits for a restore to finish (see `shoal restore status`)" if waits else ""
    if state is UpgradeState.RETURNING:
        return f"returns to its files of {version}" + (f", but {restore.waits}" if restore.waits else "")
    return f"is stopped while its data moves from {version}" if state is UpgradeState.MOVING else ""


def check_reversion(now: View, tx: Transaction, version: int) -> None:
    """Raise Conflict if `shoal rollback --to VERSION` would run an old image on upgraded database files.

    `now` is the state before the rollback, and `tx` holds the rollback's writes.
    """
    for old, new in tx.written():
        if not (isinstance(old, Service) and isinstance(new, Service)):
            continue
        changes_image = image_id(new.spec.task_template.image) != image_id(old.spec.task_template.image)
        if changes_image and upgraded_at(now, old.spec.name) > version:
            later = [step for step in now.steps_about(old.spec.name) if step.since_version >= version]
            raise Conflict(
                f"the data of service {old.spec.name} has been upgraded since then, and the earlier image "
                f"cannot read it. {way_to_old_files(now, later)}"
            )


def way_to_old_files(view: View, steps: Iterable[DeploymentStep]) -> str:
    """Return a sentence that tells the user how to get back the data from before a database upgrade.

    The sentence names the undo command if an upgrade in `steps` can still be undone, and otherwise advises
    restoring a backup.
    """
    stamps = (step.upgrade.stamp for step in steps if step.upgrade)
    if stamp := min((each for each in stamps if is_undoable(view, each)), default=""):
        return f"To return to the data from before the upgrade, run `{undo_command(stamp)}`"
    return "To return to the earlier version, restore the stack from a backup made before the upgrade"


def closing_lines(view: View, release: Deployment) -> Iterator[str]:
    """Yield the lines to print after a release for each database that it has upgraded.

    The lines give the upgrade's warnings, and the commands to return to the old files or to delete them.
    """
    for step in view.steps_of(release.id) if release.upgrades else ():
        if (upgrade := step.upgrade) is not None and upgrade.state is UpgradeState.SERVING:
            yield from (f"warning: service {step.name}: {note}" for note in upgrade.notes)
            yield (
                f"The files of PostgreSQL {upgrade.old_version} are kept. To return to them and to the "
                f"previous release, without the later writes, run `{undo_command(upgrade.stamp)}`."
            )
            name, stamp = upgrade.volume, upgrade.stamp
            copy = f"--set-aside {stamp} {name}" if is_replicated(view, name) else copy_name(name, stamp)
            yield f"When you no longer need them, run `shoal volume rm {copy}`."
