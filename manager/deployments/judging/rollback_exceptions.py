"""Decides which services an automatic rollback leaves on their new version. Pure.

1. A service keeps a new image that runs well on its data, since the old image may be unable to read that
   data.
2. A working service keeps a new volume, since the old volume lacks the latest writes.
3. A new service stays while it may be a running job, or may be initialising its data.
4. An upgraded database stays if clients may have written to its new files. Otherwise it is rolled back.
5. Apart from these rules, services that got the same new image are kept or rolled back together.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep, Service, Task
from cluster.objects.deployment import StepAction, StepKind, StepState, UpgradeState
from cluster.values.stack_label import IMAGE
from manager.data.first_starts import FirstStart, first_start
from manager.data.shared_upgrades import may_share_database, release_decides_rollback
from manager.data.upgrades import (
    data_kind,
    data_of_step,
    has_data,
    has_new_image,
    is_back,
    new_image,
    old_image,
    replaced_volumes,
    upgrading_task,
)
from manager.deployments.database_upgrades import state_of
from manager.deployments.kinds.services import way_back
from manager.deployments.one_off_jobs import is_at_first_run
from manager.deployments.releases import needs_of
from manager.orchestrator.snapshot import update_paused
from manager.profile import DataKind
from manager.store import View
from manager.task_versions import image_id


class RollbackExceptions(NamedTuple):
    """What an automatic rollback must not undo. `kept` has the ids of the steps that stay applied."""

    kept: set[str]
    upgrading: dict[str, Task]
    """The tasks that may be upgrading their data, by step id.

    Whether to undo those steps is decided only when each task has become ready or has failed.
    """
    amended: list[DeploymentStep]
    """Edited removal steps of renamed services, which must be stored before anything is undone.

    Undoing such a step recreates the service under its old name, but with the container spec of its
    `successor`.
    """


def rollback_exceptions(
    view: View, deployment: Deployment, steps: Sequence[DeploymentStep]
) -> RollbackExceptions:
    """Return which of the steps an automatic rollback must not undo, given the cluster's current state."""
    upgrading = {step.id: task for step in steps if step.changed and (task := upgrading_task(view, step))}
    successors = {step.successor for step in steps if step.successor}
    upgraded = [step for step in steps if step.since and has_new_image(step) and not step.one_way]
    failed = {step.id for step in steps if step.error and not step.successor}
    failed |= {step.id for step in upgraded if step.id not in successors and _has_gone_back(view, step)}
    failed |= {step.id for step in upgraded if _has_paused_for_release(view, step)}
    if deployment.cancelled_by:  # that is how a person ends the wait for an upgrade
        failed, upgrading = failed | upgrading.keys(), {}
    sound = [step for step in upgraded if step.id not in failed]
    on_data = successors | upgrading.keys() | {s.id for s in sound if has_data(view, s) and _has_run(view, s)}

    kept_images = {new_image(step) for step in sound if step.id in on_data}
    kept_images -= {new_image(step) for step in steps if step.id in failed}
    staying = [step for step in sound if new_image(step) in kept_images]
    staying += [step for step in sound if step.id in on_data and _owns_data(view, step, steps)]
    staying += [step for step in steps if step.id in upgrading or step.id in successors]
    if not deployment.cancelled_by:
        staying += [step for step in steps if step.id not in failed and is_at_first_work(view, step)]
    if not deployment.allow_empty_volumes:  # else the earlier volume has data that the new one lacks
        staying += [step for step in steps if step.id not in failed and _runs_on_new_volume(view, step)]
    if not deployment.policy.is_rollback:  # undoing a rollback restores the newer image
        # What a task is upgrading is known only once it runs.
        owners = [
            step for step in staying if step.id in upgrading or data_kind(view, step) is DataKind.EMBEDDED
        ]
        staying += [step for step in upgraded if _shares_upgraded_database(view, step, owners)]
    staying = [step for step in staying if step.upgrade is None]
    staying += [step for step in steps if state_of(step) is UpgradeState.SERVING]
    return _with_renames(view, staying, [step for step in steps if step.id not in failed], upgrading)


def is_at_first_work(view: View, step: DeploymentStep) -> bool:
    """Return whether the step created a service that may still be doing one-time work.

    That is so if the service is on its first run and could turn out to be a one-off job, or if it has not
    finished its first start, in which it may be initialising its data.
    """
    service = view.get(Service, step.object_id)
    if service is None or step.action is not StepAction.CREATE or step.one_way or step.earlier_image:
        return False
    starts = (first_start(view, task) for task in view.tasks_of_service(service.id))
    return is_at_first_run(view, service) or FirstStart.UNFINISHED in starts


def _runs_on_new_volume(view: View, step: DeploymentStep) -> bool:
    if step.state is not StepState.APPLIED or step.one_way or not replaced_volumes(view, step):
        return False
    service = view.get(Service, step.object_id)
    return service is not None and not (is_back(service) or service.last_good) and has_data(view, step)


def _has_paused_for_release(view: View, step: DeploymentStep) -> bool:
    service = view.get(Service, step.object_id)
    return service is not None and update_paused(service) and release_decides_rollback(view, service)


def _shares_upgraded_database(view: View, step: DeploymentStep, owners: Sequence[DeploymentStep]) -> bool:
    """Return whether undoing `step` could run its old image on a database that another service has upgraded.

    `owners` are the steps of those other services: each stays on its new version, and may have upgraded a
    database.
    """
    service = view.get(Service, step.object_id)
    if service is None or service.last_good or _has_gone_back(view, step):
        return False
    return any(has_new_image(owner) and may_share_database(view, step, owner) for owner in owners)


def _owns_data(view: View, step: DeploymentStep, steps: Sequence[DeploymentStep]) -> bool:
    """Return whether the step's service has data whose format may depend on the version of its image.

    A known database always counts. Other data counts unless the service shares it with another service in
    `steps` that gets the same image. Data shared in that way is assumed to be ordinary files, which any
    version can read.
    """
    peers = (other for other in steps if other.name != step.name and new_image(other) == new_image(step))
    own = data_of_step(view, step).difference(*(data_of_step(view, peer) for peer in peers))
    return bool(own) or data_kind(view, step) in (DataKind.DATABASE, DataKind.EMBEDDED)


def _with_renames(
    view: View, staying: Sequence[DeploymentStep], steps: Sequence[DeploymentStep], upgrading: dict[str, Task]
) -> RollbackExceptions:
    """Return a rollback's exceptions: the `staying` steps and the steps they need, adjusted for renames.

    Suppose that the deployment renamed `db` to `postgres` and gave it a new image, which must stay. The
    rolled-back clients call `db` again, so the rollback recreates `db` with the new image and removes
    `postgres`. But if a service that is not rolled back depends on `postgres`, the rename stays too.
    """
    kept, amended = _with_needs(staying, steps), []
    removals = [step for step in steps if step.action is StepAction.REMOVE and step.since]
    created = [step for step in steps if step.earlier_image and step.id in kept and step.id not in upgrading]
    called = {wait.name for step in steps if step.id in kept for wait in step.waits}
    for step in created:
        removal = next((each for each in removals if _is_renamed_to(view, each, step)), None)
        if removal is None:
            continue
        removals.remove(removal)
        if step.name in called:
            kept.add(removal.id)
            continue
        kept.remove(step.id)
        if not removal.successor and (service := view.get(Service, step.object_id)):
            amended.append(replace(removal, successor=step.id, before=_with_container(removal, service)))
    return RollbackExceptions(kept, upgrading, amended)


def _is_renamed_to(view: View, removal: DeploymentStep, created: DeploymentStep) -> bool:
    if removal.successor:
        return removal.successor == created.id
    same_data = data_of_step(view, removal) & data_of_step(view, created)
    return bool(same_data) and old_image(removal) == old_image(created) and not removal.one_way


def _with_container(removal: DeploymentStep, successor: Service) -> Service:
    """Return a renamed service under its old name, but with its new container spec and registry login.

    `removal` is the step that removed the service with the old name. `successor` is the service with the new
    name, and supplies the container spec and the login.
    """
    assert removal.before is not None
    old, new = way_back(removal.before), successor.spec.task_template
    template = replace(old.spec.task_template, container_spec=new.container_spec)
    labels = {**(old.spec.labels or {}), IMAGE: (successor.spec.labels or {}).get(IMAGE, new.image)}
    spec = replace(old.spec, task_template=template, labels=labels)
    return replace(old, spec=spec, registry_auth=successor.registry_auth)


def _has_gone_back(view: View, step: DeploymentStep) -> bool:
    """Return whether the service no longer has the step's new image, as after an aborted canary."""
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
    """Return the ids of the `kept` steps, and of those for the secrets, configs and new services they need.

    Networks are not included, because a rollback never removes a network that a service uses.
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
