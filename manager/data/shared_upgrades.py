"""Finds services that share an embedded database, such as SQLite, and so must roll back together. Pure.

If one service has upgraded the database, the other service's old image may be unable to read it.
"""

from cluster.objects import DeploymentStep, Service
from cluster.values.stack_label import STACK
from manager.data.upgrades import data_of_step, has_new_image, new_image
from manager.store import View
from manager.task_versions import image_id


def may_share_database(view: View, step: DeploymentStep, owner: DeploymentStep) -> bool:
    """Return whether the service of `step` may share an embedded database with the service of `owner`.

    Nodes do not report which volume has the database, so this is a guess from the volumes and folders that
    the two services write. If both have the same image, one common volume or folder is enough. Otherwise the
    service of `step` must write all that the other service writes. That rules out, for example, a proxy that
    shares only an application's uploads.
    """
    owned = data_of_step(view, owner)
    shared = owned & data_of_step(view, step)
    is_same_program = new_image(step) == new_image(owner)
    return step.name != owner.name and bool(shared) and (is_same_program or shared == owned)


def release_decides_rollback(view: View, service: Service) -> bool:
    """Return whether a service's failed update must pause instead of rolling back by itself.

    The update must pause if the stack's newest release has given new images to this service and to another
    one, and the two may share an embedded database. The other service may have upgraded the database, so only
    the rollback of the whole release can decide whether this service may return to its old image.
    """
    releases = view.deployments_of((service.spec.labels or {}).get(STACK, ""))
    release = max(releases, key=lambda each: each.number, default=None)
    if release is None or not release.policy.rolls_back or release.policy.is_rollback:
        return False
    if not release.status.active and service.spec.name not in release.kept:
        return False
    image, previous = image_id(service.spec.task_template.image), service.previous_spec
    # Beside a canary, the old image runs on the data anyway.
    if service.last_good or previous is None or image_id(previous.task_template.image) == image:
        return False
    upgraded = [step for step in view.steps_of(release.id) if step.since and has_new_image(step)]
    own = (step for step in upgraded if step.object_id == service.id and new_image(step) == image)
    return any(may_share_database(view, step, other) for step in own for other in upgraded)
