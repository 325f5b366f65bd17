"""Plans, checks and stores a requested deployment. The controller then carries out the stored deployment."""

import hashlib
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import msgspec
from msgspec.structs import replace

from cluster.api.deployments import MAX_OBJECTS, Progress, Refusal, WantedStack
from cluster.cancellation import whole
from cluster.errors import Conflict, ErrorCode, InvalidArgument, NotFound, ShoalError, Unavailable, together
from cluster.ids import new_id
from cluster.inputs.history import Records
from cluster.objects import Deployment, DeploymentStep, Service, StackRemoval, Task
from cluster.objects.deployment import DeploymentStatus, RemovalPhase, StepAction, StepKind, StepState
from cluster.objects.deployment_policy import Kind
from cluster.protocol.diagnosis import DataPath, NodeReport
from cluster.rbac import Caller, UserRole, caller_in
from cluster.seams import SECOND, Clock, Random
from cluster.spec import Placement, ServiceSpec
from cluster.system.turns import Pace
from cluster.volumes.empty_volumes import FLAG
from manager.admission.data_loss import Level, rename_warnings
from manager.data.upgrades import interruption_warnings, steps_setting_up, upgrading_task
from manager.deployments import expiry
from manager.deployments.context import Context
from manager.deployments.host_folders import missing
from manager.deployments.images.lost import lost_images
from manager.deployments.judging import major_versions
from manager.deployments.judging.changed_passwords import password_warnings
from manager.deployments.judging.commits import confirm_commit
from manager.deployments.judging.corrections import corrects_checks
from manager.deployments.judging.earlier_images import downgrade_warnings, with_earlier_images
from manager.deployments.judging.fixed_primaries import failover_warnings
from manager.deployments.judging.notes import confirm_notes
from manager.deployments.judging.repair_advice import repair_advice
from manager.deployments.planner import Planner
from manager.deployments.releases import (
    history,
    in_force,
    inherited_steps,
    is_only_prepared,
    is_unfinished,
    newest,
    revision,
    services_of,
)
from manager.deployments.restart_policies import restates
from manager.deployments.restarts import is_only_restarted
from manager.deployments.restore_points.planning import plan_restore_point
from manager.deployments.steps import kind_of
from manager.explain.loose_databases import release_warnings
from manager.planning.volumes import paths_at_stake, planned_losses, unmounted
from manager.rbac.quotas import check_stored
from manager.stacks import ownership
from manager.stacks.defaults import begin_defaults, deploys_safely, opt_out_warnings, settle_defaults
from manager.stacks.inputs import store_inputs
from manager.stacks.restoring import restore_remembered
from manager.stacks.secret_values import mark_secret
from manager.store import Store, Transaction, View

_MAX_TOLD = 100
_AN_OBJECT = 3
"""The cost of planning one object, in units of the time that a controller spends on one object."""


@dataclass(frozen=True)
class Planned:
    """A deployment that has been planned but not stored, with its steps and any reasons to refuse it.

    `before` is the state on which the plan is based, and `after` is that state with all steps applied.
    """

    deployment: Deployment
    steps: Sequence[DeploymentStep]
    before: View
    after: View
    refusals: list[Refusal]
    empty_volumes: list[Refusal]
    left_out: list[Service]
    restore_point_lines: list[str]
    obstacles: list[Refusal]
    at_stake: frozenset[DataPath] = frozenset()
    vacant: frozenset[DataPath] = frozenset()
    checked_paths: frozenset[str] = frozenset()
    """The bind-mounted host paths whose existence the planning has already settled by asking the nodes."""
    inputs: Records | None = None
    secret_values: dict[str, set[str]] = field(default_factory=dict)
    """The names of the kept values (`shoal env`) that are to be marked as secret, by stack."""
    with_moves: View | None = None
    """The state `before`, but with the new mount paths of databases that change their major version.

    Checks for data loss compare against this state, so that they do not report the changed path as a loss.
    """


async def plan(
    store: Store,
    clock: Clock,
    rng: Random,
    view: View,
    stack: str,
    caller: Caller,
    wanted: WantedStack,
    restores: int = 0,
    earlier: Sequence[DeploymentStep] = (),
    find_vacant: Callable[[Collection[DataPath]], Awaitable[frozenset[DataPath]]] | None = None,
    find_host_paths: Callable[[Sequence[str], Sequence[str]], Awaitable[Mapping[str, NodeReport]]]
    | None = None,
    find_postgres: Callable[[Sequence[DataPath], Sequence[str]], Awaitable[Mapping[str, NodeReport]]]
    | None = None,
) -> Planned:
    """Plan a deployment without storing it, pausing regularly so that the manager can do other work.

    For a rollback, `restores` is the number of the target release, and `earlier` has that release's steps.
    Three callbacks query the nodes:

    - `find_vacant` returns the data paths that are empty;
    - `find_host_paths` reports which bind-mounted paths exist;
    - `find_postgres` reports the PostgreSQL data on each node.

    Raises ShoalError if the request cannot be planned at all. Other reasons to refuse the request are part of
    the result.
    """
    if wanted.backup or wanted.upgrade_database:
        caller.require(UserRole.ADMIN)
    if wanted.objects > MAX_OBJECTS:
        raise InvalidArgument(f"the stack has {wanted.objects} objects; the limit is {MAX_OBJECTS}")
    present, last, cluster = services_of(view, stack), newest(view, stack), view.cluster()
    pace, size = Pace(store.turns, clock), _AN_OBJECT * (wanted.objects + len(present))
    deployment = Deployment(
        id=new_id(rng),
        stack=stack,
        number=last.number + 1 if last else 1,
        user=caller.name,
        caller=caller.header(),
        commit=wanted.commit,
        commit_time=wanted.commit_time,
        subject=wanted.subject,
        told_notes=wanted.told_notes,
        request=wanted.id,
        digest=await pace.compute(partial(_request_digest, wanted), size),
        safe=deploys_safely(view, stack, wanted, is_rollback=bool(restores)),
        first=not present or (not restores and is_only_prepared(view, stack)),
        restores=restores,
        backup=wanted.backup,
        generation=cluster.generation if cluster else 0,
        as_docker=wanted.as_docker,
        timeout=int(wanted.timeout * SECOND),
        allow_empty_volumes=wanted.allow_empty_volumes,
    )

    async def planner_of(context: Context, wanted: WantedStack) -> Planner:
        planner = await pace.compute(partial(Planner, view, context, caller, wanted, earlier), size)
        await pace.run(planner.run())
        return planner

    context = Context(deployment, clock.now(), rng)
    planner = await planner_of(context, wanted)
    if deployment.first and any(step.before and not step.before.stopped for step in planner.steps):
        # A dependency that was started for a command has a good version, and perhaps data, to go back to.
        context = context._replace(deployment=(deployment := replace(deployment, first=False)))
        planner = await planner_of(context, wanted)
    databases, steps = major_versions.Verdict(), with_earlier_images(view, stack, planner.steps)
    if not planner.refusals and (asked := major_versions.question(view, deployment, steps)):
        answers = await find_postgres(*asked) if find_postgres else {}
        databases = major_versions.judge(view, deployment, steps, answers, upgrades=wanted.upgrade_database)
    if databases.upgrades:
        deployment = replace(deployment, upgrades=True)
        context = context._replace(deployment=deployment, upgrades=databases.upgrades)
        planner = await planner_of(context, wanted)
    checked_paths = frozenset[str]()
    # The nodes are asked only after the first plan has shown that the caller may bind these paths.
    question = None if planner.refusals else missing.question(view, planner.view, stack, wanted)
    if question is not None and find_host_paths is not None:
        reports = await find_host_paths(question.paths, question.images)
        decide = partial(missing.plan_folders, view, planner.view, stack, wanted, reports)
        folders = await pace.compute(decide, size + view.count(Task))
        if folders.new_folders or folders.wanted != wanted:
            context, wanted = context._replace(new_folders=folders.new_folders), folders.wanted
            planner = await planner_of(context, wanted)
        planner.warnings += folders.warnings
        checked_paths = folders.settled
    judge = partial(_planned, view, deployment, wanted, planner, databases, checked_paths)
    planned = await pace.compute(judge, size)
    if planned.at_stake and find_vacant is not None and (vacant := await find_vacant(planned.at_stake)):
        return await pace.compute(partial(judge, vacant), size)
    return planned


def _planned(
    view: View,
    deployment: Deployment,
    wanted: WantedStack,
    planner: Planner,
    databases: major_versions.Verdict,
    checked_paths: frozenset[str],
    vacant: frozenset[DataPath] = frozenset(),
) -> Planned:
    """Build a `Planned` from a finished planner, adding data-loss checks, warnings and the restore point.

    The restore point is a backup of the stack's data, to be taken just before the release.
    """
    stack, policy = deployment.stack, deployment.policy
    present, last = services_of(view, stack), newest(view, stack)
    written = [
        step.object_id for step in planner.steps if step.object_kind is StepKind.SERVICE and step.changed
    ]
    in_files = {*wanted.spare, *(each.spec.name for each in wanted.services)}
    whole_stack = wanted.prune or (policy.names_all_services and not wanted.partial)
    left_out = [each for each in present if whole_stack and each.spec.name not in in_files]
    judged = written if policy.checks_data else ()
    refused = planner.refused_services if policy.checks_data else ()
    with_moves = major_versions.with_moved_volumes(view, databases, planner.now)
    losses = planned_losses(with_moves, planner.view, judged, left_out, vacant, refused)
    # `shoal deploy` finds a plain stack's lesser losses in the simulation, which a refused plan does not get.
    lacks_simulation = bool(planner.refusals) and policy.kind in (Kind.RELEASE, Kind.RESTORE)
    least = Level.DEPLOY if lacks_simulation else Level.EMPTY
    empty = [each for level, each in losses if level >= least]
    told = [each.message for level, each in losses if level < least]
    told += (*unmounted(planner.view, left_out), *planner.warnings)
    if policy.keeps_project_settings and not whole_stack:
        staying = [each for each in present if each.spec.name not in in_files]
        added = (planner.view.get(Service, id) for id in judged if view.get(Service, id) is None)
        told += (text for new in filter(None, added) for text in rename_warnings(view, new, staying))
    steps, refusals = with_earlier_images(view, stack, planner.steps), planner.refusals
    told = [*password_warnings(view, planner.view, deployment, steps), *told]
    told = [*release_warnings(view, planner.view, steps), *told]
    told += (*databases.warnings, *downgrade_warnings(view, deployment, steps))
    told += failover_warnings(view, deployment, steps)
    told += interruption_warnings(view, planner.view, steps, planner.now) if policy.checks_data else []
    releases = history(view, stack) if present and policy.from_files else []
    warnings = (*_crash_warning(view, releases), *opt_out_warnings(view, deployment), *told[:_MAX_TOLD])
    if last is not None and is_unfinished(last) and policy.rolls_back:
        steps = _with_first_versions(steps, [*view.steps_of(last.id), *inherited_steps(view, last)])
        refusals = refusals or ([] if policy.is_rollback else _left_on_trial(present, steps, last))
    point, point_lines = plan_restore_point(view, deployment, steps, declined=wanted.no_backup)
    return Planned(
        replace(deployment, warnings=warnings, repeats=_repeated(view, releases, steps), restore_point=point),
        steps,
        view,
        planner.view,
        [*refusals, *lost_images(view, deployment, steps)],
        [Refusal(kind=each.kind, name=each.name, message=each.message, flag=FLAG) for each in empty],
        left_out,
        [*point_lines, *databases.lines],
        [*_obstacles(view, stack, wanted), *databases.obstacles],
        at_stake=paths_at_stake(view, planner.view, judged, left_out, refused) if losses else frozenset(),
        vacant=vacant,
        checked_paths=checked_paths,
        with_moves=with_moves,
    )


def _obstacles(view: View, stack: str, wanted: WantedStack) -> Iterator[Refusal]:
    """Yield refusals if the request would make an existing stack or its volumes expire (be removed later).

    There is no refusal if the user has confirmed the expiry with `--allow-expiry`.
    """
    try:
        expiry.check(view, stack, wanted.expires)
    except Conflict as error:
        yield from (
            Refusal(kind="stack", name=stack, message=text, flag=flag) for text, flag in error.obstacles
        )


def _with_first_versions(
    steps: Sequence[DeploymentStep], earlier: Sequence[DeploymentStep]
) -> list[DeploymentStep]:
    """Return `steps`, with each removal changed so that its undo also reverts the `earlier` steps.

    `earlier` are the steps of the unfinished releases that this deployment supersedes. An automatic rollback
    undoes both lists. But undoing a removal recreates the service under a new id, which the `earlier` steps
    do not know. So the removal itself stores the service's version from before the `earlier` steps. If an
    `earlier` step created the service, the removal is never undone.
    """
    first = {step.object_id: step.before for step in earlier if step.changed and step.since}
    return [
        replace(
            step,
            before=first[step.object_id] or step.before,
            one_way=step.one_way or not first[step.object_id],
        )
        if step.action is StepAction.REMOVE and step.object_id in first
        else step
        for step in steps
    ]


def _left_on_trial(
    present: Sequence[Service], steps: Sequence[DeploymentStep], last: Deployment
) -> list[Refusal]:
    """Return a refusal for each service that has a canary in progress but is left out of the new deployment.

    The deployment supersedes the unfinished release `last`, so nothing would watch those canaries any more.
    """
    covered = {step.object_id for step in steps if not step.recorded}
    return [
        Refusal(
            kind="service",
            name=name,
            message=(
                f"its canary from release {last.number} is still being evaluated, and this deployment does "
                f"not include the service. Include the service, or first run `shoal canary promote {name}` "
                f"or `shoal canary abort {name}`"
            ),
        )
        for name in sorted(each.spec.name for each in present if each.last_good and each.id not in covered)
    ]


def _crash_warning(view: View, releases: Sequence[Deployment]) -> list[str]:
    last = in_force(releases)
    if last is None or last.status is not DeploymentStatus.CRASHING:
        return []
    advice = " ".join(repair_advice(view, releases[0]))
    return [f"release {last.number} was crashing: {last.message}. {advice}".rstrip(". ")]


def _repeated(view: View, releases: Sequence[Deployment], steps: Sequence[DeploymentStep]) -> int:
    """Return the number of the release in effect if `steps` deploy nothing new, or else 0.

    The release in effect must have the status DEPLOYED. If it is itself a repeat, the original's number is
    returned. Steps deploy nothing new if they only restart services, supply registry logins, write services
    that stay stopped, or deploy the same specs again after a failed release.
    """
    last = in_force(releases)
    changing = [step for step in steps if step.changed and step.object_kind is not StepKind.IMAGE]
    if last is None or last.status is not DeploymentStatus.DEPLOYED:
        return 0
    if not changing:
        released = {step.name: step.service for step in view.steps_of(last.id) if step.service}
        is_same = all(
            released.get(step.name) == step.service for step in steps if step.service and not step.one_way
        )
        follows_a_failure = last is not releases[0]
        if not (is_same and (follows_a_failure or any(step.registry_auth for step in steps))):
            return 0
    number = last.repeats or last.number
    if any(step.no_start for step in changing):  # its networks and files are for those services
        changing = [step for step in changing if step.object_kind is StepKind.SERVICE and not step.no_start]
    is_repeat = all(is_only_restarted(step) and not _starts_new_version(view, step) for step in changing)
    return number if is_repeat else 0


def _starts_new_version(view: View, step: DeploymentStep) -> bool:
    """Return whether a step starts a stopped service whose current spec has never run.

    A spec has never run if it was deployed without starting the service (`no_start`).
    """
    if step.before is None or not step.before.stopped:
        return False
    written = (each for each in view.steps_about(step.name) if each.changed and each.since)
    last = max(written, key=lambda each: each.since_version, default=None)
    return last is not None and last.no_start


def _request_digest(wanted: WantedStack) -> str:
    services = [replace(each, spec=_without_platforms(each.spec), written=None) for each in wanted.services]
    same = replace(wanted, id="", revision="", timeout=0, supersede=False, services=services)
    # These fields differ between clones and client versions, even if the same stack is wanted.
    same = replace(same, checkout=None, commit_time=0, told_notes=None)
    return hashlib.sha256(msgspec.json.encode(same, order="deterministic")).hexdigest()


def _without_platforms(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec without its placement platforms, for the hash that detects duplicate requests.

    A request and its duplicate can differ in this field. The platforms follow from the image, and a client
    copies them from the stored service. The first request may have written that service in the meantime.
    """
    placement = replace(spec.task_template.placement or Placement(), platforms=None)
    return replace(spec, task_template=replace(spec.task_template, placement=placement))


def known(view: View, stack: str, wanted: WantedStack) -> Deployment | None:
    """Return the existing deployment that this request duplicates, or None.

    A deployment matches if it has the same request id. It also matches if its request was identical, it is
    still running, and it is neither cancelled nor a restore.
    """
    for each in view.deployments_of(stack):
        running = each.status is DeploymentStatus.RUNNING and not each.cancelled_by
        if (wanted.id and each.request == wanted.id) or (
            running and not each.policy.is_restore and each.digest == _request_digest(wanted)
        ):
            return each
    return None


def check_free(view: View, stack: str, wanted: WantedStack) -> None:
    """Raise Conflict if a deployment of the stack cannot start now.

    The possible causes are:

    - the stack is being removed, or has an active deployment that cannot be superseded;
    - a service is initialising or upgrading its data;
    - the stack has changed since the plan was made;
    - the request deploys a backup while a restore is being aborted or undone, and is not part of that undo.
    """
    removal = view.get(StackRemoval, stack)
    if removal is not None and removal.phase is not RemovalPhase.ENDED:
        raise Conflict(f"stack {stack} is being removed. Nothing was changed: try again in a moment")
    restore = cluster.restore if wanted.backup and (cluster := view.cluster()) else None
    if restore is not None and restore.returns_to is not None and wanted.backup != restore.returns_to.stamp:
        raise Conflict(f"{restore.title} is under way")  # the former runner has yet to learn of it
    last = newest(view, stack)
    goes_first = bool(wanted.backup) or corrects_checks(view, last, wanted)
    if last is not None and not goes_first and is_in_the_way(last, supersede=wanted.supersede):
        by = f" by {last.user}" if last.user else ""
        raise Conflict(
            f"stack {stack} is being deployed{by}, as release {last.number}. Wait for the deployment to "
            f"finish, or cancel it with `shoal cancel --stack {stack}`"
        ).coded(ErrorCode.DEPLOYMENT_RUNNING)
    if last is not None and not wanted.backup and (busy := steps_setting_up(view, last)):
        raise Conflict(
            f"service {busy[0].name} may be setting up or upgrading its data, in release {last.number}. "
            f"Wait for it to finish, or cancel the deployment with `shoal cancel --stack {stack}`"
        ).coded(ErrorCode.DEPLOYMENT_RUNNING)
    if wanted.revision not in ("", revision(view, stack)):
        raise Conflict(
            f"stack {stack} has changed since this plan was made. Nothing was changed: run the command again "
            "for a new plan"
        )


def is_in_the_way(last: Deployment, *, supersede: bool) -> bool:
    """Return whether `last`, a stack's newest deployment, prevents a new deployment from starting.

    An active `last` does, unless all of these hold:

    - `last` has the status RUNNING;
    - `last` would not roll back automatically on failure;
    - the new deployment asks to `supersede` it, or `last` is a restore.
    """
    can_be_superseded = last.status is DeploymentStatus.RUNNING and not last.policy.rolls_back
    return last.status.active and not (can_be_superseded and (supersede or last.policy.gives_way))


def check(planned: Planned) -> None:
    """Raise a single ShoalError that lists all the plan's refusals.

    Do nothing if the plan may be carried out.
    """
    errors: list[ShoalError] = [each.as_conflict() for each in planned.obstacles]
    if planned.refusals:
        lines = (f"{each.kind} {each.name}: {each.message}" for each in planned.refusals[:_MAX_TOLD])
        errors.append(InvalidArgument("\n".join(lines)).coded(ErrorCode.DEPLOYMENT_REFUSED))
    if not planned.deployment.allow_empty_volumes:
        errors += (each.as_conflict() for each in planned.empty_volumes)
    if errors:
        raise together(errors)


def unchanged(planned: Planned, now: int) -> Deployment | None:
    """Return the stack's newest release if the plan changes nothing, or None if a new release is needed.

    The plan must have no writes, and no restart policy to record. In addition, either the newest release has
    the status DEPLOYED and all services are ready, or it waits only for a canary to be promoted or aborted.
    """
    last, view = newest(planned.before, planned.deployment.stack), planned.before
    if last is None or any(step.state is not StepState.APPLIED for step in planned.steps):
        return None
    left = {kind_of(step).standing(view, step, now).progress for step in planned.steps} - {Progress.DONE}
    same = (
        left == {Progress.CANARY}
        if is_unfinished(last)
        else not left and last.status is DeploymentStatus.DEPLOYED
    )
    return last if same and not restates(view, planned.deployment, planned.steps) else None


async def submit(store: Store, planned: Planned, wanted: WantedStack, now: int) -> Deployment:
    """Store a planned deployment and its steps, start the deployment, and return it.

    The write completes even if the client disconnects. If an identical request came first, return that
    request's deployment. Raises Conflict or Unavailable.
    """
    deployment = planned.deployment
    writes: list[Callable[[Transaction], None]] = [
        partial(_begin, deployment, wanted, now),
        *ownership.introductions(planned.before, deployment, wanted.checkout),
        *(partial(Transaction.create, obj=step) for step in planned.steps),
        partial(store_inputs, stack=deployment.stack, records=planned.inputs),
        *_secret_marks(planned),
        partial(start, deployment),
    ]
    try:
        await whole(store.batch(writes))
    except Conflict:
        if (started := known(store.view(), deployment.stack, wanted)) is None:
            raise
        return started
    return store.view().get(Deployment, deployment.id) or deployment


def _secret_marks(planned: Planned) -> list[Callable[[Transaction], None]]:
    return [partial(mark_secret, stack=stack, names=names) for stack, names in planned.secret_values.items()]


def _begin(deployment: Deployment, wanted: WantedStack, now: int, tx: Transaction) -> None:
    if known(tx, deployment.stack, wanted) is not None:
        raise Conflict("an identical request has already started this deployment")
    check_free(tx, deployment.stack, wanted)
    last = newest(tx, deployment.stack)
    if last is not None and not wanted.backup and corrects_checks(tx, last, wanted):
        # A superseded release would go back with its successor, to the old image.
        message = f"its health or readiness checks did not pass, and release {last.number + 1} corrects them"
        tx.update(replace(last, status=DeploymentStatus.FAILED, message=message, ended_at=now, digest=""))
    begin_defaults(tx, deployment)
    restore_remembered(tx, deployment.stack, wanted)
    _append(tx, deployment, now)
    ownership.claim(tx, deployment, wanted.checkout)
    expiry.renew(tx, deployment, wanted.expires, now)
    check_stored(tx, caller_in(deployment.caller))


async def renew(store: Store, planned: Planned, wanted: WantedStack, now: int) -> None:
    """Update a stack's metadata for a request that changes no object, and so creates no release.

    The metadata includes the time at which the stack expires, its Git commit, and the names of the files and
    variables that its Compose files use (`Planned.inputs`). Raises Conflict or Unavailable.
    """

    def write(tx: Transaction) -> None:
        check_free(tx, planned.deployment.stack, wanted)
        restore_remembered(tx, planned.deployment.stack, wanted)
        ownership.claim(tx, planned.deployment, wanted.checkout)
        confirm_commit(tx, planned.deployment.stack, wanted)
        confirm_notes(tx, planned.deployment.stack, wanted)
        settle_defaults(tx, planned.deployment, DeploymentStatus.DEPLOYED)
        expiry.renew(tx, planned.deployment, wanted.expires, now)
        check_stored(tx, caller_in(planned.deployment.caller))
        store_inputs(tx, planned.deployment.stack, planned.inputs)

    await store.batch(
        [
            write,
            *_secret_marks(planned),
            *ownership.introductions(planned.before, planned.deployment, wanted.checkout),
        ]
    )


def record_reversion(tx: Transaction, id: str, stack: str, version: int, user: str, now: int) -> None:
    """Add an entry with the status REVERTED to a stack's releases, for `shoal rollback --to VERSION`.

    That command writes the services directly, so the entry has no steps. The entry supersedes a running
    deployment. Nothing is added if the stack has no releases, or has an active deployment that cannot be
    superseded.
    """
    releases = history(tx, stack)
    if not releases or is_in_the_way(releases[0], supersede=True):
        return
    then = next((each for each in releases if each.created_version <= version), None)
    reverted = then is not None and then.status is DeploymentStatus.REVERTED
    record = Deployment(
        id=id,
        stack=stack,
        status=DeploymentStatus.REVERTED,
        message=(
            f"`shoal rollback --to {version}` reverted the stack's services without checking that they run"
        ),
        ended_at=now,
        user=user,
        subject=f"Back to version {version}",
        restores=0 if then is None else then.restores if reverted else then.number,
    )
    _append(tx, record, now)


def _append(tx: Transaction, deployment: Deployment, now: int) -> None:
    last = newest(tx, deployment.stack)
    number = last.number + 1 if last else 1
    if last is not None and (last.status.active or is_unfinished(last)):
        message = f"superseded by release {number}"
        tx.update(replace(last, status=DeploymentStatus.SUPERSEDED, message=message, ended_at=now, digest=""))
    tx.create(replace(deployment, number=number))


def start(deployment: Deployment, tx: Transaction) -> None:
    """Set a fully stored deployment to RUNNING, so that the controller begins to carry it out.

    Raises Unavailable if the deployment is missing or no longer has the status STORING.
    """
    stored = tx.get(Deployment, deployment.id)
    if stored is None or stored.status is not DeploymentStatus.STORING:
        raise Unavailable(
            "the managers could not store the complete deployment. Nothing was changed: try again"
        )
    tx.update(replace(stored, status=DeploymentStatus.RUNNING))


def cancel(tx: Transaction, stack: str, number: int, by: str) -> Deployment:
    """Mark release `number` as cancelled by the user `by`, and return it. The controller then ends it.

    A release that is already rolling back is not marked, with two exceptions: a task is still upgrading a
    service's data, or a controller's error blocks the release (`Deployment.fault`). Raises NotFound, or
    Conflict if the release has already ended.
    """
    deployment = next((each for each in tx.deployments_of(stack) if each.number == number), None)
    if deployment is None:
        raise NotFound(f"stack {stack} has no release {number}")
    if not deployment.status.active:
        raise Conflict(
            f"release {number} of stack {stack} has already ended: its status is {deployment.status}"
        )
    awaits_upgrade = any(upgrading_task(tx, step) for step in tx.steps_of(deployment.id))
    has_effect = deployment.status is not DeploymentStatus.ROLLING_BACK or awaits_upgrade or deployment.fault
    if has_effect and not deployment.cancelled_by:
        tx.update(deployment := replace(deployment, cancelled_by=by or "somebody"))
    return deployment
