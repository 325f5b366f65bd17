"""Runs migrations again after a restore has replaced their data with data from before their last run. Pure.

Such a job is marked as *undone*, because the work of its last run is lost. Any new run clears the mark. If
the restore must not run the job (see `why_left`), the mark stays. The job is then reported among the
cluster's problems, and runs with the next deployment that includes it.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.api.restore import MigrationReport, MigrationState
from cluster.extensions.depends_on import COMPLETED, depends_on, whole_name
from cluster.objects import Deployment, DeploymentStep, JobStatus, Service, Task
from cluster.objects.deployment import DeploymentStatus
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.states import TaskState
from cluster.volumes.task_data import data_of_spec
from manager.deployments.members import runs_once
from manager.deployments.releases import history, in_force
from manager.orchestrator.jobs.job import is_job, is_repeated, is_undone, next_execution, of_iteration
from manager.orchestrator.readiness import failure_text, readiness
from manager.orchestrator.replicated import is_replicated, replicas
from manager.orchestrator.snapshot import held
from manager.store import Transaction, View
from manager.store.service_keys import awaited_key
from manager.store.tables import stack_of

_GIVEN_UP = (
    DeploymentStatus.FAILED,
    DeploymentStatus.CANCELLED,
    DeploymentStatus.ROLLING_BACK,
    DeploymentStatus.ROLLED_BACK,
)


def stacks_of(view: View, steps: Sequence[RestoreStep]) -> list[str]:
    """Return the sorted names of the stacks whose data these restore steps replace."""
    services = (view.by_name(Service, name) for step in steps for name in _users(step))
    return sorted({stack_of(each) for each in services if each is not None} - {""})


def newly_done(before: Restore, after: Restore) -> list[RestoreStep]:
    """Return the steps of a restore that were completed between its two states `before` and `after`."""
    open_before = {(step.kind, step.name, step.host) for step in before.steps if not step.done}
    return [step for step in after.steps if step.done and (step.kind, step.name, step.host) in open_before]


def follow(tx: Transaction, stack: str, taken: Sequence[RestoreStep], restore: Restore, now: int) -> None:
    """Mark the stack's jobs whose work a restore has just wiped out, and rerun the marked jobs when due.

    `taken` has the steps of `restore` that have just finished. A job is marked as undone if one of those
    steps replaced its data with data that lacks the job's last run.

    A marked job is rerun once all its data is restored, unless `why_left` gives a reason not to. The new runs
    start in one transaction, so that each job waits for the new runs of its dependencies.
    """
    for job in _jobs(tx, stack):
        if any(_undoes(tx, step, job) for step in taken):
            status = replace(job.job_status or JobStatus(), undone_by=restore.backup)
            tx.update(replace(job, job_status=status))
    undone = filter(is_undone, _jobs(tx, stack))
    due = [job for job in undone if _has_its_data(tx, job, restore) and not why_left(tx, job)]
    for job in due:
        tx.update(replace(job, job_status=replace(next_execution(job, now), after_restore=True)))
        for server in _awaiting(tx, job):
            if not is_job(server):
                tx.update(replace(server, may_start=None))


def held_back(view: View, name: str) -> Iterator[Task]:
    """Set `held` on copies of the named service's unassigned tasks, and yield the copies for storing.

    A task with `held` set does not start until its dependencies are ready. So it cannot start on restored
    data before a migration has run again. Nothing is yielded unless the service must wait for a dependency.
    """
    service = view.by_name(Service, name)
    if service is None or not held(service):
        return
    for task in view.tasks_of_service(service.id):
        if task.status.state < TaskState.ASSIGNED and not (task.held or task.desired_state.stops):
            yield replace(task, held=True)


def reports(view: View, steps: Sequence[RestoreStep]) -> Iterator[MigrationReport]:
    """Yield a status report for each job whose work these restore steps will undo or have undone.

    A report says whether the job will run again, or how its new run is going. A job comes after its
    dependencies.
    """
    for stack in stacks_of(view, steps):
        for job in _jobs(view, stack):
            own = [step for step in steps if _works_on(view, job, step)]
            coming = [step for step in own if not step.done]
            if own and (is_undone(job) or any(_undoes(view, step, job) for step in coming)):
                reason = why_left(view, job)
                state = MigrationState.LEFT if reason else MigrationState.DUE
                yield MigrationReport(job.spec.name, state, reason)
            elif own and not coming and is_repeated(job):
                yield _report_of_run(view, job)


def _report_of_run(view: View, job: Service) -> MigrationReport:
    name, run = job.spec.name, readiness(view, job, COMPLETED)
    if run.met:
        return MigrationReport(name, MigrationState.DONE)
    if run.failed:
        state = MigrationState.FAILED if is_required(view, job) else MigrationState.SKIPPED
        return MigrationReport(name, state, failure_text(view, job, run))
    is_at_work = any(task.running for task in view.tasks_of_service(job.id))
    return MigrationReport(name, MigrationState.RUNNING if is_at_work else MigrationState.WAITING, run.text)


def is_required(view: View, job: Service) -> bool:
    """Return whether some service waits for the job to complete. A wait with `required: false` is ignored."""
    return any(_awaiting(view, job, only_required=True))


def left_text(name: str, reason: str) -> str:
    """Return the message that tells the user why a restore does not run the job `name` again."""
    return (
        f"job {name} has not run on the restored data. The restore does not run it because {reason}. The "
        "next deployment that includes the job will run it"
    )


def why_left(view: View, job: Service) -> str:
    """Return why a restore must not run a job again, or "" if the restore may run it."""
    if not any(_awaiting(view, job)):
        return "no service waits for it"
    servers = [each for each in view.of_stack(Service, stack_of(job)) if not is_job(each)]
    if servers and all(each.stopped for each in servers):  # a stop passes over the jobs that are done
        return "its stack is stopped"
    for needed in with_dependencies(view, job, only_required=True):
        subject = "it" if needed is job else f"its dependency {needed.spec.name}"
        if is_switched_off(needed):
            return f"{subject} is stopped"
        if runs_once(needed.spec) and _is_taken_back(view, needed):
            return f"{subject} belongs to a release that failed or was rolled back"
    return ""


def is_switched_off(service: Service) -> bool:
    """Return whether a service is stopped, or scaled to zero."""
    return service.stopped or (is_replicated(service) and not replicas(service))


def _is_taken_back(view: View, job: Service) -> bool:
    """Return whether a job's current version comes from a release that failed or is no longer in effect.

    Rollbacks do not revert jobs, so a job can be newer than the stack's other services. Running that job
    again could repeat the very damage that the restore is meant to repair.
    """
    releases = [each for each in history(view, stack_of(job)) if not _is_failed_retry(view, each)]
    running = in_force(releases)
    by_number = {each.number: each for each in releases}
    while running is not None and running.restores in by_number:
        running = by_number.pop(running.restores)
    if running is None:
        return False
    if running.policy.is_restore and all(step.object_id != job.id for step in view.steps_of(running.id)):
        return True
    writer = next((each for each in releases if _has_written(view, each, job)), None)
    if (
        writer is not None
        and writer.status in _GIVEN_UP
        and not is_repeated(job)
        and readiness(view, job, COMPLETED).failed
    ):
        return True
    if writer is running:
        return running.status in _GIVEN_UP
    return writer is not None and writer.number > running.number


def _is_failed_retry(view: View, release: Deployment) -> bool:
    """Return whether a release was an unsuccessful attempt to redeploy the same containers, as in a restart.

    All of these must hold:

    - The release was deployed from Compose files, and failed, was cancelled or was rolled back.
    - It updated at least one service, and created none.
    - It changed no service's container spec.
    """
    if release.status not in _GIVEN_UP or not release.policy.from_files:
        return False
    changed = [step for step in view.steps_of(release.id) if step.service and step.changed]
    return bool(changed) and all(map(_keeps_its_container, changed))


def _keeps_its_container(step: DeploymentStep) -> bool:
    if step.before is None or step.service is None:
        return False
    return step.before.spec.task_template.container_spec == step.service.task_template.container_spec


def _has_written(view: View, release: Deployment, job: Service) -> bool:
    return any(step.object_id == job.id and step.changed and step.since for step in view.steps_of(release.id))


def _jobs(view: View, stack: str) -> list[Service]:
    """Return a stack's jobs that run once, each after the jobs that it depends on.

    Sorting by the number of direct and indirect dependencies gives that order.
    """
    jobs = (each for each in view.of_stack(Service, stack) if runs_once(each.spec))
    return sorted(jobs, key=lambda job: (len(with_dependencies(view, job)), job.spec.name))


def _users(step: RestoreStep) -> tuple[str, ...]:
    """Return the names of the services whose data a restore step replaces."""
    if step.kind is StepKind.DUMP:
        return (step.target or step.name,)
    return step.services if step.kind is StepKind.VOLUME else ()


def _works_on(view: View, job: Service, step: RestoreStep) -> bool:
    """Return whether a job may write the data that a restore step replaces, directly or through a dependency.

    A job that depends on no server and mounts no data is assumed to use any server of its stack.
    """
    reached = with_dependencies(view, job)
    if all(map(is_job, reached)) and not data_of_spec(job.id, job.spec):
        return stack_of(job) in stacks_of(view, [step])
    return any(each.spec.name in _users(step) for each in reached)


def _undoes(view: View, step: RestoreStep, job: Service) -> bool:
    """Return whether a restore step makes a job's last run void, so that the job needs to run again.

    That is so if the step replaces the job's data with data from before that run, or with data from another
    stack.
    """
    if not _works_on(view, job, step):
        return False
    run = readiness(view, replace(job, stopped=False), COMPLETED)
    if not run.met and is_repeated(job):  # an earlier restore still owes this run
        return True
    if not run.met and (not run.failed or why_left(view, job)):
        return False
    began = (job.job_status or JobStatus()).last_execution
    ends = [task.status.timestamp for task in view.tasks_of_service(job.id) if of_iteration(job, task)]
    return bool(step.target) or max([began, *ends]) >= step.as_of


def _has_its_data(view: View, job: Service, restore: Restore) -> bool:
    own = [step for step in restore.steps if _works_on(view, job, step)]
    return bool(own) and all(step.done for step in own) and job.spec.name not in restore.held


def with_dependencies(view: View, job: Service, *, only_required: bool = False) -> list[Service]:
    """Return a list of the service `job`, followed by all its direct and indirect dependencies.

    With `only_required`, dependencies with `required: false` are not followed.
    """
    found, seen = [job], {job.id}
    for dependent in found:  # the list grows
        for dependency in depends_on(dependent.spec.labels):
            other = view.by_name(Service, whole_name(dependent.spec, dependency.name))
            if other is not None and other.id not in seen and (dependency.required or not only_required):
                seen.add(other.id)
                found.append(other)
    return found


def _awaiting(view: View, job: Service, *, only_required: bool = False) -> list[Service]:
    """Return the services that wait for a job to complete."""
    return [
        other
        for other in view.services_with(awaited_key(job.spec.name))
        for dependency in depends_on(other.spec.labels)
        if whole_name(other.spec, dependency.name) == job.spec.name
        and dependency.condition == COMPLETED
        and (dependency.required or not only_required)
    ]
