"""A leader of 0.3.0 applied a deployment's steps without waiting for the backup that a later one planned."""

from msgspec.structs import replace

from cluster.objects import Deployment
from cluster.objects.deployment import Stage
from manager.migrations.step import each
from manager.store import View


def _without_missed_backup(view: View, deployment: Deployment) -> Deployment:
    """A backup that is taken now would have data that the new images have changed."""
    point = deployment.restore_point
    if point is None or point.stored:
        return deployment
    has_begun = any(step.since for step in view.steps_of(deployment.id) if step.stage is not Stage.PULL)
    return replace(deployment, restore_point=None) if has_begun else deployment


STEPS = (each(Deployment, _without_missed_backup),)
