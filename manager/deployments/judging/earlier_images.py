"""Finds out from a stack's releases which images have run on a service's data, and detects downgrades. Pure.

This also works for data whose service has been removed or renamed.
"""

import re
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep
from cluster.objects.deployment import StepAction, StepState
from cluster.spec import ServiceSpec
from manager.data.upgrades import (
    data_of_step,
    has_new_image,
    new_image,
    old_image,
    old_image_name,
)
from manager.deployments.releases import history, services_of
from manager.profile.data import written_data
from manager.store import View

_VERSIONED = re.compile(r"(?P<repository>[^@]+):v?(?P<version>[0-9]{1,4}(\.[0-9]{1,9})*)([-@][^/]*)?")
"""Matches an image with a version number in its tag.

The first number has at most four digits, because a longer one may be a commit id.
"""


def with_earlier_images(view: View, stack: str, steps: Sequence[DeploymentStep]) -> list[DeploymentStep]:
    """Return the steps, with `earlier_image` set wherever a new service takes over a removed service's data.

    `earlier_image` is the last image of the removed service. The two services may have different names.
    """
    created = [step for step in steps if step.action is StepAction.CREATE]
    wanted = {step.id: data for step in created if (data := data_of_step(view, step, with_shared=True))}
    if not wanted:
        return list(steps)
    staying = [step for step in steps if step.service and step.action is not StepAction.CREATE]
    in_use = {source for step in staying for source in data_of_step(view, step, with_shared=True)}
    names = {step.name for step in steps if step.service}
    writers: dict[str, dict[str, str]] = {}  # for each source, the last image of each service
    for service_id, spec in earlier_services(view, stack):
        for source in written_data(view, service_id, spec, with_shared=True):
            writers.setdefault(source, {}).setdefault(spec.name, spec.task_template.image)

    def earlier_image(step: DeploymentStep) -> str:
        assert step.service is not None
        repository = _repository(step.service.task_template.image)
        for source in sorted(wanted[step.id]):
            for name, image in writers.get(source, {}).items():
                # On data that others go on writing, a different program is no successor.
                is_renamed = name not in names and (source not in in_use or _repository(image) == repository)
                if name == step.name or is_renamed:
                    return image
        return ""

    return [replace(step, earlier_image=earlier_image(step)) if step.id in wanted else step for step in steps]


def earlier_services(view: View, stack: str) -> Iterator[tuple[str, ServiceSpec]]:
    """Yield the id and spec of each existing service of a stack, then of the services in its releases.

    The releases are read newest first, so a service can appear several times. Undone changes are left out.
    """
    for service in services_of(view, stack):
        yield service.id, (service.last_good or service).spec
    for release in history(view, stack):
        for step in view.steps_of(release.id):
            has_stayed = step.state is StepState.APPLIED or (step.state is StepState.FAILED and step.since)
            if step.service and has_stayed:
                yield step.object_id, step.service
            elif step.before and step.successor:
                yield step.object_id, step.before.spec


def _repository(image: str) -> str:
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def downgrade_warnings(view: View, deployment: Deployment, steps: Sequence[DeploymentStep]) -> list[str]:
    """Return a warning for each planned step that downgrades the image of a service with data."""
    changing = [step for step in steps if has_new_image(step) and data_of_step(view, step)]
    if not changing or not deployment.policy.checks_data:
        return []
    order = _order_of_use(view, deployment.stack)
    return [
        (
            f"service {step.name} is downgraded to an older image, but its data is not. If the newer image "
            "has upgraded the data, the older image may reject or damage it"
        )
        for step in changing
        if _is_downgrade(step, order)
    ]


def _order_of_use(view: View, stack: str) -> dict[tuple[str, str], int]:
    """Return a rank for each pair of service name and image; the earlier its first use, the lower."""
    order: dict[tuple[str, str], int] = {}
    for release in reversed(history(view, stack)):
        # Old releases lose their steps, so a return may be the first that is known of both images.
        returns = not release.policy.from_files
        for step in view.steps_of(release.id):
            old, new = old_image(step), new_image(step)
            for image in (new, old) if returns else (old, new):
                order.setdefault((step.name, image), len(order))
    return order


def _is_downgrade(step: DeploymentStep, order: dict[tuple[str, str], int]) -> bool:
    """Return whether the step's new image is older than the image that it replaces.

    The version numbers in the tags are compared. If that gives no answer, the older image is the one that the
    service used first, according to `order` (from `_order_of_use`).
    """
    image = step.service.task_template.image if step.service else ""
    if (is_lower := has_lower_version(image, old_image_name(step))) is not None:
        return is_lower
    never = len(order)
    return order.get((step.name, new_image(step)), never) < order.get((step.name, old_image(step)), never)


def has_lower_version(image: str, other: str) -> bool | None:
    """Return whether the tag of `image` has a lower version number than the tag of `other`.

    Return None if the repositories differ, if a tag has no version, or if the versions agree as far as both
    go, as 17 and 17.2 do.
    """
    ours, theirs = _VERSIONED.fullmatch(image), _VERSIONED.fullmatch(other)
    if ours and theirs and ours["repository"] == theirs["repository"]:
        for our_part, their_part in zip(
            ours["version"].split("."), theirs["version"].split("."), strict=False
        ):
            if int(our_part) != int(their_part):
                return int(our_part) < int(their_part)
    return None
