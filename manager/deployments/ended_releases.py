"""Updates the status of releases that have ended, and deletes old ones. Pure.

`watch` changes the status of a stack's newest release when a service starts crashing or a canary is promoted
or aborted. `trim` deletes old releases, and the parts of releases that no rollback needs.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.objects import Deployment, DeploymentStep, Node, Quota, Service, Task
from cluster.objects.deployment import DeploymentStatus, StepKind
from cluster.quotas.measures import RELEASE_SIZE, RELEASES, STACKS
from cluster.quotas.stored import stored_bound
from cluster.seams import SECOND
from cluster.states import RestartCondition, TaskReason, TaskState
from cluster.system.wall_clock import AgeGuard, is_recent
from manager.controller.plan import Plan
from manager.data.upgrades import is_back
from manager.deployments.judging.survey import forward
from manager.deployments.kinds.payloads import without_content
from manager.deployments.kinds.services import interference
from manager.deployments.releases import (
    LISTED,
    RESTORABLE,
    held,
    history,
    inherited,
    inherited_steps,
    is_unfinished,
    needs_of,
    services_of,
)
from manager.deployments.restored.undoable import needed_to_go_back
from manager.deployments.writes import SetStatus, Trim
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.plan import Delete
from manager.orchestrator.snapshot import group
from manager.rbac.quotas import storage_quota
from manager.rbac.stack_use import live_stacks, release_size, stacks_with_releases
from manager.store import View
from manager.task_versions import dirty

WATCHED = 600 * SECOND
"""For this long after a deployment has ended, a crash loop gives the release the status CRASHING."""
FORGOTTEN = 24 * 3600 * SECOND
"""The releases of a stack that has no services are deleted this long after its last release ended."""
RESTART_ADVICE = "With `restart: unless-stopped`, a task that crashes is replaced"


def watch(view: View, release: Deployment, now: int, *, may_resume: bool = True) -> Plan:
    """Return the write, if any, that updates the status of a stack's newest release after it has ended.

    A DEPLOYED release becomes CRASHING if, within `WATCHED` of its end, a replica keeps crashing or crashes
    and is not restarted.

    A CANARY release is waiting for a canary's promotion. Its next status is:

    - ROLLING_BACK if the canary was aborted and the release has an automatic rollback.
    - FAILED if a step has failed in any other case.
    - RUNNING if all steps are done, there are HTTP routes to check, and `may_resume` is true. The deployer
      then checks the routes.
    - DEPLOYED if all steps are done in any other case.
    """
    plan = Plan()
    if release.status is DeploymentStatus.DEPLOYED and is_recent(release.ended_at, now, WATCHED):
        crashes = (
            each for step in view.steps_of(release.id) for each in _crash_messages(view, release, step)
        )
        if text := next(crashes, ""):
            plan.do(SetStatus(release, DeploymentStatus.CRASHING, text, now))
    elif release.status is DeploymentStatus.CANARY:
        survey = forward(view, release, now)
        if failed := survey.having(Progress.FAILED):
            status, text = DeploymentStatus.FAILED, survey.standings[failed[0].id].text
            if release.policy.rolls_back and (step := _aborted(view, release, failed)):
                status = DeploymentStatus.ROLLING_BACK
                text = text if step.changed else f"the update of service {step.name} was aborted"
            plan.do(SetStatus(release, status, text, now))
        elif len(survey.having(Progress.DONE, Progress.SKIPPED)) == len(survey.steps):
            # Its routes were not watched while two versions answered, so the deployment resumes for that.
            resumes = release.routes and may_resume
            status = DeploymentStatus.RUNNING if resumes else DeploymentStatus.DEPLOYED
            plan.do(SetStatus(release, status, "", now))
    return plan


def _aborted(view: View, release: Deployment, failed: Sequence[DeploymentStep]) -> DeploymentStep | None:
    """Return a step in `failed` whose service was rolled back, as by `shoal canary abort`, or None.

    Only services that `release` has changed count. If `release` superseded an unfinished release, the
    services changed by the unfinished release count too.
    """
    changed = {step.object_id for step in (*failed, *inherited_steps(view, release)) if step.changed}
    services = ((step, view.get(Service, step.object_id)) for step in failed if step.object_id in changed)
    return next((step for step, service in services if service and is_back(service)), None)


def _crash_messages(view: View, release: Deployment, step: DeploymentStep) -> Iterator[str]:
    """Yield a message for each replica of the step's service that has been crashing since the release ended.

    A replica counts if it has crashed at least twice, or once without being restarted. Nothing is yielded for
    a job, or for a service that somebody has changed outside the release.
    """
    service = view.get(Service, step.object_id) if step.object_kind is StepKind.SERVICE else None
    if service is None or is_job(service):
        return
    for slot in group(view.tasks_of_service(service.id)).values():
        failed = [task for task in slot.tasks if has_crashed(task) and task.version > release.version]
        failed = [task for task in failed if _is_of_release(view, step, service, task)]
        if (len(failed) > 1 or (failed and slot.newest.not_replaced)) and not interference(view, step):
            how = "keeps crashing" if len(failed) > 1 else "has crashed, and is not restarted"
            advice = f". {RESTART_ADVICE}" if is_never_restarted(service) and not step.one_way else ""
            yield f"service {step.name} {how}: {failed[-1].status.error}{advice}"


def _is_of_release(view: View, step: DeploymentStep, service: Service, task: Task) -> bool:
    """Return whether a task runs the release's spec or the service's current spec.

    Any other task comes from a different update that was rolled back, so its crash is not the release's
    fault.
    """
    released = replace(service, spec=step.service or service.spec, spec_version=0)
    node = view.get(Node, task.node_id)
    return not (dirty(service, task, node) and dirty(released, task, node))


def is_never_restarted(service: Service) -> bool:
    """Return whether the service's restart condition is `none`, so that failed tasks are not replaced."""
    policy = service.spec.task_template.restart_policy
    return policy is not None and policy.condition == RestartCondition.NONE


def has_crashed(task: Task) -> bool:
    """Return whether a task has failed by its own fault, rather than that of its node, disk or mounts."""
    accidents = (TaskReason.LOST, TaskReason.MACHINE_STOPS, TaskReason.DISK_FULL, TaskReason.MOUNT_FAILED)
    return task.status.state is TaskState.FAILED and task.status.reason not in accidents


def trim(view: View, releases: Sequence[Deployment], now: int, guard: AgeGuard | None = None) -> Plan:
    """Return the writes that delete a stack's old releases and shrink the remaining ones.

    `releases` is the stack's history, newest first. An old release first loses its steps, and is later
    deleted itself. Every ended release loses the tasks that pulled its images. Its secrets, configs and
    images lose their protection from deletion unless a rollback needs them.

    The releases of a removed stack are deleted after `FORGOTTEN`. `guard` delays that deletion if the clock
    has jumped.
    """
    plan, last, kept = Plan(), releases[0], held(releases)
    gone, for_undo = False, needed_to_go_back(view, last.stack)
    undoable = [last, *inherited(releases, last)] if last.status.active or is_unfinished(last) else []
    whole = {each.id for each in undoable}
    if not last.status.active and not services_of(view, last.stack):
        kept, whole, for_undo, gone = set(), set(), set(), last.ended_at + FORGOTTEN <= now
        if not gone:
            plan.wake(last.ended_at + FORGOTTEN, FORGOTTEN)
        elif guard and (delay := guard.delay(last.ended_at + FORGOTTEN)):
            gone = False
            plan.wake(now + delay, delay)
    restorable = [each.id for each in releases if not each.repeats][:RESTORABLE]
    quota, size = storage_quota(view, last.stack), 0
    listed, room = stored_bound(quota, RELEASES), stored_bound(quota, RELEASE_SIZE)
    if quota is not None and quota.pattern:
        room //= max(1, stored_bound(quota, STACKS))
        if not services_of(view, last.stack):
            _forget_oldest(view, quota, last.stack, plan)
    for index, release in enumerate(releases):
        size += release_size(view, release)
        if release.status.active:
            continue
        is_kept = release.id in kept
        is_spare = index > 0 and not is_kept and release.id not in whole
        is_old = is_spare and release.id not in restorable
        leaves = gone or (index >= listed and (is_old or (is_spare and listed < LISTED)))
        too_large = is_spare and quota is not None and size > room
        for step in view.steps_of(release.id):
            for task in view.pulls_for(step.id):
                plan.do(Delete(task))
            used = step.holds if release.id in whole else _own_holds(step) if is_kept else ()
            holds = tuple(id for id in step.holds if id in used or id in for_undo)
            if leaves or too_large or (index >= RESTORABLE and is_old):
                plan.do(Trim(step))
            elif (small := replace(without_content(step), holds=holds)) != step:
                plan.do(Trim(step, small))
        if leaves:
            plan.do(Trim(release))
    return plan


def _forget_oldest(view: View, quota: Quota, newest: str, plan: Plan) -> None:
    """Add writes to `plan` that limit how many removed stacks under a quota keep their release history.

    `quota` covers all stacks whose names match a pattern. If it allows N stacks, then N removed stacks keep
    their releases: the stack named `newest`, and the most recently deployed of the others. The releases of
    the remaining removed stacks are deleted.
    """
    removed = {*stacks_with_releases(view, quota)} - live_stacks(view) - {newest}
    histories = sorted((history(view, each) for each in removed), key=lambda each: -each[0].created_version)
    for releases in histories[max(0, stored_bound(quota, STACKS) - 1) :]:
        for release in releases:
            for step in view.steps_of(release.id):
                for task in view.pulls_for(step.id):
                    plan.do(Delete(task))
                plan.do(Trim(step))
            plan.do(Trim(release))


def _own_holds(step: DeploymentStep) -> tuple[str, ...]:
    """Return the ids in `step.holds` that are needed to deploy the step's release again.

    `step.holds` lists the secrets, configs and images that the step protects from deletion. Those that are
    needed only to undo the step are left out.
    """
    own = needs_of(step.service) if step.service and step.holds else {step.object_id}
    return tuple(id for id in step.holds if id in own)
