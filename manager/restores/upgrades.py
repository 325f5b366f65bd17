"""Runs a database's upgrade to a new major version, as a restore within a release.

The restore has two steps, and *holds* the database (keeps its service stopped) until both are done:

1. Write the volume. The files come not from a backup, but from temporary servers of the old and the new
   version, which run as one-off tasks.
2. Wait until the deployer has given the service its new spec.

An abort likewise ends by waiting for the old spec. So neither version of the server starts on the other
version's files.

`UpgradeState` tells the deployer how far the restore is (`manager.deployments.database_upgrades`):

    PLANNED → MOVING → MOVED → SERVING
                 ↘       ↓
                 RETURNING → RETURNED

Invariant: Shoal puts the old files back automatically only while the restore holds the database. Once the
hold ends, clients can reach the new server even before its task is ready. Putting the old files back could
then lose acknowledged writes.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep, Node, Service, Task
from cluster.objects.deployment import DatabaseUpgrade, DeploymentStatus, StepState, UpgradeState
from cluster.objects.restore import UPGRADED, Restore, RestoreStep, StepKind
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from cluster.system.wall_clock import is_recent
from manager.backup import holds
from manager.backup.schedule import before_restore, can_run
from manager.controller.plan import Change, Plan
from manager.data.node_names import names_in
from manager.deployments.database_upgrades import goes_back
from manager.deployments.judging.survey import forward
from manager.deployments.kinds.services import needs_undo
from manager.deployments.restore_points.taking import awaits_backup
from manager.orchestrator.readiness import readiness
from manager.replicated_volumes.users import services_naming
from manager.restores.origins import origin_of
from manager.restores.undoing import undoing
from manager.store import Transaction, View
from manager.task_versions import dirty

RETRY = 5 * SECOND
"""A failed attempt to put the old files back is repeated this much later."""
_MAX_TEXT, _MAX_NOTES = 1000, 30
_INTERRUPTED = "it was aborted, or interrupted by the loss of a node"


class Report(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A report from the manager that runs a database upgrade.

    It has an `error`, or `notes` on what was not carried over to the new version's files.
    """

    error: str = ""
    notes: tuple[str, ...] = ()


def note(tx: Transaction, report: Report) -> None:
    """Store the runner's report in the deployment step whose database is being upgraded.

    A report that arrives during the upgrade's abort is ignored, as it would only describe the abort's
    effects.
    """
    restore = cluster.restore if (cluster := tx.cluster()) else None
    step = tx.get(DeploymentStep, restore.upgrade) if restore and not restore.aborts else None
    if step is not None and step.upgrade is not None:
        notes = tuple(each[:_MAX_TEXT] for each in report.notes[:_MAX_NOTES])
        tx.update(replace(step, upgrade=replace(step.upgrade, error=report.error[:_MAX_TEXT], notes=notes)))


def must_wait(view: View, restore: Restore, step: RestoreStep) -> bool:
    """Return whether a step of a database upgrade's record has to wait.

    The SPECS step waits until the deployer has given the service and its pending tasks the new spec, or in an
    abort the old spec. The other steps wait until the one-off tasks that copy the data have ended.
    """
    own = view.get(DeploymentStep, restore.upgrade)
    release = view.get(Deployment, own.deployment_id) if own else None
    if own is None or own.upgrade is None or release is None:
        return False
    if step.kind is not StepKind.SPECS:
        return any(_one_offs(view, own))
    if not release.status.active or (service := view.get(Service, own.object_id)) is None:
        return not restore.aborts  # the record is about to be undone
    if not restore.aborts:
        is_written = own.state is StepState.APPLIED and not goes_back(release)
    else:
        is_undone = own.state in (StepState.UNDONE, StepState.STUCK) or not needs_undo(view, own)
        is_written = own.upgrade.state is UpgradeState.RETURNED and is_undone
    waiting = (task for task in view.tasks_of_service(service.id) if not task.desired_state.stops)
    return not is_written or any(dirty(service, task, None) for task in waiting if not task.node_id)


def decide(view: View, release: Deployment, now: int) -> Plan:
    """Return a plan that advances at most one of a release's database upgrades to its next state."""
    plan = Plan()
    for step in view.steps_of(release.id):
        if step.upgrade is not None and not plan.steps:
            _Decision(view, release, step, step.upgrade, now, plan).decide()
    return plan


@dataclass
class _Decision:
    view: View
    release: Deployment
    step: DeploymentStep
    upgrade: DatabaseUpgrade
    now: int
    plan: Plan

    def __post_init__(self) -> None:
        cluster = self.view.cluster()
        assert cluster is not None
        self._cluster, self._is_free = cluster, cluster.restore is None
        self._own = cluster.restore if cluster.restore and cluster.restore.upgrade == self.step.id else None

    def decide(self) -> None:
        state = self.upgrade.state
        if self._own is not None and self._own.aborts:
            self._return(self._own)
        elif self._own is not None:
            self._move(self._own)
        elif state is UpgradeState.PLANNED:
            self._begin()
        elif state is UpgradeState.MOVED:
            self._set(UpgradeState.SERVING)
        elif state in (UpgradeState.MOVING, UpgradeState.RETURNING):  # a user has dropped the record
            self._set(UpgradeState.RETURNED)

    def _begin(self) -> None:
        view, release, step = self.view, self.release, self.step
        is_running = release.status is DeploymentStatus.RUNNING and not release.cancelled_by
        if not (is_running and self._is_free) or awaits_backup(view, release, self.now):
            return
        if step not in forward(view, release, self.now).due:
            return
        users = {each.spec.name for each in services_naming(view, self.upgrade.volume)} - {step.name}
        held, host = (step.name, *sorted(users)), names_in(view).get(self.upgrade.node_id, "")
        steps = (
            RestoreStep(
                kind=StepKind.VOLUME, name=self.upgrade.volume, host=host, source=UPGRADED, services=held
            ),
            RestoreStep(kind=StepKind.SPECS, name=release.stack, services=held),
        )
        record = Restore(subject=f"service {step.name}", backup="", steps=steps, upgrade=step.id)
        # `shoal restore undo` takes the whole release back, as the old data lacks its migrations.
        origin = replace(origin_of(view, record, self.now), version=release.created_version - 1)
        self.upgrade = replace(self.upgrade, stamp=origin.stamp)
        self._set(UpgradeState.MOVING, replace(record, origin=origin))

    def _move(self, record: Restore) -> None:
        has_failed = record.waits or self.step.state is StepState.FAILED
        is_given_up = goes_back(self.release) or not self.release.status.active
        if all(each.done for each in record.steps):
            if self.upgrade.state is not UpgradeState.SERVING:
                self._set(UpgradeState.SERVING)
        elif has_failed or is_given_up or record.steps[0].is_given_up:
            self._set(UpgradeState.RETURNING, undoing(self.view, record))
        elif record.steps[0].done and self.upgrade.state is UpgradeState.MOVING:
            self._set(UpgradeState.MOVED)

    def _return(self, record: Restore) -> None:
        state = self.upgrade.state
        if state not in (UpgradeState.RETURNING, UpgradeState.RETURNED):
            self._set(UpgradeState.RETURNING)
        elif state is UpgradeState.RETURNING and all(each.done for each in record.steps if each.copy):
            self._set(UpgradeState.RETURNED)
        elif record.waits and (not record.runner or any(e.failed and not e.done for e in record.steps)):
            if is_recent(self._cluster.updated_at, self.now, RETRY):
                self.plan.wake(self._cluster.updated_at + RETRY, RETRY)
            else:
                steps = tuple(each if each.done else replace(each, failed=False) for each in record.steps)
                self._set(state, replace(record, steps=steps))

    def _set(self, state: UpgradeState, record: Restore | None = None) -> None:
        if record is not None:  # an empty run lets the runner take the record up when it is idle
            record = replace(record, run="", waits="", runner=self._runner())
        upgrade = replace(self.upgrade, state=state)
        self.plan.do(SetUpgrade(self.release, self.step, upgrade, self._cluster.restore, record, self.now))

    def _runner(self) -> str:
        """Return the id of the manager that is to run the upgrade.

        A manager that is up is preferred, and among those the one whose node has the database's volume.
        """
        managers = (node for node in self.view.all(Node) if can_run(self.view, node.id))
        ranked = (
            (e.status.state is not NodeState.READY, e.id != self.upgrade.node_id, e.id) for e in managers
        )
        return min(ranked, default=(True, True, self.upgrade.node_id))[2]


@dataclass(frozen=True)
class SetUpgrade(Change):
    """A change that stores a database upgrade's next state in its deployment step.

    `before` is the cluster's restore record at the time of the decision. `record`, if given, replaces it, and
    the services that wait for an unfinished step of `record` have their tasks stopped.
    """

    release: Deployment
    step: DeploymentStep
    upgrade: DatabaseUpgrade
    before: Restore | None
    record: Restore | None
    now: int

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the release, its step or the restore record has changed since the decision."""
        cluster = tx.cluster()
        stored = tx.get(Deployment, self.release.id), tx.get(DeploymentStep, self.step.id)
        return cluster is None or cluster.restore != self.before or stored != (self.release, self.step)

    def apply(self, tx: Transaction) -> None:
        """Store the upgrade's state. Store `record` too, if given, and stop the services that wait for it.

        If the upgrade is being aborted, stop its temporary database servers, and mark its deployment step as
        failed unless the release is cancelled or no longer running.
        """
        step, state = replace(self.step, upgrade=self.upgrade), self.upgrade.state
        is_undone = state in (UpgradeState.RETURNING, UpgradeState.RETURNED)
        if is_undone and self.release.status is DeploymentStatus.RUNNING and not self.release.cancelled_by:
            why = self.upgrade.error or (self.before and self.before.waits) or _INTERRUPTED
            error = step.error or f"the upgrade of service {step.name} has failed: {why}"
            step = replace(step, state=StepState.FAILED, error=error)
        tx.update(step)
        if self.record is not None and (cluster := tx.cluster()) is not None:
            backups = before_restore(cluster.backups, self.now)
            tx.update(replace(cluster, restore=self.record, backups=backups))
            for task in [
                each for name in sorted(self.record.held) for each in holds.stopped(tx, name, self.record)
            ]:
                tx.update(task)
        for task in list(_one_offs(tx, step)) if is_undone else ():
            if not task.desired_state.stops:
                tx.update(
                    replace(task, desired_state=TaskState.SHUTDOWN, stopped_because="the upgrade is undone")
                )
        if state in (UpgradeState.MOVED, UpgradeState.RETURNED):
            self._excuse_crashes(tx)

    def _excuse_crashes(self, tx: Transaction) -> None:
        """Keep the crashes that the release's other services have had so far from failing the release.

        Those services may have crashed only because their database was stopped. Each one's present crash
        count is stored in its deployment step, so that only later crashes count.
        """
        for step in tx.steps_of(self.release.id):
            service = tx.get(Service, step.object_id) if step.id != self.step.id else None
            if (
                service is not None
                and (crashes := readiness(tx, service, now=self.now).crashes) > step.crashes
            ):
                tx.update(replace(step, crashes=crashes))

    def __str__(self) -> str:
        return f"release {self.release.number}: the upgrade of {self.step.name} is {self.upgrade.state}"


def _one_offs(view: View, step: DeploymentStep) -> Iterator[Task]:
    """Yield the unfinished one-off tasks that run the old and the new database server to copy the data.

    Tasks on nodes that are down or removed are left out.
    """
    for task in view.one_offs():
        is_own = task.service_id == step.object_id and task.one_off is not None and task.one_off.for_restore
        node = view.get(Node, task.node_id)
        if is_own and node and node.status.state is not NodeState.DOWN and not task.status.state.terminal:
            yield task
