"""Implements the steps that create, update or remove a service, track its readiness, and roll it back."""

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.errors import Conflict
from cluster.extensions.autoscaling import replicas, with_replicas, with_scaled_replicas
from cluster.extensions.canary import ALL
from cluster.extensions.depends_on import COMPLETED
from cluster.objects import DeploymentStep, Node, Service, Task, UpdateStatus
from cluster.objects.deployment import StepAction, StepState, UpgradeState, is_final_check
from cluster.spec import ServiceSpec
from cluster.spec.differences import differences
from cluster.spec.stored_form import with_defaults
from cluster.states import NodeState, TaskState, UpdateState
from cluster.validation.handover import claims, port_claim, without_claims
from cluster.values.logins import reinstated
from manager.admission.predecessors import remember_specs
from manager.admission.references import resolve
from manager.admission.revisions import login_warnings, with_credential
from manager.admission.services import Origin, admit
from manager.allocator.routes import https_warnings
from manager.allocator.shared_ports import handover_warnings
from manager.data.databases import second_server
from manager.data.first_starts import first_set_up
from manager.data.upgrades import is_back
from manager.deployments.context import DONE, Context, Standing, new_crashes
from manager.deployments.kinds.restored import restored_standing
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.readiness import READY, Readiness, failure_text, held_by_restore, readiness
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.orchestrator.rollout import as_good, returned
from manager.orchestrator.snapshot import update_paused
from manager.profile import profile
from manager.rbac.scoped import unscoped
from manager.store import Transaction, View
from manager.task_versions import dirty, same_version


def apply(tx: Transaction, context: Context, step: DeploymentStep) -> list[str]:
    """Create, update or remove the step's service, and return warnings for the user.

    Raises Conflict if the step updates a service that somebody else has changed or removed since the plan was
    made (see `interference`).
    """
    if changed := interference(unscoped(tx), step):
        raise Conflict(changed)
    if step.service is None:
        if (removed := tx.get(Service, step.object_id)) is not None:
            remember_specs(unscoped(tx), step.stack, [removed], context.now)
            tx.delete(Service, step.object_id)
        return []
    deployment, old = context.deployment, tx.get(Service, step.object_id)
    _take_claims(tx, step, step.service)
    spec = _scaled(step, step.service, old.spec) if old else step.service
    service, warnings, _ = admit(
        tx,
        spec,
        old,
        context.now,
        origin=Origin.ROTATION if step.follows else Origin.USER,
        new_id=step.object_id,
        allow_empty_volumes=deployment.allow_empty_volumes,
        with_stack=True,
    )
    if not step.follows:
        service = with_credential(service, old or service, step.registry_auth)
        service = replace(service, sent_objects=step.sent_objects, new_folders=step.new_folders)
    if step.no_start:  # admission starts whatever a user writes
        service = replace(service, stopped=True, started_version=old.started_version if old else 0)
    has_run = not deployment.policy.from_files or step.upgrade is not None
    if has_run and service.rollout and service.last_good:  # such a version needs no trial
        service = replace(service, rollout=replace(service.rollout, promoted=ALL, promoted_at=context.now))
    if old is not None and step.upgrade is not None:  # only the release can take the data back, too
        tx.update(replace(_with_update_at_once(tx, context, old, service), previous_spec=None))
    elif old is not None:
        tx.update(
            _with_update_at_once(tx, context, old, service) if deployment.policy.is_restore else service
        )
    else:  # a rollback runs no migration, so its services wait for none
        tx.create(service if deployment.policy.runs_jobs else replace(service, may_start=0))
    subject = f"service {step.name}"
    outages = handover_warnings(unscoped(tx), old, service, context.now)
    told = (*warnings, *outages, *login_warnings(service, old), *https_warnings(service, old))
    return [each if each.startswith(subject) else f"{subject}: {each}" for each in told]


def _with_update_at_once(tx: Transaction, context: Context, old: Service, service: Service) -> Service:
    """Return `service`, set to replace all its tasks at once if a restore of its data is in progress.

    `old` is the service before the update. Unlike a rolling update, an update of all tasks at once is never
    rolled back. So no task with the old spec can start on the restored data.

    The service is returned unchanged if no restore keeps its tasks waiting, if it is a job, or if the new
    spec needs no new tasks.
    """
    is_held = service.spec.name in held_by_restore(unscoped(tx))
    if not is_held or is_job(service) or same_version(old.spec, service.spec):
        return service
    told = context.deployment.subject or f"restored from backup {context.deployment.backup}"
    status = UpdateStatus(
        state=UpdateState.UPDATING,
        started_version=tx.index,
        started_at=context.now,
        message="its data was upgraded" if context.deployment.upgrades else told,
        at_once=True,
    )
    return replace(service, update_status=status)


def _scaled(step: DeploymentStep, spec: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Return `spec`, with the replica count of the stored spec `present` if the deployment does not set one.

    The deployment sets no count if the service is autoscaled, or if its Compose file gives none.
    """
    return with_scaled_replicas(with_replicas(spec, replicas(present)) if step.keeps_scale else spec, present)


def way_back(before: Service) -> Service:
    """Return the service as a rollback should restore it, given its state `before` the deployment.

    If a canary was in progress then, the result has the last good revision instead of the revision under
    test.
    """
    if before.last_good is None:
        return before
    return replace(as_good(before, before.last_good), sent_objects=before.previous_sent_objects)


def _take_claims(tx: Transaction, step: DeploymentStep, spec: ServiceSpec) -> None:
    """Remove from other services the host names and published ports that `spec` takes over from them.

    `step.moving` lists the names and ports that change hands in this deployment, and `step.partners` has the
    ids of the other services.
    """
    for id in step.partners:
        other = tx.get(Service, id)
        if other is None or not (taken := claims(spec).intersection(step.moving)):
            continue
        endpoint = other.endpoint
        if endpoint is not None:
            endpoint = replace(endpoint, ports=tuple(p for p in endpoint.ports if port_claim(p) not in taken))
        if (freed := replace(other, spec=without_claims(other.spec, taken), endpoint=endpoint)) != other:
            tx.update(freed)


def interference(view: View, step: DeploymentStep) -> str:
    """Return a message if somebody else changed or removed the service during the deployment, or else "".

    Only changes to the spec count, as `_differences` finds them. The result is always "" for a step that
    removes its service, and for a step that has yet to create its service.
    """
    service = view.get(Service, step.object_id)
    written = step.state is not StepState.PENDING and step.since > 0
    if step.service is None or (step.action is StepAction.CREATE and not written):
        return ""
    if service is None:
        return f"somebody else has removed service {step.name} during this deployment"
    before = step.before or replace(service, spec=step.service, rollout=None)
    paths = _differences(step, step.service if written else before.spec, service.spec)
    if not paths or (
        written and is_back(service) and not _differences(step, way_back(before).spec, service.spec)
    ):
        return ""
    return f"somebody else has changed service {step.name} during this deployment: {', '.join(paths)}"


def keeps_change(view: View, step: DeploymentStep) -> bool:
    """Return whether the step's service is still not back in the state that it had before the step.

    After a rollback, this identifies a service that the rollback skipped because somebody else had changed
    the service. Only a step that was applied and has not been undone counts. The result is also False if
    undoing the step failed, or if the step is exempt from rollback, as a job's step is.
    """
    if step.one_way or not step.since or step.state in (StepState.UNDONE, StepState.STUCK):
        return False
    service = view.get(Service, step.object_id)
    if service is None or not step.changed:
        return False
    return step.before is None or bool(_differences(step, way_back(step.before).spec, service.spec))


def _differences(step: DeploymentStep, expected: ServiceSpec, spec: ServiceSpec) -> list[str]:
    """Return the paths of the fields in which `spec` differs from `expected`.

    Ignored are network ids, a replica count that the deployment does not set, and host names and ports that
    move between services.
    """
    if spec == expected:
        return []
    old, new = _comparable(_scaled(step, expected, spec), step), _comparable(spec, step)
    return [each.path for each in differences(old, new)]


def _comparable(spec: ServiceSpec, step: DeploymentStep) -> ServiceSpec:
    """Return the spec with defaults filled in, and without the parts that other steps may change.

    Those are the network ids, because a step may recreate a network, and the host names and ports that pass
    from one service to another in this deployment (`step.moving`).
    """
    spec = with_defaults(without_claims(spec, set(step.moving)) if step.moving else spec)
    networks = [replace(each, target="") for each in spec.task_template.networks or ()]
    return replace(spec, task_template=replace(spec.task_template, networks=networks))


def standing(view: View, step: DeploymentStep, now: int) -> Standing:
    """Return the progress of a service's step, based on the readiness of the service's tasks."""
    if step.recorded:
        return DONE
    if is_final_check(step.stack) and not step.changed:
        return restored_standing(view, step, now)
    if step.state is StepState.UNDONE:
        return _standing_after_undo(view, step, now)
    if changed := interference(view, step):
        return Standing(Progress.FAILED, changed)
    service = view.get(Service, step.object_id)
    if step.state is StepState.PENDING:
        return DONE
    if service is None:
        return _stopped(view, step) if step.gate else DONE
    if step.no_start:
        return DONE
    status = service.update_status
    if step.action is StepAction.UPDATE and status is not None and is_back(service):
        text = f"the update of service {step.name} was aborted: {status.cause or status.message}"
        return Standing(Progress.FAILED, text, _last_failure(view, step))
    state = readiness(view, service, COMPLETED if step.migration else READY, now)
    if state.failed:
        task = (None if update_paused(service) else state.task) or _last_failure(view, step)
        progress = Progress.SKIPPED if step.optional else Progress.FAILED
        return Standing(progress, f"service {step.name}: {_failure(view, step, service, state)}", task)
    if step.optional and not step.migration and state.crashes:  # its retries may never end
        return Standing(Progress.SKIPPED, f"service {step.name}: {state.text}")
    is_held = state.task is not None and state.task.is_second_server
    if is_held and (refusal := second_server(view, service.id, service.spec)):
        return Standing(Progress.FAILED, refusal)
    if step.action is StepAction.CREATE and step.was_ready and state.crashes:
        text = (
            f"service {step.name} crashed after taking over host names or ports that worked before this "
            "release"
        )
        return Standing(Progress.FAILED, text, _last_failure(view, step))
    progress = Progress.DONE if state.met else Progress.CANARY if state.canary else Progress.RUNNING
    crashes = new_crashes(step, state.crashes)
    found = Standing(progress, state.text, state.task, state.until, crashes, state.reached, state.works)
    return _with_awaited_set_up(view, service, found, now) if progress is Progress.RUNNING else found


def _with_awaited_set_up(view: View, service: Service, found: Standing, now: int) -> Standing:
    """Return the standing `found`, amended if the update waits for an old task to initialise its data.

    The amended standing names that task, explains the wait, and has `upgrading` set, which suspends the
    default timeouts.
    """
    for task in view.tasks_of_service(service.id) if service.updating else ():
        if (why := first_set_up(view, task, now)) and dirty(service, task, None):
            return found._replace(text=why, task=task, upgrading=True)
    return found


def _failure(view: View, step: DeploymentStep, service: Service, state: Readiness) -> str:
    if not update_paused(service):
        may_be_job = not (step.optional or is_job(service)) and profile(view, service).may_end
        advice = (
            ". If it is a job whose failure is harmless, make its command exit with 0" if may_be_job else ""
        )
        return failure_text(view, service, state) + advice
    if step.since:
        return state.failed
    return (
        "its last update failed, and this deployment does not change the service. Correct the service, or "
        f"retry the update with `shoal service update --force {step.name}`"
    )


def _last_failure(view: View, step: DeploymentStep) -> Task | None:
    tasks = (
        task for task in view.tasks_of_service(step.object_id) if task.created_version > step.since_version
    )
    ended = (task for task in tasks if task.status.state in ENDED_BY_ITSELF)
    return max(ended, key=lambda task: task.created_version, default=None)


def _stopped(view: View, step: DeploymentStep) -> Standing:
    """Return DONE once all tasks of a removed service have stopped, and until then a RUNNING standing.

    Tasks on nodes that are down are not waited for.
    """
    left = sum(
        task.status.state >= TaskState.ASSIGNED
        and not task.status.state.terminal
        and (node := view.get(Node, task.node_id)) is not None
        and node.status.state is not NodeState.DOWN
        for task in view.tasks_of_service(step.object_id)
    )
    return Standing(Progress.RUNNING, f"{left} of its tasks have yet to stop") if left else DONE


def needs_undo(view: View, step: DeploymentStep) -> bool:
    """Return whether a rollback must revert the step's service.

    The result is False if the step is exempt from rollback (`one_way`), as a job's step is. It is also False
    if somebody else has changed the service during the deployment.
    """
    if step.one_way or step.action is StepAction.KEEP or interference(view, step):
        return False
    service = view.get(Service, step.object_id)
    if step.action is StepAction.UPDATE and service is not None and step.before is not None:
        # After a failed upgrade, the rollback waits for the old server even if the spec has not changed.
        is_returned = step.upgrade is not None and step.upgrade.state is UpgradeState.RETURNED
        return is_returned or step.since > 0 or claims(step.before.spec) != claims(service.spec)
    return step.since > 0


def undo(tx: Transaction, context: Context, step: DeploymentStep) -> None:
    """Restore the service to its state before the step: remove it, recreate it, or roll back its spec.

    Rolling back the spec skips the admission checks, as does a service's own `failure_action: rollback`.
    """
    if step.before is None:
        tx.delete(Service, step.object_id)
        return
    before, service = way_back(step.before), tx.get(Service, step.object_id)
    resolve(tx, before.spec)
    _take_claims(tx, step, before.spec)
    if service is None:  # the step's id becomes the new service's
        made = admit(tx, before.spec, None, context.now, new_id=step.id, with_stack=True).service
        logins = {"registry_auth": before.registry_auth, "former_logins": before.former_logins}
        tx.create(replace(made, may_start=before.may_start, sent_objects=before.sent_objects, **logins))
    elif (spec := _scaled(step, before.spec, service.spec)) != service.spec:
        status = UpdateStatus(
            state=UpdateState.ROLLBACK_STARTED,
            started_version=tx.index,
            started_at=context.now,
            message=f"update rolled back with release {context.deployment.number}",
            with_release=True,
            automatic=True,
        )
        service = replace(
            service,
            previous_spec=spec,
            previous_spec_version=before.spec_version,
            previous_sent_objects=before.sent_objects,
            registry_auth=reinstated(before.registry_auth, service.registry_auth, spec.task_template.image),
        )
        back = returned(service, status)
        tx.update(replace(back, update_status=None) if is_job(back) else back)
    if step.before.stopped and (service := tx.get(Service, step.object_id) or tx.get(Service, step.id)):
        tx.update(replace(service, stopped=True))


def _standing_after_undo(view: View, step: DeploymentStep, now: int) -> Standing:
    if step.before is None:
        return _stopped(view, step)
    service = view.get(Service, step.id if step.action is StepAction.REMOVE else step.object_id)
    if service is None or not step.was_ready:
        return DONE
    # The old version is on probation too, as the new one may have changed its data. But a task that has run
    # all the while is not, so the monitoring period of the update is not waited for.
    watched = service.update_status is not None and not update_paused(service)
    state = readiness(view, replace(service, update_status=None) if watched else service, READY, now)
    if state.failed:
        return Standing(Progress.FAILED, f"service {step.name}: {state.failed}", state.task)
    if state.met:
        return DONE
    return Standing(
        Progress.RUNNING, state.text, state.task, state.until, state.crashes, state.reached, state.works
    )
