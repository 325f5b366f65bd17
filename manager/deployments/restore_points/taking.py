"""Requests the backup before a release, and makes the deployment wait until the backup is stored. Pure.

The request joins the cluster's ordinary queue of backups. So a manager takes the backup like any other, and
the user who deploys needs no permission to take backups.
"""

from dataclasses import dataclass

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.ids import new_id
from cluster.objects import Deployment
from cluster.objects.backup import CANCELLED, GAVE_WAY, ID_LENGTH, NOT_SET_UP, BackupRun, Backups
from cluster.objects.deployment import DeploymentStatus, RestorePoint, Stage, StepState
from manager.backup.schedule import BROKEN_OFF, can_run
from manager.controller.plan import Change, Plan
from manager.deployments.context import Context
from manager.deployments.kinds import pulls
from manager.explain.formatting import host
from manager.store import Transaction, View

ATTEMPTS = 3
"""The total number of attempts at a restore point's backup that is interrupted, as when its manager fails."""


def backups_of(view: View) -> Backups | None:
    """Return the cluster's backup settings and state, or None if backups are not set up."""
    return cluster.backups if (cluster := view.cluster()) else None


def awaits_backup(view: View, deployment: Deployment, now: int) -> bool:
    """Return whether a deployment has pulled its images, and must now wait for its restore point."""
    return _wants_backup(deployment) and all(
        step.state is StepState.APPLIED and pulls.standing(view, step, now).progress is Progress.DONE
        for step in view.steps_of(deployment.id)
        if step.stage is Stage.PULL
    )


def _wants_backup(deployment: Deployment) -> bool:
    goes_on = deployment.status is DeploymentStatus.RUNNING and not deployment.cancelled_by
    return goes_on and deployment.restore_point is not None and not deployment.restore_point.stored


def take_backup(view: View, context: Context) -> Plan:
    """Return the next write for a deployment that waits for its restore point.

    The write queues the backup, retries an interrupted one, or records the result. While the backup runs,
    there is no write.
    """
    deployment, backups, plan = context.deployment, backups_of(view), Plan()
    point = deployment.restore_point
    assert point is not None
    error = _result(backups, point) if backups and point.backup else None
    if backups and error == "":
        unsaved = next(run.left_out for run in backups.restore_points if run.id == point.backup)
        plan.do(SetRestorePoint(deployment, replace(point, stored=True, unsaved=unsaved)))
    elif obstacle := _obstacle(view, backups):
        plan.do(SetRestorePoint(deployment, replace(point, error=obstacle)))
    elif not point.backup or (error in (BROKEN_OFF, GAVE_WAY) and point.attempts < ATTEMPTS):
        run = BackupRun(id=new_id(context.rng)[:ID_LENGTH], stack=deployment.stack, needs=point.volumes)
        plan.do(SetRestorePoint(deployment, replace(point, backup=run.id, attempts=point.attempts + 1), run))
    elif error:
        plan.do(SetRestorePoint(deployment, replace(point, error=error)))
    return plan


def _result(backups: Backups, point: RestorePoint) -> str | None:
    """Return the backup's outcome: its error, "" if it succeeded, or None while it is queued or running."""
    if any(run and run.id == point.backup for run in (backups.running, *backups.asked)):
        return None
    return next((run.error for run in backups.restore_points if run.id == point.backup), CANCELLED)


def _obstacle(view: View, backups: Backups | None) -> str:
    if backups is None or backups.paused:
        return NOT_SET_UP
    if (pinned := backups.settings.node_id) and not can_run(view, pinned):
        return f"the backup folder is on node {host(view, pinned)}, which is down or is not a manager"
    return ""


def drop_needless_runs(view: View, newest: Deployment) -> Plan:
    """Return the writes that cancel a stack's restore-point backups for which no deployment waits any more.

    An example is the backup of a deployment that `shoal cancel` has ended.
    """
    plan, point = Plan(), newest.restore_point
    awaited = point.backup if point and _wants_backup(newest) else ""
    if (backups := backups_of(view)) is not None:
        for run in filter(None, (backups.running, *backups.asked)):
            if run.stack == newest.stack and run.id != awaited and not run.cancelled:
                plan.do(CancelRun(run.id))
    return plan


@dataclass(frozen=True)
class SetRestorePoint(Change):
    """A change that stores the state of a deployment's restore point, and queues the backup `run`, if any.

    If the restore point has an error, the deployment is set to roll back.
    """

    deployment: Deployment
    point: RestorePoint
    run: BackupRun | None = None

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the deployment has changed since this write was planned, as by being cancelled."""
        stored = tx.get(Deployment, self.deployment.id)
        return stored is None or stored.version != self.deployment.version

    def apply(self, tx: Transaction) -> None:
        """Store the restore point in the deployment, and add `run`, if any, to the queue of backups."""
        deployment = replace(self.deployment, restore_point=self.point)
        if self.point.error:  # the rollback has work to do only if a canary's release was superseded
            message = "the backup before this release has failed"
            deployment = replace(deployment, status=DeploymentStatus.ROLLING_BACK, message=message)
        tx.update(deployment)
        if self.run is not None and (cluster := tx.cluster()) and (backups := cluster.backups):
            tx.update(replace(cluster, backups=replace(backups, asked=(*backups.asked, self.run))))

    def __str__(self) -> str:
        return f"release {self.deployment.number}: restore point {self.point.backup}"


@dataclass(frozen=True)
class CancelRun(Change):
    """A change that removes a backup from the queue, or marks it as cancelled if it is already running."""

    run_id: str

    def apply(self, tx: Transaction) -> None:
        """Remove the backup from the queue, or mark the running backup as cancelled."""
        if (cluster := tx.cluster()) is None or (backups := cluster.backups) is None:
            return
        running, asked = backups.running, tuple(run for run in backups.asked if run.id != self.run_id)
        if running is not None and running.id == self.run_id:
            running = replace(running, cancelled=True)
        tx.update(replace(cluster, backups=replace(backups, running=running, asked=asked)))

    def __str__(self) -> str:
        return f"cancel backup {self.run_id}"
