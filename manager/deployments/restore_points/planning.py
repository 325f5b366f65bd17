"""Decides whether a deployment takes a backup first, and tells the user which data the backup omits. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.databases.dumps import dump_command
from cluster.objects import Deployment, DeploymentStep, Node, Service
from cluster.objects.backup import Backups
from cluster.objects.deployment import RestorePoint
from cluster.spec import Mount, ServiceMode
from cluster.volumes.backup import VolumeSource
from cluster.volumes.holdings import holdings
from cluster.volumes.local_options import is_bind
from cluster.volumes.task_data import DataKind, data_of_spec, is_system_path
from manager.data.upgrades import data_of_step, has_new_image, is_built
from manager.deployments.releases import history
from manager.deployments.restore_points.reporting import restore_advice
from manager.deployments.restore_points.taking import backups_of
from manager.deployments.writers import written_sources
from manager.planning.comparison import listed
from manager.profile.data import global_image_volumes
from manager.replicated_volumes.survey import survey
from manager.replicated_volumes.users import volume_names
from manager.store import View


class PlannedPoint(NamedTuple):
    """The restore point that a deployment will take, or None, and the `lines` to show in the plan."""

    point: RestorePoint | None
    lines: list[str]


def plan_restore_point(
    view: View, deployment: Deployment, steps: Sequence[DeploymentStep], *, declined: bool
) -> PlannedPoint:
    """Plan a backup if the steps give a service with data a different image from a registry.

    `declined` is true if the user gave `--no-backup`. If such a change gets no backup, the result's lines say
    why.
    """
    if not deployment.policy.checks_data:
        return PlannedPoint(None, [])
    pulled = (step for step in steps if has_new_image(step) and not is_built(step))
    changing = [step for step in pulled if data_of_step(view, step, with_shared=True)]
    if not changing:
        return PlannedPoint(None, [])
    services = [s.before or Service(id=s.object_id, spec=s.service) for s in changing if s.service]
    names = listed([step.name for step in changing])
    if reason := _why_none(deployment, backups_of(view), declined=declined):
        line = f"No backup is taken of the data of {names} before its image changes: {reason}."
        return PlannedPoint(None, [line, *_earlier_point(view, deployment)])

    volumes = _written_volumes(view, services)
    covered = [each for each in volumes if not each.left_out and each.stack == deployment.stack]
    uncovered = sorted(
        {f"volume {each.name}" for each in volumes if each not in covered}.union(
            *map(_never_covered, services)
        )
    )
    lines = []
    if uncovered:
        lines.append(f"No backup is taken of {listed(uncovered)}, which the stack's backups exclude.")
    running = (step.before for step in changing if step.before and not step.before.stopped)
    if not covered and not any(dump_command(each.spec) for each in running):
        return PlannedPoint(None, lines or [f"No backup is taken of {names}: no volume is in use."])
    needed = sorted({each.name for each in covered if each.expected or not each.services})
    first = f"A backup of the stack is taken first, as the image of {names} changes (--no-backup skips it)."
    created = tuple(step.name for step in changing if step.before is None)
    point = RestorePoint(volumes=tuple(needed), uncovered=tuple(uncovered), created=created)
    return PlannedPoint(point, [first, *lines])


def _why_none(deployment: Deployment, backups: Backups | None, *, declined: bool) -> str:
    if deployment.policy.is_rollback:  # the site may be down, and a stopped database gives no dump
        return "rollbacks do not wait for a backup"
    if backups is None:
        return "backups are not set up"
    if backups.paused:
        return "backups are paused until you run `shoal backup setup`"
    if not deployment.safe:
        return "a backup before a deployment requires `x-shoal: {defaults: safe}` in the Compose file"
    return "--no-backup is given" if declined else ""


def _earlier_point(view: View, deployment: Deployment) -> list[str]:
    """For a rollback, return advice on restoring the first restore point taken after the target release.

    The list is empty if there is no such restore point, or the deployment is not a rollback.
    """
    later = (
        each for each in reversed(history(view, deployment.stack)) if 0 < deployment.restores < each.number
    )
    return [advice for each in later if (advice := restore_advice(view, each))][:1]


def _written_volumes(view: View, services: Sequence[Service]) -> list[VolumeSource]:
    """Return the existing volumes that these services write or will write, as a backup would list them.

    A volume has `left_out` set if backups skip it.
    """
    volumes = survey(view).volumes
    written = {source for each in services for source in written_sources(view, each.spec, each.id)}
    for service in services:
        only_read = {
            name for name, mount in volume_names(service.id, service.spec).items() if mount.read_only
        }
        written |= {each.name for each in volumes if service.spec.name in each.services} - only_read
        written |= global_image_volumes(view, service.spec)
    mounts = (pair for each in services for pair in volume_names(each.id, each.spec).items())
    options = {name: _driver_options(mount) for name, mount in mounts}
    return [
        replace(each, left_out="its node leaves it out")
        if _is_skipped_device(view, each, options.get(each.name, {}))
        else each
        for each in volumes
        if each.name in written and not each.left_behind
    ]


def _driver_options(mount: Mount) -> Mapping[str, str]:
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return (driver.options if driver else None) or {}


def _is_skipped_device(view: View, volume: VolumeSource, options: Mapping[str, str]) -> bool:
    """Return whether backups skip a volume because of its `device` driver option.

    A volume with that option is skipped if it is a bind mount of a system path, or if its node reports no
    `DataMark` for it. The mark is how Shoal's data guard recognises the data that it tracks.
    """
    if not (device := options.get("device")):
        return False
    held = holdings(view.get(Node, volume.node_id))[volume.name]
    return held.mark is None or (is_bind(options) and is_system_path(device))


def _never_covered(service: Service) -> Iterator[str]:
    """Yield a description of each host folder and cluster volume that the service writes.

    Backups omit both kinds.
    """
    mounted = data_of_spec(service.id, replace(service.spec, mode=ServiceMode()))  # a global one's, too
    yield from (str(each) for each in mounted if each.kind is DataKind.FOLDER)
    for mount in service.spec.task_template.mounts:
        if mount.type == "cluster" and not mount.read_only:
            yield f"cluster volume {mount.source}"
