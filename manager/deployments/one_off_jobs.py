"""Recognises one-off jobs: services that do some work and exit, even if their mode is not a job mode. Pure.

Such a job starts in the order of `depends_on`, like any service, and is never rolled back. The deployment
does not wait for the job, but tolerates failures of other services while the job runs
(`manager.orchestrator.updates.excuses`).
"""

from msgspec.structs import replace

from cluster.databases.recognition import command_of
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.depends_on import COMPLETED
from cluster.extensions.readiness import exposed_ports
from cluster.extensions.role import may_end
from cluster.objects import DeploymentStep, Service
from cluster.objects.deployment import DeploymentStatus
from cluster.spec import ContainerSpec, ServiceSpec, TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import DEFAULTS, STACK
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.readiness import PROBATION, readiness
from manager.profile import profile
from manager.profile.history import LONG_RUN, replica_tasks, run_time
from manager.store import View
from manager.task_versions import dirty, image_id


def is_one_off(view: View, old: Service | None, spec: ServiceSpec) -> bool:
    """Return whether a service with this spec is a job that runs once per deployed change, not on a schedule.

    `old` is the stored service, if any. Its past tasks can show that it is a job.
    """
    return SCHEDULE not in (spec.labels or ()) and profile(view, _with_spec(old, spec)).is_job


def is_never_undone(view: View, service: Service) -> bool:
    """Return whether rollbacks must skip a stored service because it is a one-off job.

    Rolling a job back would run its earlier version again. In a stack without the safe defaults, a service
    counts as a job only if its mode is `replicated-job` or `global-job`.
    """
    is_inferred_here = is_job(service) or DEFAULTS in (service.spec.labels or ())
    return is_inferred_here and is_one_off(view, service, service.spec)


def is_one_way(view: View, old: Service | None, spec: ServiceSpec) -> bool:
    """Return whether a deployment's change to this service must be exempt from rollback.

    That is true for a one-off job. It is also true for a service that is still on its first run and has
    appeared only in failed releases: that service may be a job, and has no good version to return to.
    """
    if is_one_off(view, old, spec):
        return True
    may_be_job = old is not None and may_end(spec.task_template) and is_at_first_run(view, old)
    return may_be_job and not _deployed_steps(view, spec) and bool(view.steps_about(spec.name))


def may_fail(view: View, old: Service | None, spec: ServiceSpec) -> bool:
    """Return whether a deployment continues even if this service fails.

    Many jobs fail when their work is already done. So a failure is tolerated if all of these hold:

    - An exit with 0 would complete the service, rather than restart it.
    - The same image and command have completed before, or were part of a successful release.
    - The service is known to be a job, or each of its tasks failed within seconds of starting. In the second
      case it may be a job that was recreated on its existing data.
    """
    known = profile(view, _with_spec(old, spec))
    if not known.may_end or not (known.is_job or (old is not None and _has_only_failed(view, old))):
        return False
    proven = [step.service.task_template for step in _deployed_steps(view, spec) if step.service]
    proven += [known.last_completion.spec] if known.last_completion else []
    return _program(spec.task_template) in map(_program, proven)


def _deployed_steps(view: View, spec: ServiceSpec) -> list[DeploymentStep]:
    """Return the service's steps in successful releases, including releases that later began to crash."""
    releases = view.deployments_of((spec.labels or {}).get(STACK, ""))
    good = {
        each.id for each in releases if each.status in (DeploymentStatus.DEPLOYED, DeploymentStatus.CRASHING)
    }
    return [step for step in view.steps_about(spec.name) if step.deployment_id in good]


def _has_only_failed(view: View, service: Service) -> bool:
    """Return whether the service has started tasks, and all of them failed shortly after starting."""
    started = [task for task in replica_tasks(view, service) if task.status.state >= TaskState.STARTING]
    quick = (each.status.state is TaskState.FAILED and run_time(each) <= PROBATION for each in started)
    return bool(started) and all(quick)


def _with_spec(old: Service | None, spec: ServiceSpec) -> Service:
    return replace(old, spec=spec, spec_version=0) if old else Service(id="", spec=spec)


def _program(spec: TaskSpec) -> tuple[str, ...]:
    return (image_id(spec.image), *command_of(spec.container_spec or ContainerSpec()))


def has_quit(view: View, service: Service, spec: ServiceSpec) -> bool:
    """Return whether a service has exited with 0 and stayed down, although it should probably keep running.

    `spec` is the spec that is about to be deployed. The service should probably keep running in two cases:

    - `spec` does not let the service end with an exit code of 0.
    - The last run took longer than `LONG_RUN`, and the user has declared no role (such as job or worker).

    The result is False for a service in a job mode.
    """
    if (
        is_job(service)
        or not may_end(service.spec.task_template)
        or not readiness(view, service, COMPLETED).met
    ):
        return False
    known = profile(view, _with_spec(service, spec))
    if not known.may_end:
        return True
    return (
        known.stated_role is None
        and (last := known.last_completion) is not None
        and run_time(last) > LONG_RUN
    )


def kept_running(view: View, step: DeploymentStep) -> bool:
    """Return whether the step's version of a service behaved like a server rather than a job.

    That is so if a task of that version was shut down by Shoal, and none of its tasks completed.
    """
    service = view.by_name(Service, step.name)
    if service is None or step.service is None:
        return False
    version = replace(service, spec=step.service, spec_version=0)
    states = {task.status.state for task in replica_tasks(view, service) if not dirty(version, task, None)}
    return TaskState.SHUTDOWN in states and TaskState.COMPLETE not in states


def unexpected_end(view: View, step: DeploymentStep) -> str:
    """Return a warning if a service was running before the step, but its new version exited with 0.

    Return "" otherwise, and for a service that is known to be a job.
    """
    service = view.get(Service, step.object_id)
    if service is None or not step.since or not step.was_ready or step.had_ended or step.one_way:
        return ""
    if not profile(view, service).completed_slots:
        return ""
    return (
        f"service {step.name} has exited with code 0, although its previous version kept running. Its "
        "restart policy allows that, so it counts as complete. If it is meant to keep running, see "
        f"`shoal service logs {step.name}`"
    )


def is_at_first_run(view: View, service: Service) -> bool:
    """Return whether a service is on its first run and could still turn out to be a one-off job.

    That is so if an exit with 0 would complete the service, it exposes no ports, and it has a starting or
    running task that is not a restart.
    """
    tasks = view.tasks_of_service(service.id)
    runs = any(
        TaskState.STARTING <= task.status.state <= TaskState.RUNNING and not task.restarts.count
        for task in tasks
    )
    known = profile(view, service) if runs else None
    return known is not None and known.may_end and not exposed_ports(service.spec.labels)
