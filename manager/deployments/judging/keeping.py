"""An automatic rollback puts no old image on data that a new one has run with, unless that image has failed.

Services that got the same new image share one fate, as they are one version of one program. Pure.
"""

from collections.abc import Sequence
from typing import NamedTuple

from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import StepAction, StepKind, StepState
from manager.data.upgrades import (
    has_data,
    has_embedded_database,
    has_new_image,
    image_id,
    is_database,
    new_image,
    upgrading_task,
)
from manager.deployments.releases import needs_of
from manager.store import View


class Keeping(NamedTuple):
    """A rollback leaves these steps alone, by their ids."""

    kept: set[str]
    upgrading: dict[str, Task]
    """Whether these go back is decided once their task is ready, or has failed."""


def keeping(view: View, deployment: Deployment, steps: Sequence[DeploymentStep]) -> Keeping:
    """Return what the rollback of these steps leaves alone at present."""
    upgrading = {step.id: task for step in steps if step.changed and (task := upgrading_task(view, step))}
    upgraded = [s for s in steps if s.since and s.before and has_new_image(s) and not s.one_way]
    failed = {step.id for step in steps if step.error}
    failed |= {step.id for step in upgraded if _has_gone_back(view, step)}
    if deployment.cancelled_by:  # that is how a person ends the wait for an upgrade
        failed, upgrading = failed | upgrading.keys(), {}
    failed_images = {new_image(step) for step in steps if step.id in failed}
    sound = [step for step in upgraded if step.id not in failed]
    with_data = [s for s in sound if s.id in upgrading or (has_data(view, s) and _has_run(view, s))]
    kept_images = {new_image(step) for step in with_data} - failed_images
    kept = [step for step in sound if new_image(step) in kept_images]
    # Unlike uploads, a database has a schema. Its service stays even if another with its image fails.
    kept += [step for step in with_data if is_database(view, step) or has_embedded_database(view, step)]
    kept += [step for step in steps if step.id in upgrading]
    return Keeping(_with_needs(kept, [step for step in steps if step.id not in failed]), upgrading)


def _has_gone_back(view: View, step: DeploymentStep) -> bool:
    """An aborted canary has, and so has an update that its own failure action has rolled back."""
    service = view.get(Service, step.object_id)
    return service is None or image_id(service.spec.task_template.image) != new_image(step)


def _has_run(view: View, step: DeploymentStep) -> bool:
    tasks = view.tasks_of_service(step.object_id)
    return any(
        task.running_at and task.created_version > step.since_version
        for task in tasks
        if image_id(task.spec.image) == new_image(step)
    )


def _with_needs(kept: Sequence[DeploymentStep], steps: Sequence[DeploymentStep]) -> set[str]:
    """Return the ids of the kept steps, and of the secrets, configs and new services that they need.

    A new network stays anyway while a service uses it.
    """
    written = [step for step in steps if step.changed and step.state is StepState.APPLIED]
    created = [s for s in written if s.service and s.action is StepAction.CREATE and not s.one_way]
    payloads = [step for step in written if step.object_kind in (StepKind.SECRET, StepKind.CONFIG)]
    ids, unvisited = set[str](), list(kept)
    while unvisited:
        step = unvisited.pop()
        if step.id not in ids and step.service is not None:
            used, awaited = needs_of(step.service), {wait.name for wait in step.waits}
            ids |= {step.id, *(each.id for each in payloads if each.object_id in used)}
            unvisited += [each for each in created if each.name in awaited]
    return ids
