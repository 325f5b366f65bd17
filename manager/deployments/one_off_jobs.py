"""How a deployment treats a service that ends by itself, although its mode is not a job's. Pure.

Such a job starts in the order of `depends_on`, like any service, and is never taken back. The deployment does
not wait for it, but excuses other services while it runs (manager.orchestrator.updates.excuses).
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
    """Return whether a service does its work once whenever it is written with this spec."""
    return SCHEDULE not in (spec.labels or ()) and profile(view, _with_spec(old, spec)).is_job


def is_never_undone(view: View, service: Service) -> bool:
    """Return whether no rollback may run an earlier version of a stored service."""
    is_inferred_here = is_job(service) or DEFAULTS in (service.spec.labels or ())
    return is_inferred_here and is_one_off(view, service, service.spec)


def is_one_way(view: View, old: Service | None, spec: ServiceSpec) -> bool:
    """Return whether a rollback must leave a service as a deployment writes it.

    Besides a job, that is a service whose first run was not over when its only releases failed. It may be a
    job, and it has no good version to go back to.
    """
    if is_one_off(view, old, spec):
        return True
    may_be_job = old is not None and may_end(spec.task_template) and is_at_first_run(view, old)
    return may_be_job and not _deployed_steps(view, spec) and bool(view.steps_about(spec.name))


def may_fail(view: View, old: Service | None, spec: ServiceSpec) -> bool:
    """Return whether a deployment goes on if a service fails.

    That holds for a job whose image and command have succeeded before, since many jobs fail once their work
    is done. A service that was recreated on its data may have done nothing but fail, and is treated alike.
    """
    known = profile(view, _with_spec(old, spec))
    if not known.may_end or not (known.is_job or (old is not None and _has_only_failed(view, old))):
        return False
    proven = [step.service.task_template for step in _deployed_steps(view, spec) if step.service]
    proven += [known.last_completion.spec] if known.last_completion else []
    return _program(spec.task_template) in map(_program, proven)


def _deployed_steps(view: View, spec: ServiceSpec) -> list[DeploymentStep]:
    """Return the steps about a service in the releases that succeeded, at least at first."""
    releases = view.deployments_of((spec.labels or {}).get(STACK, ""))
    good = {
        each.id for each in releases if each.status in (DeploymentStatus.DEPLOYED, DeploymentStatus.CRASHING)
    }
    return [step for step in view.steps_about(spec.name) if step.deployment_id in good]


def _has_only_failed(view: View, service: Service) -> bool:
    """Return whether each of a service's tasks that has started has failed at once."""
    started = [task for task in replica_tasks(view, service) if task.status.state >= TaskState.STARTING]
    quick = (each.status.state is TaskState.FAILED and run_time(each) <= PROBATION for each in started)
    return bool(started) and all(quick)


def _with_spec(old: Service | None, spec: ServiceSpec) -> Service:
    return replace(old, spec=spec, spec_version=0) if old else Service(id="", spec=spec)


def _program(spec: TaskSpec) -> tuple[str, ...]:
    return (image_id(spec.image), *command_of(spec.container_spec or ContainerSpec()))


def has_quit(view: View, service: Service, spec: ServiceSpec) -> bool:
    """Return whether a service has exited with 0 for good, but with this spec is likely meant to run on."""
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
    """Return whether the version of a step has had to be stopped, and has never ended by itself."""
    service = view.by_name(Service, step.name)
    if service is None or step.service is None:
        return False
    version = replace(service, spec=step.service, spec_version=0)
    states = {task.status.state for task in replica_tasks(view, service) if not dirty(version, task, None)}
    return TaskState.SHUTDOWN in states and TaskState.COMPLETE not in states


def unexpected_end(view: View, step: DeploymentStep) -> str:
    """Return a warning if a step has replaced a running task with one that has exited with 0; or ""."""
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
    """Return whether a new service is still running, and may yet turn out to be a one-off job."""
    tasks = view.tasks_of_service(service.id)
    runs = any(
        TaskState.STARTING <= task.status.state <= TaskState.RUNNING and not task.restarts.count
        for task in tasks
    )
    known = profile(view, service) if runs else None
    return known is not None and known.may_end and not exposed_ports(service.spec.labels)
