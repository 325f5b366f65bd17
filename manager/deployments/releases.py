"""Answers questions about a stack's history, such as which release a rollback returns to. Pure."""

import hashlib
from collections.abc import Iterable, Sequence
from itertools import takewhile

from cluster.extensions.autoscaling import PREFIX as AUTOSCALING
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.cluster_image import images_of
from cluster.objects.deployment import DeploymentStatus, StepKind, StepState
from cluster.quotas.stored import MAX_RELEASES
from cluster.spec import ServiceSpec
from manager.data.location import is_unstarted
from manager.store import View
from manager.versions.payloads import used_by

LISTED = MAX_RELEASES
"""How many releases a stack's history keeps, unless the stack's quota sets another number."""
RESTORABLE = 10
"""How many of the newest releases keep their steps, and so can be the target of a rollback.

The last good release keeps its steps in any case. A release that only repeats an earlier one is not counted.
"""


def services_of(view: View, stack: str) -> list[Service]:
    """Return a stack's services."""
    return list(view.of_stack(Service, stack))


def revision(view: View, stack: str) -> str:
    """Return a hash that changes whenever a service of the stack is created, changed or removed.

    Scaling by the autoscaler does not change the hash.
    """
    own = sorted(
        (each.id, each.previous_spec_version if _is_autoscaled(each) else each.spec_version)
        for each in services_of(view, stack)
    )
    return hashlib.sha256(repr(own).encode()).hexdigest()


def _is_autoscaled(service: Service) -> bool:
    return any(label.startswith(AUTOSCALING) for label in service.spec.labels or ())


def newest(view: View, stack: str) -> Deployment | None:
    """Return a stack's newest deployment, or None if it has none.

    Only the newest deployment can be active.
    """
    return max(view.deployments_of(stack), key=lambda each: each.number, default=None)


def is_only_prepared(view: View, stack: str) -> bool:
    """Return whether a stack has been prepared but never really deployed.

    That is so if its newest release is a first release that created services without starting them, as
    `shoal compose run` does, and nobody has started those services since.
    """
    last = newest(view, stack)
    steps = view.steps_of(last.id) if last is not None and last.first else ()
    created = [view.get(Service, step.object_id) for step in steps if step.no_start and not step.recorded]
    return bool(created) and all(each is None or is_unstarted(view, each) for each in created)


def history(view: View, stack: str) -> list[Deployment]:
    """Return a stack's deployments, the newest first."""
    return sorted(view.deployments_of(stack), key=lambda each: -each.number)


def is_unfinished(release: Deployment) -> bool:
    """Return whether a release with automatic rollback is waiting for its canary to be promoted or aborted.

    The stack's next deployment supersedes such a release.
    """
    return release.policy.rolls_back and release.status is DeploymentStatus.CANARY


def inherited(releases: Sequence[Deployment], heir: Deployment) -> list[Deployment]:
    """Return the unfinished releases that the deployment `heir` has superseded, newest first.

    An automatic rollback of `heir` undoes these releases too, so that the stack returns to its last good
    release. `releases` is the stack's history, newest first.
    """
    earlier = (each for each in releases if heir.policy.rolls_back and each.number < heir.number)
    return list(
        takewhile(lambda each: each.policy.rolls_back and each.status is DeploymentStatus.SUPERSEDED, earlier)
    )


def inherited_steps(view: View, heir: Deployment) -> list[DeploymentStep]:
    """Return the steps of the unfinished releases that the deployment `heir` has superseded."""
    return [step for each in inherited(history(view, heir.stack), heir) for step in view.steps_of(each.id)]


def in_force(releases: Sequence[Deployment]) -> Deployment | None:
    """Return the release that is in effect: the newest that an automatic rollback has not completely undone.

    `releases` is a stack's history, newest first. Return None if there is no such release.
    """
    back = (DeploymentStatus.ROLLED_BACK, DeploymentStatus.CANCELLED)
    return next(
        (each for each in releases if each.kept or not (each.policy.rolls_back and each.status in back)), None
    )


def last_good(releases: Sequence[Deployment]) -> Deployment | None:
    """Return the release to which `shoal rollback` returns by default, or None if there is none.

    `releases` is a stack's history, newest first. The result is the newest good release other than the
    current one. A finished rollback counts as the release that it brought back, so repeated rollbacks go
    further and further back. Likewise, a release that deployed nothing new (`Deployment.repeats`) counts as
    the release that it repeats.
    """
    counted = [each for each in releases if not (each.status.active and each.policy.is_rollback)]
    present = highest = (counted[0].repeats or counted[0].number) if counted else 0
    for each in counted:
        good = each.status is DeploymentStatus.DEPLOYED and not each.repeats
        if each.number <= highest:
            if good and each.number != present:
                return each
            if each.status is DeploymentStatus.REVERTED or (good and each.policy.is_rollback):
                present, highest = each.restores if each.number == present else 0, each.restores
        if each.first:  # earlier releases belong to a removed stack of the same name
            break
    return None


def needs_of(spec: ServiceSpec) -> set[str]:
    """Return the ids of the secrets, configs and cluster images that a service's spec uses."""
    return used_by(spec) | images_of(spec.task_template)


def held(releases: Sequence[Deployment]) -> set[str]:
    """Return the ids of the releases whose secrets, configs and images must not be deleted.

    These releases are:

    - The release that is being deployed or rolled back, if any.
    - The newest good release.
    - The default target of `shoal rollback` (`last_good`).
    - The release that would be that target if the history ended at the newest good release.
    """
    good = [each for each in releases if each.status is DeploymentStatus.DEPLOYED and not each.repeats]
    since = [each for each in releases if good and each.number <= good[0].number]
    kept = (
        *(each for each in releases if each.status.active),
        *good[:1],
        last_good(since),
        last_good(releases),
    )
    return {each.id for each in kept if each is not None}


def released_steps(view: View, stack: str) -> dict[tuple[StepKind, str], DeploymentStep]:
    """Return the step that last deployed each of a stack's objects, by the object's kind and name."""
    return applied_steps(view, history(view, stack))


def applied_steps(view: View, releases: Iterable[Deployment]) -> dict[tuple[StepKind, str], DeploymentStep]:
    """Return the step that last deployed each object in these releases, which come newest first.

    These steps do not count:

    - Steps that were never applied, or were rolled back.
    - Steps that only move a service outside the deployment to new secrets or configs (`follows`).
    - Steps that only record the spec of a service that a partial deployment skips (`recorded`).
    """
    steps: dict[tuple[StepKind, str], DeploymentStep] = {}
    for release in releases:
        back = release.status in (DeploymentStatus.ROLLED_BACK, DeploymentStatus.ROLLING_BACK)
        for step in reversed(view.steps_of(release.id)):
            stays = step.state is StepState.APPLIED or (step.state is StepState.FAILED and step.since > 0)
            taken_back = back and not step.one_way and step.name not in release.kept
            if stays and not (step.follows or step.recorded or taken_back):
                steps.setdefault((step.object_kind, step.name), step)
        if release.first:
            break
    return steps
