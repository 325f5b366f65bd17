"""A step that exists already runs again if the deployment changes it, or if its last run has failed.

Any service is restarted for a dependency with `restart: true`.
"""

from collections.abc import Collection, Iterable, Mapping

from cluster.api.spec_json import spec_json
from cluster.extensions.depends_on import COMPLETED, depends_on
from shoal.client.answers import PlanJson, ProposalJson, ServiceJson, SpecJson
from shoal.client.convergence import measure
from shoal.client.engine.requests import Engine, EngineError
from shoal.client.observing import list_services, list_tasks, nodes_by_id, service_and_tasks
from shoal.client.task_ends import (
    ENDED,
    PAUSED_UPDATES,
    is_job,
    may_still_run,
    mode_of,
    replicas,
    update_state,
)
from shoal.client_side.conditions import Progress, progress
from shoal.client_side.restarts import unseen, with_seen, with_stored_labels
from shoal.client_side.waiting import Waiter
from shoal.compose.sections.services import Service

_UNFINISHED_UPDATES = ("updating", "rollback_started", *PAUSED_UPDATES)


def step_spec(engine: Engine, step: Service, spec: SpecJson, existing: ServiceJson) -> SpecJson:
    """Return the spec to write for a step that exists as `existing`; `spec` is its job's.

    A step that an older Shoal or docker deployed as its file has it keeps that form until the file changes
    it, since any other spec would run it again.
    """
    service, tasks = service_and_tasks(engine, existing["ID"])
    now = progress(COMPLETED, {**service, "UpdateStatus": None}, tasks)  # its completion may have paused it
    if now.hopeless and is_job(existing):
        if may_still_run(now.failed):
            return spec  # two runs at once could do harm: the wait for it tells the user
        return _forced(spec)
    written: SpecJson = spec_json(step.written)
    policy = written["TaskTemplate"].get("RestartPolicy")
    written["TaskTemplate"] = {**spec["TaskTemplate"], "RestartPolicy": policy}
    ends = is_job(existing) or (policy or {}).get("Condition") in ("none", "on-failure")
    failing = not now.met and (now.hopeless or bool(now.error))
    if (
        ends
        and not failing
        and written != spec
        and _same_mode(written, existing)
        and would_change(engine, written) is False
    ):
        return written
    return spec


def _same_mode(spec: SpecJson, existing: ServiceJson) -> bool:
    return (spec["Mode"] or {}).keys() == mode_of(existing).keys()


def would_change(engine: Engine, spec: SpecJson, payloads: ProposalJson | None = None) -> bool | None:
    """Return whether a spec differs from the stored one; None if the managers, who alone know the form in
    which they would store it, don't say. `payloads` are the secrets and configs of a proposal."""
    try:
        plan: PlanJson = engine.post("/shoal/plan", {**(payloads or {}), "Services": [spec]})
    except EngineError as error:
        if error.status >= 500:
            raise
        return None  # the spec names what does not exist yet, or the engine has no plans
    return next((bool(each["Changes"]) for each in plan["Services"] if each["Name"] == spec["Name"]), None)


def is_replaced(
    service: Service, spec: SpecJson, existing: ServiceJson, present: Iterable[ServiceJson]
) -> bool:
    """Return whether a service must be created anew: it becomes a step or was one, and its mode changes."""
    if _same_mode(spec, existing):
        return False
    return service.is_step or any(
        each.name == service.name and each.condition == COMPLETED
        for other in present
        for each in depends_on(other["Spec"].get("Labels"))
    )


def wait_for_predecessor(engine: Engine, waiter: Waiter, name: str) -> None:
    """Wait until the tasks of a removed service of this name have stopped, except on nodes that are down."""

    def stopped() -> Progress:
        tasks = [t for t in list_tasks(engine, {"name": [name]}) if t["Status"]["State"] not in ENDED]
        if not tasks:
            return Progress(True, "")
        existing = {service["ID"] for service in list_services(engine, {"name": [name]})}
        up = {id for id, node in nodes_by_id(engine).items() if node["Status"]["State"] == "ready"}
        count = sum(task["ServiceID"] not in existing and task.get("NodeID") in up for task in tasks)
        return Progress(not count, f"{count} left")

    waiter.until(f"service {name}", "its old tasks to stop", stopped)


def with_restart(
    engine: Engine,
    service: Service,
    spec: SpecJson,
    existing: ServiceJson,
    stored: Mapping[str, ServiceJson],
    changed: Collection[str] = (),
    *,
    failed: bool = False,
) -> SpecJson:
    """Return the spec for a service that exists as `existing`, with a restart if a dependency asks for one,
    or if it has ended and only a deployment starts it.

    `stored` has the stack's services by their own names, and `changed` names those known to have changed.
    With `failed`, a service that `lacks_tasks` is restarted, too.
    """
    spec = with_stored_labels(spec, existing["Spec"])
    asking = {name: each for name, each in service.depends_on.items() if each.restart and name in stored}
    specs = {name: stored[name]["Spec"] for name in asking}
    if (
        not _has_ended(engine, service, existing)
        and not (failed and lacks_tasks(engine, service, existing))
        and not unseen(spec, specs)
        and not any(
            name in changed
            or (each.condition == COMPLETED and _ran_since(engine, stored[name]["ID"], existing))
            for name, each in asking.items()
        )
    ):
        return spec
    return _forced(with_seen(spec, specs))


def _forced(spec: SpecJson) -> SpecJson:
    template = spec["TaskTemplate"]
    return {**spec, "TaskTemplate": {**template, "ForceUpdate": template["ForceUpdate"] + 1}}


def may_give_up(existing: ServiceJson) -> bool:
    """Return whether a stored service's restart policy can leave a failed task without a successor."""
    policy = existing["Spec"]["TaskTemplate"].get("RestartPolicy") or {}
    return policy.get("Condition") == "none" or bool(policy.get("MaxAttempts"))


def lacks_tasks(engine: Engine, service: Service, existing: ServiceJson) -> bool:
    """Return whether a long-running service has a task that has failed or lost its node for good.

    An unfinished update does not count: to force it would replace good tasks with the version that fails.
    """
    if service.is_step or is_job(existing) or not may_give_up(existing):
        return False
    now, tasks = service_and_tasks(engine, existing["ID"])
    if update_state(now) in _UNFINISHED_UPDATES:
        return False
    return bool(measure(now, tasks, nodes_by_id(engine)).stuck)


def _has_ended(engine: Engine, service: Service, existing: ServiceJson) -> bool:
    """Return whether a service that only deployments start has tasks, and none that runs or is to run."""
    if not service.starts_again or service.is_step or is_job(existing):
        return False
    now, tasks = service_and_tasks(engine, existing["ID"])
    if replicas(now) == 0:
        return False
    return bool(tasks) and all(
        task["Status"]["State"] in ENDED or task["DesiredState"] in ENDED for task in tasks
    )


def _ran_since(engine: Engine, step_id: str, dependent: ServiceJson) -> bool:
    """Return whether a step has completed a run that began after all tasks of its dependent were created."""
    step, tasks = service_and_tasks(engine, step_id)
    began = (step.get("JobStatus") or {}).get("LastExecution", "")
    if not progress(COMPLETED, step, tasks).met:
        return False
    _, theirs = service_and_tasks(engine, dependent["ID"])
    return bool(theirs) and all(task["CreatedAt"] < began for task in theirs)
