"""A stack's releases know which images have run on a service's data, also after its removal. Pure."""

import re
from collections.abc import Sequence

from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep
from cluster.objects.deployment import StepAction, StepState
from cluster.volumes.task_data import data_of_spec, is_declared
from manager.data.upgrades import changes_image_on_data, new_image, old_image, old_image_name
from manager.deployments.releases import history
from manager.store import View

_VERSIONED = re.compile(r"(?P<repository>[^@]+):v?(?P<version>[0-9]{1,4}(\.[0-9]{1,9})*)([-@][^/]*)?")
"""A longer first number may be the id of a commit."""


def with_earlier_images(view: View, stack: str, steps: Sequence[DeploymentStep]) -> list[DeploymentStep]:
    """Set `earlier_image` where a service is created on the data that a removed one of its name has left."""
    created = {
        step.name: _written(step) for step in steps if step.action is StepAction.CREATE and step.service
    }
    unknown = {name: data for name, data in created.items() if data}
    images: dict[str, str] = {}
    for release in history(view, stack) if unknown else ():
        for step in view.steps_of(release.id):
            if (
                step.service
                and step.name in unknown
                and _has_stayed(step)
                and unknown[step.name] & _written(step)
            ):
                images.setdefault(step.name, step.service.task_template.image)
    return [
        replace(step, earlier_image=images[step.name]) if step.service and step.name in images else step
        for step in steps
    ]


def _written(step: DeploymentStep) -> set[str]:
    """Return the volumes and folders that a step's service writes and does not share. A job has none."""
    spec = step.service
    if spec is None or spec.mode.replicated_job is not None or spec.mode.global_job is not None:
        return set()
    mounted = data_of_spec(step.object_id, spec)
    own = {data.source for data in mounted if data.written and not is_declared(spec.labels, data)}
    return own | {
        each.source for each in spec.task_template.mounts if each.type == "cluster" and not each.read_only
    }


def _has_stayed(step: DeploymentStep) -> bool:
    return step.state is StepState.APPLIED or (step.state is StepState.FAILED and step.since > 0)


def downgrade_warnings(view: View, deployment: Deployment, steps: Sequence[DeploymentStep]) -> list[str]:
    """Warn of each planned step that puts an earlier image back on a service's data."""
    changing = [step for step in steps if changes_image_on_data(view, step)]
    if not changing or deployment.backup:
        return []
    order = _order_of_use(view, deployment.stack)
    return [
        f"service {step.name} gets an older image, and its data stays as the newer one has left it. If that "
        "has upgraded the data, the older one may refuse or damage it"
        for step in changing
        if _is_downgrade(step, order)
    ]


def _order_of_use(view: View, stack: str) -> dict[tuple[str, str], int]:
    """Number the pairs of service and image, in the order in which the stack first had them."""
    order: dict[tuple[str, str], int] = {}
    for release in reversed(history(view, stack)):
        # Old releases lose their steps, so a return may be the first that is known of both images.
        returns = release.restores or release.backup
        for step in view.steps_of(release.id):
            old, new = old_image(step), new_image(step)
            for image in (new, old) if returns else (old, new):
                order.setdefault((step.name, image), len(order))
    return order


def _is_downgrade(step: DeploymentStep, order: dict[tuple[str, str], int]) -> bool:
    """Version numbers in the tags decide. Without them, the image that the service had first is the older."""
    old = _VERSIONED.fullmatch(old_image_name(step))
    new = _VERSIONED.fullmatch(step.service.task_template.image if step.service else "")
    if old and new and old["repository"] == new["repository"]:
        for old_part, new_part in zip(old["version"].split("."), new["version"].split("."), strict=False):
            if int(new_part) != int(old_part):
                return int(new_part) < int(old_part)
    never = len(order)
    return order.get((step.name, new_image(step)), never) < order.get((step.name, old_image(step)), never)
