"""Chooses what to advise the user after a release has failed, crashed or been cancelled. Pure.

Both the commands and the list of problems show this advice.
"""

from collections.abc import Sequence

from cluster.objects import Deployment, Service
from cluster.objects.deployment import DeploymentStatus, StepAction, StepKind, StepState
from cluster.states import UpdateState
from manager.data.upgrades import has_data, has_new_image, is_back, new_image
from manager.deployments.database_upgrades import is_before_upgrade
from manager.deployments.judging.changed_passwords import password_causes
from manager.deployments.one_off_jobs import is_never_undone
from manager.deployments.releases import history, last_good
from manager.deployments.restore_points.reporting import restore_advice
from manager.planning.comparison import listed
from manager.store import View
from manager.task_versions import image_id

_GONE_WRONG = (
    DeploymentStatus.FAILED,
    DeploymentStatus.ROLLED_BACK,
    DeploymentStatus.CANCELLED,
    DeploymentStatus.CRASHING,
)
_GO_FORWARD = "Run `shoal deploy` with a corrected version that can read the current data."


def repair_advice(view: View, release: Deployment) -> list[str]:
    """Return sentences that tell the user how to recover from a failed, crashing or cancelled release.

    The list is empty if there is nothing to repair. For a release that is not the stack's newest, the only
    advice is how to restore the backup taken before it.
    """
    if release.status not in _GONE_WRONG:
        return []
    releases = history(view, release.stack)
    if not releases or releases[0].id != release.id:
        return _first_restore_point(view, [release])
    return [*password_causes(view, release), *_repairs(view, release, releases)]


def _repairs(view: View, release: Deployment, releases: Sequence[Deployment]) -> list[str]:
    """Return advice on how to recover from a stack's newest release."""
    good = last_good(releases)
    if good is None:
        since = " since the stack was last removed" if _was_removed(releases) else ""
        advice = [f"There is no earlier good release{since}. Fix the problem and deploy again."]
        return (advice if _has_left_changes(view, release) else []) + _first_restore_point(view, [release])

    if is_before_upgrade(view, good):
        return [_GO_FORWARD]

    oldest_first = releases[::-1]
    failures = [each for each in oldest_first if each.number > good.number and each.status in _GONE_WRONG]
    if names := _failed_on_good_version(view, release, good):
        # A later restore point has the data that the good version has refused.
        stuck = [each for each in failures if set(names) & set(each.failing)]
        why = (
            f"A rollback would not help: {listed(names)} also failed with the version from release "
            f"{good.number}."
        )
        return [
            why,
            _GO_FORWARD,
            *(_first_restore_point(view, [*stuck, release]) or _other_backups(view, release)),
        ]
    attempts = [release, *(each for each in failures if each.restores == good.number)]
    if tried := next(filter(_is_failed_rollback, attempts), None):
        command = f"shoal rollback --stack {release.stack} --release {tried.restores}"
        if any(step.object_kind is StepKind.IMAGE and step.error for step in view.steps_of(tried.id)):
            return [f"When the nodes can pull the images of release {tried.restores}, run `{command}` again."]
        later = [release, *(each for each in oldest_first if each.number > tried.restores)]
        why = f"The rollback to release {tried.restores} failed."
        repair = _GO_FORWARD
        if tried is release and password_causes(view, release):
            repair = (
                f"Once the password is set, run `{command}` again. If it was already set, deploy a "
                "corrected version."
            )
        return [why, repair, *(_first_restore_point(view, later) or _other_backups(view, release))]

    lasting = [each for each in reversed(failures) if _has_left_changes(view, each)]
    restore = _first_restore_point(view, [release, *lasting])
    if not lasting:
        return restore
    rollback = f"`shoal rollback --stack {release.stack}` returns to release {good.number}"
    if risk := rollback_risk(view, good):
        return [_GO_FORWARD, f"{rollback}{risk}.", *restore]
    return [f"{rollback}.", *restore]


def rollback_risk(view: View, good: Deployment) -> str:
    """Return a warning if a rollback to the release `good` would run old images on newer data, or else "".

    The data counts as newer if a later image may have changed it. The warning continues a sentence about the
    rollback: ", but runs the old version of SERVICES on data …".
    """
    later = [each for each in view.deployments_of(good.stack) if each.number > good.number]
    names = {name for each in later for name in each.kept}
    for step in (step for each in later for step in view.steps_of(each.id)):
        if step.action is StepAction.CREATE and not step.earlier_image:
            names.discard(step.name)  # it has no old version
        service = view.get(Service, step.object_id)
        is_in_force = service is not None and image_id(service.spec.task_template.image) == new_image(step)
        if is_in_force and has_new_image(step) and has_data(view, step):
            names.add(step.name)
    services = filter(None, (view.by_name(Service, name) for name in names))
    names = {each.spec.name for each in services if not is_never_undone(view, each)}
    return (
        (
            f", but runs the old version of {listed(sorted(names))} on data that the new version may have "
            "changed"
        )
        if names
        else ""
    )


def _was_removed(releases: Sequence[Deployment]) -> bool:
    """Return whether the history has a good release from before the stack's last removal."""
    began = next((each.number for each in releases if each.first), 0)
    return any(each.number < began and each.status is DeploymentStatus.DEPLOYED for each in releases)


def _is_failed_rollback(release: Deployment) -> bool:
    failed = release.status in (DeploymentStatus.FAILED, DeploymentStatus.ROLLED_BACK)
    return failed and release.policy.is_rollback and not release.cancelled_by


def _failed_on_good_version(view: View, release: Deployment, good: Deployment) -> list[str]:
    """Return the names of the services that were rolled back to the image of `good`, and still failed."""
    names = []
    for step in view.steps_of(good.id):
        service = view.get(Service, step.object_id)
        if service is None or service.update_status is None or not is_back(service):
            continue
        failed = step.name in release.failing or service.update_status.state is UpdateState.ROLLBACK_PAUSED
        if failed and image_id(service.spec.task_template.image) == new_image(step):
            names.append(step.name)
    return names


def _has_left_changes(view: View, release: Deployment) -> bool:
    if release.kept or release.status is DeploymentStatus.CRASHING:
        return True
    return release.status is not DeploymentStatus.ROLLED_BACK and any(
        step.changed and step.since and step.state is not StepState.UNDONE and not step.migration
        for step in view.steps_of(release.id)
        if step.object_kind is StepKind.SERVICE
    )


def _first_restore_point(view: View, releases: Sequence[Deployment]) -> list[str]:
    return [advice for each in releases if (advice := restore_advice(view, each))][:1]


def _other_backups(view: View, release: Deployment) -> list[str]:
    cluster = view.cluster()
    if cluster is None or cluster.backups is None or not cluster.backups.stored_at:
        return []
    command = f"shoal restore stack {release.stack} --backup ID"
    return [
        f"To restore earlier data, choose a backup from `shoal backup ls` and run `{command}` as an admin."
    ]
