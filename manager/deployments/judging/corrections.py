"""Lets a deployment that corrects a health or readiness check supersede one that is stuck on it. Pure.

A service with a wrong check never becomes ready, which looks the same as a long upgrade of its data. A new
deployment that changes the check therefore takes over from the waiting one, without a rollback. Any other new
deployment has to wait, because the data may really be in the middle of an upgrade.
"""

from cluster.api.deployments import WantedStack
from cluster.extensions.readiness import PORTS, readiness
from cluster.objects import Deployment
from cluster.spec import ContainerSpec, ServiceSpec
from manager.data.upgrades import upgrading_task
from manager.store import View
from manager.task_versions import image_id


def corrects_checks(view: View, release: Deployment | None, wanted: WantedStack) -> bool:
    """Return whether the request `wanted` may supersede the active `release` to fix a failing check.

    All of these must hold:

    - The release has an automatic rollback, and the request allows superseding (`wanted.supersede`).
    - The release is waiting for services that seem to be upgrading their data.
    - The request gives each of those services the same image, but another health or readiness check.
    - No migration is running.
    """
    if release is None or not (release.status.active and release.policy.rolls_back and wanted.supersede):
        return False
    steps = view.steps_of(release.id)
    runs = (task for step in steps if step.migration for task in view.tasks_of_service(step.object_id))
    if any(task.running_at and not task.status.state.terminal for task in runs):
        return False
    specs = {each.spec.name: each.spec for each in wanted.services}
    awaited = [step.service for step in steps if step.service and upgrading_task(view, step)]
    return bool(awaited) and all(_is_corrected(spec, specs.get(spec.name, spec)) for spec in awaited)


def _is_corrected(old: ServiceSpec, new: ServiceSpec) -> bool:
    before, after = (spec.task_template.container_spec or ContainerSpec() for spec in (old, new))
    if image_id(before.image) != image_id(after.image):
        return False
    # The stored ports may be a default, which no file has.
    states_other_ports = (new.labels or {}).get(PORTS) not in (None, (old.labels or {}).get(PORTS))
    has_other_readiness = states_other_ports or readiness(old.labels) != readiness(new.labels)
    return has_other_readiness or before.healthcheck != after.healthcheck
