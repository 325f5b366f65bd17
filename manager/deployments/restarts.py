"""Decides when a deployment restarts a service whose spec is otherwise unchanged. Pure.

A service is restarted if its tasks have ended, or if a dependency declared with `restart: true` has changed.

Such changes are tracked in *revision labels*. A changed dependency gets a higher number in its label
`REVISION`. The write that restarts a dependent copies that number to one of the dependent's `SEEN` labels. So
if a deployment stops between the two writes, the next deployment finds that the numbers differ, and makes the
restart.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.depends_on import COMPLETED, Dependency, whole_name
from cluster.extensions.keep_files import RESTART_STEP, keeps_files
from cluster.objects import DeploymentStep, JobStatus, Service, Task
from cluster.spec import ServiceSpec
from cluster.spec.stored_form import with_defaults
from cluster.states import RestartCondition
from cluster.values.quantities import whole
from cluster.values.stack_label import REVISION, SEEN
from manager.orchestrator.jobs.job import is_job, of_iteration
from manager.orchestrator.readiness import readiness
from manager.orchestrator.replicated import is_replicated, replicas
from manager.orchestrator.snapshot import update_paused
from manager.orchestrator.start_order import standing
from manager.profile import Role, profile
from manager.store import View

CRON_RETRIES = 3
"""How often a cron job in a safe stack retries a failed run if its file asks for unlimited restarts."""


def continued(spec: ServiceSpec, stored: ServiceSpec | None) -> ServiceSpec:
    """Return `spec` with the restart counter (`force_update`) and the revision labels of the `stored` spec.

    An unchanged service then compares as equal to its stored spec. If `stored` is None, revision labels are
    dropped.
    """

    def is_revision(label: str) -> bool:
        return label == REVISION or label.startswith(SEEN)

    labels = {key: value for key, value in (spec.labels or {}).items() if not is_revision(key)}
    if stored is None:
        return replace(spec, labels=labels)
    labels |= {key: value for key, value in (stored.labels or {}).items() if is_revision(key)}
    template = replace(spec.task_template, force_update=stored.task_template.force_update)
    return replace(spec, labels=labels, task_template=template)


def is_only_restarted(step: DeploymentStep) -> bool:
    """Return whether a step changes only a service's restart counter and revision labels.

    The result is False for a migration.
    """
    if step.service is None or step.before is None or step.migration:
        return False
    return with_defaults(continued(step.service, step.before.spec)) == with_defaults(step.before.spec)


def forced(spec: ServiceSpec, step: int = 1) -> ServiceSpec:
    """Return the spec with `force_update` raised by `step`, so that all tasks are replaced.

    The size of the increase is a signal. With a `step` of 1, the new tasks get fresh containers. With
    `RESTART_STEP`, the new containers get the files of the old ones.
    """
    template = spec.task_template
    return replace(spec, task_template=replace(template, force_update=template.force_update + step))


def restarted(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with `force_update` raised so that its tasks restart.

    The new containers get the old containers' files if the service is set to keep its files and is not a job.
    """
    keeps = keeps_files(spec.labels) and not is_job(Service(id="", spec=spec))
    return forced(spec, RESTART_STEP if keeps else 1)


def revised(spec: ServiceSpec, old: Service) -> ServiceSpec:
    """Return the spec with a `REVISION` label higher than any that the service `old` has ever had.

    The higher number makes dependents with `restart: true` restart. It also exceeds numbers that a rollback
    has since reverted, because dependents may have stored those.
    """
    return labelled(spec, {REVISION: str(max(_number(old.spec, REVISION) + 1, old.version))})


def labelled(spec: ServiceSpec, labels: Mapping[str, str]) -> ServiceSpec:
    """Return the spec with `labels` added to its own labels."""
    return replace(spec, labels={**(spec.labels or {}), **labels})


def unseen(view: View, spec: ServiceSpec, dependencies: Iterable[Dependency]) -> dict[str, str]:
    """Return the labels to set on a service for dependencies with `restart: true` that have changed.

    Each label records the dependency's current revision. A result that is not empty means that the service is
    due for a restart.
    """
    revisions = {
        SEEN + name: _number(other.spec, REVISION)
        for name, _, other in _restarting_dependencies(view, spec, dependencies)
    }
    return {label: str(number) for label, number in revisions.items() if number > _number(spec, label)}


def _began_after(view: View, job: Service, task: Task) -> bool:
    """Return whether the job's current run began after `task` was created.

    Timestamps decide, unless they contradict the order of writes in the store. Then a clock was wrong, and
    the order of writes decides.
    """
    run = (each for each in view.tasks_of_service(job.id) if of_iteration(job, each))
    first = min(run, key=lambda each: each.created_version, default=task)
    if (first.created_version - task.created_version) * (first.created_at - task.created_at) < 0:
        return first.created_version > task.created_version
    return task.created_at < (job.job_status or JobStatus()).last_execution


def follows_run(view: View, service: Service, dependencies: Iterable[Dependency]) -> bool:
    """Return whether a service must restart because a migration has run again since its tasks were created.

    Only migrations on which the service depends with `restart: true` count.
    """
    newest = max(view.tasks_of_service(service.id), key=lambda task: task.created_version, default=None)
    return newest is not None and any(
        condition == COMPLETED and _began_after(view, other, newest) and readiness(view, other, COMPLETED).met
        for _, condition, other in _restarting_dependencies(view, service.spec, dependencies)
    )


def has_ended(view: View, service: Service) -> bool:
    """Return whether a service has had tasks, and all of them have ended or are stopping.

    The result is False for a job, and for a service that is scaled to zero. For a service that a user has
    stopped (`Service.stopped`), the result is True only if the service had run to completion
    (`has_finished`).
    """
    if service.stopped:
        return not is_job(service) and has_finished(view, service)
    if is_job(service) or (is_replicated(service) and not replicas(service)):
        return False
    tasks = view.tasks_of_service(service.id)
    return bool(tasks) and all(task.status.state.terminal or task.desired_state.stops for task in tasks)


def has_finished(view: View, service: Service) -> bool:
    """Return whether a service has run to its end, and has no cron schedule that would run it again.

    A job has finished if it completed, or failed with no retries left. Any other service must have completed,
    and must not be declared to have a role other than job (`stated_role`).
    """
    met, failed = standing(view, replace(service, stopped=False), COMPLETED)
    may_finish = profile(view, service).stated_role in (None, Role.JOB)
    is_done = (met or bool(failed)) if is_job(service) else met and may_finish
    return SCHEDULE not in (service.spec.labels or ()) and is_done


def lacks_tasks(view: View, service: Service, now: int) -> bool:
    """Return whether a service that is not a job has a failed task that will not be replaced.

    A deployment restarts such a service. The result is False while an update of the service is running or
    paused, because a restart would then replace the remaining good tasks with the failing version.
    """
    if is_job(service) or service.updating or update_paused(service):
        return False
    return bool(readiness(view, service, now=now).failed)


def retries_for_ever(spec: ServiceSpec) -> bool:
    """Return whether the spec is a cron job with unlimited restarts, as `restart: always` gives."""
    policy = spec.task_template.restart_policy
    endless = policy is not None and policy.condition == RestartCondition.ANY and not policy.max_attempts
    return endless and SCHEDULE in (spec.labels or ())


def with_cron_retries(spec: ServiceSpec) -> ServiceSpec:
    """Return a cron job's spec with its restarts limited to `CRON_RETRIES`, so that a failing run ends."""
    template = spec.task_template
    assert template.restart_policy is not None
    policy = replace(template.restart_policy, max_attempts=CRON_RETRIES)
    return replace(spec, task_template=replace(template, restart_policy=policy))


def _restarting_dependencies(
    view: View, spec: ServiceSpec, dependencies: Iterable[Dependency]
) -> list[tuple[str, str, Service]]:
    return [
        (each.name, each.condition, other)
        for each in dependencies
        if each.restart and (other := view.by_name(Service, whole_name(spec, each.name)))
    ]


def _number(spec: ServiceSpec, label: str) -> int:
    return whole((spec.labels or {}).get(label) or "0") or 0
