"""How a deployment treats a service that ends by itself, although its mode is not a job's. Pure.

Such a job runs in the migrations' stage and is never taken back. No file says that other services need its
work, so the deployment goes on without it once it has run for long, as Compose would from the start.
"""

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.depends_on import COMPLETED
from cluster.extensions.readiness import exposed_ports
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.states import TaskState
from cluster.values.stack_label import DEFAULTS
from manager.deployments.context import Standing
from manager.deployments.restarts import continued
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.readiness import READY
from manager.profile import profile
from manager.profile.history import LONG_RUN, last_job_step, run_time
from manager.store import View
from manager.task_versions import same_version, task_spec


def is_one_off(view: View, old: Service | None, spec: ServiceSpec) -> bool:
    """Return whether a service does its work once whenever it is written with this spec."""
    service = replace(old, spec=spec, spec_version=0) if old else Service(id="", spec=spec)
    return SCHEDULE not in (spec.labels or ()) and profile(view, service).is_job


def is_never_undone(view: View, service: Service) -> bool:
    """Return whether no rollback may run an earlier version of a stored service."""
    is_inferred_here = is_job(service) or DEFAULTS in (service.spec.labels or ())
    return is_inferred_here and is_one_off(view, service, service.spec)


def only_repeats(view: View, spec: ServiceSpec, old: Service | None) -> bool:
    """Return whether a job runs again with a spec that has succeeded. Many fail if their work is done."""
    if old is None or not same_version(continued(spec, old.spec), old.spec):
        return False
    if (step := last_job_step(view, old)) and step.optional and step.service:
        return same_version(continued(step.service, old.spec), old.spec)
    done = profile(view, old).last_completion
    forced = task_spec(old).force_update
    return done is not None and replace(done.spec, force_update=forced) == task_spec(old)


def awaited_condition(view: View, step: DeploymentStep, service: Service) -> str:
    """Return the condition that ends a step. A supposed job that begins to listen is a server after all."""
    return COMPLETED if step.migration and (is_job(service) or profile(view, service).may_end) else READY


def with_limited_wait(
    view: View, step: DeploymentStep, service: Service, standing: Standing, now: int
) -> Standing:
    """Return the standing of a step that waits for a running job, which is done when the wait is over."""
    task, known = standing.task, profile(view, service)
    if is_job(service) or task is None or task.status.state < TaskState.STARTING or standing.crashes:
        return standing
    deployment = view.get(Deployment, step.deployment_id)
    if deployment is not None and deployment.timeout:
        return standing
    last = None if known.stated_role else known.last_completion
    until = (step.since or task.created_at) + LONG_RUN
    if now >= until or (last is not None and run_time(last) > LONG_RUN):
        return Standing(Progress.DONE)
    text = f"{standing.text}; the other services wait for this job for up to {LONG_RUN // SECOND} s"
    if known.stated_role is None:
        text += ". If it is meant to keep running, set `x-shoal: {role: worker}`"
    return standing._replace(text=text, until=until)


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
