"""Builds the step for a service by comparing the wanted spec with the stored one. Nothing is written."""

from collections.abc import Collection
from functools import partial

from msgspec.structs import replace

from cluster.errors import Conflict, NotImplementedHere
from cluster.extensions.depends_on import COMPLETED
from cluster.extensions.storage.data import gets_guard
from cluster.ids import new_id
from cluster.objects import DeploymentStep, Network, Service
from cluster.objects.deployment import Stage, StepAction, StepState
from cluster.objects.deployment_policy import Kind
from cluster.spec import ServiceSpec
from cluster.spec.sent_objects import sent_objects
from cluster.spec.stored_form import with_defaults
from cluster.states import UpdateState
from cluster.validation.specs import mode_word
from cluster.values.logins import bound
from cluster.values.stack_label import KEEPS_FILES
from manager.admission.mutators import checked_and_mutated
from manager.admission.revisions import with_credential
from manager.admission.safe_defaults import has_clients, names_no_scale, with_open_labels, with_safe_defaults
from manager.data.inner_volumes import without_inner_volumes
from manager.data.location import is_unstarted
from manager.data.overlap import may_overlap, with_overlap
from manager.deployments import restarts
from manager.deployments.context import Context
from manager.deployments.local_volumes import with_volume_marks
from manager.deployments.members import Member, runs_once
from manager.deployments.one_off_jobs import has_quit, is_never_undone, is_one_way, may_fail
from manager.deployments.releases import needs_of
from manager.deployments.restart_policies import sent_template
from manager.orchestrator.jobs.job import is_job, is_undone
from manager.orchestrator.jobs.job_outcome import silent_hosts
from manager.orchestrator.readiness import CRASH, readiness
from manager.orchestrator.snapshot import update_paused
from manager.rbac.scoped import unscoped, with_references
from manager.stacks.defaults import has_defaults
from manager.store import Transaction, View


def draft(
    tx: Transaction, context: Context, member: Member, old: Service | None, answered: Collection[str] = ()
) -> DeploymentStep:
    """Return the step that creates the wanted service, updates the stored service `old`, or leaves it as is.

    Raises ShoalError if the wanted spec is invalid or the change is not allowed.
    """
    wanted, deployment, policy = member.wanted, context.deployment, context.deployment.policy
    spec = with_volume_marks(tx, _form(tx, member, old), old)
    if gets_guard(spec.labels, safe=deployment.safe) and policy.from_files:
        spec = without_inner_volumes(unscoped(tx), spec, old)
    keeps_scale = deployment.safe and names_no_scale(spec)
    if keeps_scale and old is not None and old.spec.mode.replicated is not None:
        spec = replace(spec, mode=old.spec.mode)
    if not policy.is_restore:
        spec = _with_defaults_and_restarts(tx, context, member, spec, old, answered)
    elif deployment.safe and not has_defaults(spec):  # the backup is from before the stack became safe
        spec = with_safe_defaults(tx, spec, old, partial(_stored_form, tx, old), called=member.is_called)
    spec = _stored_form(tx, old, spec)
    needs_limit = policy.limits_cron_retries and restarts.retries_for_ever(wanted.spec)
    if needs_limit and (old is None or not _is_same(spec, old.spec)):  # the limit alone causes no update
        spec = restarts.with_cron_retries(spec)
    if old is not None and _is_same(spec, old.spec):
        spec = old.spec
        if policy.is_restore and (update_paused(old) or restarts.lacks_tasks(tx, old, context.now)):
            # It may have failed on the data that is replaced. Its stored login is newer than the backup's.
            spec, wanted = restarts.forced(spec), replace(wanted, registry_auth="")
    elif old is not None and any(each.restart for each in member.dependents):
        spec = restarts.revised(spec, old)
    if policy.keeps_files and old is not None and not (member.migration or is_job(old)):
        # The default alone must restart no dependent, so it comes last. It would run a job again.
        spec = with_kept_files(spec)
    if (
        old
        and wanted.registry_auth
        and wanted.registry_auth == bound(old.login, old.spec.task_template.image)
    ):
        wanted = replace(wanted, registry_auth="")  # so a login that is renewed meanwhile stays
    targets = (each.target for each in spec.task_template.networks or ())
    infers_jobs = deployment.safe and policy.runs_jobs and not is_job(Service(id="", spec=spec))
    is_dispensable = infers_jobs and may_fail(tx, old, spec)
    ends_by_itself = is_dispensable or (infers_jobs and is_one_way(tx, old, spec))
    step = replace(
        _step(tx, context, spec, old),
        waits=member.waits,
        gate=member.migration or spec.name in context.upgrades,
        upgrade=context.upgrades.get(spec.name),
        migration=member.migration,
        optional=member.optional if member.migration else is_dispensable,
        one_way=member.migration or runs_once(spec) or ends_by_itself,
        network_names={id: each.spec.name for id in targets if (each := unscoped(tx).get(Network, id))},
        sent_objects=sent_objects(sent_template(wanted)),
        registry_auth=wanted.registry_auth,
        keeps_scale=keeps_scale,
        new_folders=context.new_folders.get(spec.name, {}),
    )
    if old is not None and any(step.new_folders.values()) and step.new_folders != old.new_folders:
        step = replace(step, action=StepAction.UPDATE, before=_before(old))
    if wanted.no_start and (old is None or old.stopped):
        step = replace(step, no_start=True)
        return step if step.changed else replace(step, state=StepState.APPLIED)
    if old is not None and old.stopped:  # updating a stopped service starts it
        step = replace(step, action=StepAction.UPDATE, before=_before(old))
    if old is not None and member.migration and step.action is StepAction.UPDATE:
        _check_lost_run(tx, old)
    if old is not None and step.action is StepAction.KEEP and not _needs_write(context, step, old):
        return replace(step, state=StepState.APPLIED)
    return step


def _with_defaults_and_restarts(
    tx: Transaction,
    context: Context,
    member: Member,
    spec: ServiceSpec,
    old: Service | None,
    answered: Collection[str],
) -> ServiceSpec:
    """Return `spec` with Shoal's safe defaults if the stack uses them, and with any needed restart.

    A restart is requested by incrementing `force_update`.
    """
    spec = restarts.continued(spec, old.spec if old else None)
    overlaps = False
    if context.deployment.safe:
        called = member.is_called
        overlaps = may_overlap(spec, has_clients=has_clients(tx, spec, called=called))
        safe = with_safe_defaults(
            tx, spec, old, partial(_stored_form, tx, old), called=called, answered=answered
        )
        # A safe release has its defaults already, but for the ports that have answered since.
        has_them = context.deployment.policy.is_rollback and has_defaults(spec)
        spec = replace(spec, labels=safe.labels) if has_them else safe
    spec = _restarted(tx, context, member, spec, old)
    return with_overlap(tx, spec, _stored_form(tx, old, spec), old) if overlaps else spec


def with_kept_files(spec: ServiceSpec) -> ServiceSpec:
    """Return a spec whose containers keep their files by default; the same object if it is such a spec."""
    return spec if KEEPS_FILES in (spec.labels or ()) else with_open_labels(spec, {KEEPS_FILES: "true"})


def draft_record(
    tx: Transaction, context: Context, member: Member, old: Service, released: DeploymentStep | None
) -> DeploymentStep:
    """Return a step that only records the current spec of `old`, a service that the deployment skips.

    A deployment of only some services needs such steps, so that a later rollback to its release covers the
    whole stack. `released` is the last step that wrote the service.
    """
    targets = (each.target for each in old.spec.task_template.networks or ())
    return replace(
        _step(tx, context, old.spec, old),
        state=StepState.APPLIED,
        recorded=True,
        waits=member.waits,
        one_way=member.migration or is_never_undone(tx, old),
        network_names={id: each.spec.name for id in targets if (each := unscoped(tx).get(Network, id))},
        keeps_scale=released is not None and released.keeps_scale,
        no_start=is_unstarted(tx, old),
    )


def draft_follower(tx: Transaction, context: Context, old: Service, spec: ServiceSpec) -> DeploymentStep:
    """Return the step that gives a service outside the deployment new versions of its secrets and configs.

    `spec` is the service's spec with the new versions filled in.
    """
    return replace(_step(tx, context, spec, old), follows=True, one_way=is_never_undone(tx, old))


def draft_removal(tx: Transaction, context: Context, old: Service, *, replaced: bool) -> DeploymentStep:
    """Return the step that removes a service.

    `replaced` means that a later step recreates the service in another mode, for example as a job.
    """
    if replaced:
        _check_lost_run(tx, old)
    step = _step(tx, context, old.spec, old)
    return replace(
        step,
        action=StepAction.REMOVE,
        service=None,
        before=_before(old),
        one_way=replaced or is_never_undone(tx, old),
    )


def _step(view: View, context: Context, spec: ServiceSpec, old: Service | None) -> DeploymentStep:
    step = DeploymentStep(
        id=new_id(context.rng),
        name=spec.name,
        action=StepAction.CREATE,
        object_id=old.id if old else new_id(context.rng),
        stage=Stage.UPDATE,
        service=spec,
        holds=tuple(sorted(needs_of(spec) | (needs_of(old.spec) if old else set()))),
    )
    if old is None:
        return step
    state, same = readiness(view, old, now=context.now + 2 * CRASH), spec is old.spec
    return replace(
        step,
        action=StepAction.KEEP if same else StepAction.UPDATE,
        before=None if same else _before(old),
        was_ready=state.works,
        had_ended=restarts.has_ended(view, old),
        # As of now: a task that is still on probation keeps the count of its predecessors' crashes.
        crashes=readiness(view, old, now=context.now).crashes if same else 0,
    )


def _before(old: Service) -> Service:
    """Return the copy of a service that a step stores so that the step can be undone.

    To save space, the copy omits what an undo does not need, such as the previous spec and the endpoint.
    """
    rollout = old.rollout if old.last_good is not None else None
    return replace(old, previous_spec=None, endpoint=None, rollout=rollout, update_status=None)


def _stored_form(tx: Transaction, old: Service | None, spec: ServiceSpec) -> ServiceSpec:
    if old is None:
        return checked_and_mutated(tx, None, spec)
    if mode_word(spec) != mode_word(old.spec):
        raise NotImplementedHere(
            f"service mode change is not allowed: {spec.name} is {mode_word(old.spec)}, and would be "
            f"{mode_word(spec)}. Remove it first with `shoal service rm {spec.name}`, or give it another "
            "name. The service is down from its removal until the next deployment, so fix any other errors "
            "before you remove it"
        )
    return checked_and_mutated(with_references(tx, old), old, spec)


def _is_same(one: ServiceSpec, other: ServiceSpec) -> bool:
    return one == other or with_defaults(one) == with_defaults(other)


def keeps_form(tx: Transaction, member: Member, old: Service) -> bool:
    """Return whether a migration that was deployed as an ordinary service should not be converted to a job.

    `docker stack deploy` may have deployed the migration that way. Converting the service would run the
    migration again, so the service is left alone unless its spec has changed or its run has failed.
    """
    written = member.wanted.written
    if written is None or written == member.wanted.spec or mode_word(written) != mode_word(old.spec):
        return False
    policy = written.task_template.restart_policy
    ends = is_job(old) or (policy is not None and policy.condition in ("none", "on-failure"))
    state = readiness(tx, replace(old, update_status=None), COMPLETED)  # its completion may have paused it
    if not ends or state.failed or state.crashes:
        return False
    return _is_same(_stored_form(tx, old, restarts.continued(written, old.spec)), old.spec)


def _form(tx: Transaction, member: Member, old: Service | None) -> ServiceSpec:
    written = member.wanted.written
    keeps = member.migration and old is not None and keeps_form(tx, member, old)
    return written if written and keeps else member.wanted.spec


def _restarted(
    view: View, context: Context, member: Member, spec: ServiceSpec, old: Service | None
) -> ServiceSpec:
    """Return the spec, with `force_update` incremented if the service must restart even without changes.

    Reasons include a request to recreate the service, a failed migration, ended tasks and a changed
    dependency.
    """
    unseen = restarts.unseen(view, spec, member.dependencies)
    spec = restarts.labelled(spec, unseen)
    if old is None:
        return spec
    if member.wanted.recreate:
        return restarts.forced(spec)
    if member.migration:
        state = readiness(view, old, COMPLETED)
        again = (
            is_job(old) and bool(state.failed) and (state.task is None or state.task.status.state.terminal)
        )
    else:
        starts_again = member.wanted.starts_again or (
            context.deployment.safe
            and context.deployment.policy.revives_services
            and has_quit(view, old, spec)
        )
        again = starts_again and restarts.has_ended(view, old)
        again |= context.deployment.policy.revives_services and restarts.lacks_tasks(view, old, context.now)
    again = (
        again
        or (is_undone(old) and runs_once(spec))
        or bool(unseen)
        or restarts.follows_run(view, old, member.dependencies)
    )
    return restarts.restarted(spec) if again else spec


def _needs_write(context: Context, step: DeploymentStep, old: Service) -> bool:
    """Return whether a service must be written to the store although its spec is unchanged.

    A write is needed to store a new registry login, to store a newly given `--allow-empty-volumes`, or to
    reset the status of a paused or rolled-back update. The result is always False for a restore, because the
    backup's login is older than the stored one.
    """
    deployment, status = context.deployment, old.update_status
    if deployment.policy.is_restore:  # its login is older than the stored one
        return False
    if with_credential(old, old, step.registry_auth).registry_auth != old.registry_auth:
        return True  # a paused update may have lacked just that
    if update_paused(old):
        # A paused rollback has the good spec already. Its tasks may work again, and are judged anew.
        is_back = status is not None and status.state is UpdateState.ROLLBACK_PAUSED and deployment.safe
        return (deployment.policy.kind is Kind.STACK_DEPLOY or is_back) and not step.migration
    returned = status is not None and status.state not in (UpdateState.UPDATING, UpdateState.COMPLETED)
    return returned or deployment.allow_empty_volumes > old.allows_empty_volumes


def _check_lost_run(view: View, old: Service) -> None:
    """Raise Conflict if the job `old` may still be running on a node that does not respond.

    A new run of the migration could otherwise overlap with that run.
    """
    if is_job(old) and (hosts := silent_hosts(view, old)):
        name = old.spec.name
        raise Conflict(
            f"migration {name} may still be running on node {', '.join(hosts)}, which is not responding, "
            "and the deployment would start another run. When you are sure that the migration has stopped, "
            f"remove it with `shoal service rm {name}`, and then repeat this command"
        )
