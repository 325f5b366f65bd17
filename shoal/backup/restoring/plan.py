"""Turns a backup into the steps that restore a volume, a stack or the cluster. Pure.

In all functions, `backups` begins with the chosen backup. Earlier backups follow, newest first, and supply
the parts that failed in the chosen one. `state` is the managers' state in the chosen backup.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotFound
from cluster.extensions.backup import excludes
from cluster.objects import ClusterImage, Node, Service
from cluster.objects.cluster_image import images_of
from cluster.objects.data_claim import slot_name
from cluster.objects.restore import CLUSTER, NO_FILES, Restore, RestoreStep, StepKind
from cluster.system.wall_clock import is_doubtful, is_future
from cluster.values.cluster_images import short
from cluster.values.quantities import span
from cluster.values.timestamps import rfc3339
from cluster.volumes.backup import ClaimedData
from cluster.volumes.task_data import DataKind, data_of_spec
from manager.backup.holds import homes
from manager.backup.manifest import Manifest, Missing, SavedVolume, volumes_of
from manager.data.claims import is_used
from manager.data.copies import located_claims
from manager.data.host_names import names_of
from manager.data.replacements import dumping_stack
from manager.replicated_volumes.users import services_naming, volume_names
from manager.restores.origins import WRITES
from manager.restores.planning.dump_steps import dump_steps
from manager.restores.planning.stack_data import replica_names
from manager.store import View
from manager.store.tables import stack_of
from shoal.backup.restoring.saved_nodes import called_by_id, saved_names


def cluster_plan(backups: Sequence[Manifest], state: View) -> Restore:
    """Return the plan for restoring the whole cluster.

    `state` is the managers' state in the backup. Raises InvalidArgument.
    """
    _check_scope(backups[0], None)
    everyone = tuple(service.spec.name for service in state.all(Service))
    named = saved_names(backups[0], state)
    labelled = [
        RestoreStep(kind=StepKind.NODE, name=host, host=host, labels=dict(node.spec.labels))
        for node in state.all(Node)
        if node.spec.labels and (host := named[node.id])
    ]
    images, dumps = _images(backups, state, None), dump_steps(backups, state, None)
    return _plan(
        CLUSTER, backups, state, [*labelled, *images, *_parts(backups, state, None, everyone), *dumps]
    )


def stack_plan(backups: Sequence[Manifest], state: View, stack: str, present: Sequence[str]) -> Restore:
    """Return the plan for restoring a stack.

    `present` names the stack's current services. Raises NotFound.
    """
    _check_scope(backups[0], stack)
    names = {service.spec.name for service in state.all(Service) if stack_of(service) == stack}
    if not names:
        raise NotFound(f"backup {backups[0].id} has no stack {stack}")
    everyone = tuple(sorted({*names, *present}))
    definitions = RestoreStep(
        kind=StepKind.STACK,
        name=stack,
        backup=backups[0].id,
        services=everyone,
        host_names=names_of(state, names),
    )
    steps = [*_images(backups, state, stack), *_parts(backups, state, stack, everyone), definitions]
    steps += dump_steps(backups, state, stack)
    return _plan(f"stack {stack}", backups, state, steps)


def _check_scope(backup: Manifest, stack: str | None) -> None:
    """Raise InvalidArgument if `backup` is a restore point of a stack other than `stack`.

    `stack` is None for a restore of the whole cluster, which no restore point allows.
    """
    if backup.stack not in ("", stack):
        raise InvalidArgument(
            f"backup {backup.id} is a restore point taken before a release, and contains only the data of "
            f"stack {backup.stack}. Omit --backup to use the newest full backup"
        )


def can_replace(point: Manifest, point_state: View, backup: Manifest, state: View) -> bool:
    """Return whether a stack can be restored from its restore point `point` instead of the full `backup`.

    A restore point is a backup of one stack. All of these conditions must hold:

    - The restore point has no failed part and no inconsistent volume.
    - The restore point has each volume and dump of the stack that `backup` has.
    - The stack's services have the same images in `point_state` (the restore point's state) as in `state`.
    """

    def images(view: View) -> set[tuple[str, str]]:
        services = view.of_stack(Service, point.stack)
        return {(spec.name, spec.task_template.image) for each in services for spec in each.served_specs}

    def parts(manifest: Manifest) -> set[str]:
        volumes = {each.key for each in manifest.volumes if each.stack == point.stack}
        return volumes | {each.key for each in manifest.dumps if each.stack == point.stack}

    if point.failed or any(each.inconsistent for each in point.volumes):
        return False
    return parts(backup) <= parts(point) and images(state) == images(point_state)


def concerns_stack(missing: Missing, state: View, stack: str) -> bool:
    """Return whether a part that a backup lacks may be needed by `stack`.

    `state` is the managers' state in that backup.
    """
    kind, _, image = missing.key.partition(" ")
    if kind != "image":
        return missing.stack in (None, stack)
    services = [each for each in state.all(Service) if stack_of(each) == stack]
    tasks = [spec.task_template for e in services for spec in (*e.served_specs, e.previous_spec) if spec]
    containers = [task.container_spec for task in tasks if task.container_spec]
    names = {name for each in containers for name in (each.image, *(m.source for m in each.mounts or ()))}
    return image in names.union(*map(images_of, tasks))


def unlisted_volumes(backup: Manifest, state: View, stack: str) -> list[tuple[str, str]]:
    """Return (volume, service) for each volume that the stack writes, but that the manifest does not list.

    A volume that is listed as failed or left out is not returned.
    """
    keys = [each.key for parts in (backup.volumes, backup.failed, backup.left_out) for each in parts]
    recorded = {name for key in keys for name in key.split(" ")[1:2]}
    services = {each.spec.name: each for each in state.all(Service) if stack_of(each) == stack}
    written = {
        data.source: name
        for name, service in services.items()
        for data in data_of_spec(service.id, service.spec)
        if data.written and data.kind is not DataKind.FOLDER
    }
    for claim, _ in located_claims(state):
        if claim.service_name in services and claim.used and not claim.is_folder and is_used(state, claim):
            written[claim.source] = claim.service_name
    return sorted((volume, name) for volume, name in written.items() if volume not in recorded)


def excluded_and_lost(state: View, stack: str, claimed: Sequence[ClaimedData]) -> list[ClaimedData]:
    """Return the volumes of `stack` that are excluded from backups and whose node is down or removed.

    `claimed` lists the data that the managers have tied to services' replicas, and the result is a subset of
    that list. A volume that several services use counts only if all of those services exclude it.
    """
    excluded = {
        (service.spec.name, name)
        for service in state.of_stack(Service, stack)
        for name, mount in volume_names(service.id, service.spec).items()
        if excludes(service.spec, mount)
    }
    needed = {each.source for each in claimed if (each.service, each.source) not in excluded}
    lost = (each for each in claimed if each.lost and each.source not in needed)
    return list({(each.source, each.node_id): each for each in lost}.values())


def volume_plan(
    backups: Sequence[Manifest],
    name: str,
    host: str,
    target: str,
    users: Sequence[str],
    state: View | None = None,
) -> Restore:
    """Return the plan for restoring one volume, under the name `target` if that is given.

    `host` selects the source node if several nodes had a local volume of that name. `users` names the
    services that use the volume, which are stopped meanwhile. Raises NotFound, InvalidArgument.
    """

    def is_meant(volume: SavedVolume) -> bool:
        node = state.get(Node, volume.part.node_id) if state is not None else None
        hostname = node.description.hostname if node else ""
        return host in ("", volume.host, volume.part.node, volume.part.node_id, hostname)

    parts = [each for each in volumes_of(backups) if each.part.name == name and is_meant(each)]
    if not parts:
        lacks = f"backup {backups[0].id} has no volume {name}{f' of node {host}' if host else ''}"
        if state is not None and (stack := dumping_stack(state, name)):
            lacks += (
                ", because its database is saved as a dump. To load the dump, and restore the rest of the "
                f"stack with it, run `shoal restore stack {stack}`"
            )
        raise NotFound(lacks)
    if len(parts) > 1:
        hosts = sorted(each.host for each in parts)
        raise InvalidArgument(f"{', '.join(hosts)} each had a volume {name}").choosing("--from-node", hosts)
    step = replace(_step(parts[0], users, None if target else state), target=target)
    slots = _homes(backups, state, [step]) if state is not None and not target else {}
    return Restore(subject=f"volume {name}", backup=backups[0].id, steps=(step,), homes=slots)


def without(restore: Restore, names: Sequence[str]) -> Restore:
    """Return `restore` with steps marked as skipped, one or more for each of the `names` (`--without NAME`).

    Several unfinished steps may share a name, such as the steps for one volume on several nodes. If some of
    them are stuck (they have failed, or no backup has their data), only the stuck steps are skipped. If none
    is stuck, all steps of that name that write a volume or a node's labels are skipped. In both cases, a
    LOGIN step of that name, which sets a database's credentials, is skipped too.

    Raises InvalidArgument if a name matches no step that can be skipped.
    """
    left = [
        step for step in restore.steps if not step.done and step.kind not in (StepKind.STACK, StepKind.SPECS)
    ]
    skipped: list[RestoreStep] = []
    for name in names:
        named = [step for step in left if step.name == name]
        stuck = [step for step in named if step.failed or step.is_lacking]
        if not (meant := stuck or [s for s in named if s.kind in (*WRITES, StepKind.NODE)]):
            raise InvalidArgument(
                f"--without {name}: the restore has no failed part, pending volume or pending node with "
                "this name"
            )
        skipped += [*meant, *(step for step in named if step.kind is StepKind.LOGIN)]
    steps = (
        replace(step, done=True, failed=True, host_names={}) if step in skipped else step
        for step in restore.steps
    )
    return replace(restore, steps=tuple(steps))


def age_line(step: RestoreStep, chosen: str, manifest: Manifest, now: int) -> str:
    """Return the plan's line on the age of a step's data, or "" if the step needs none.

    `manifest` is the backup that the step reads. The line names that backup if it is not the `chosen` one.
    """
    if step.source == NO_FILES:
        return ""
    if step.kind is StepKind.VOLUME:
        part = manifest.volume(step.name, step.host)
        what, time = f"volume {step.name}" + (f" of {step.host}" if step.host else ""), part.time
    elif step.kind is StepKind.DUMP:
        what, time = f"dump of {step.name}", next(e.time for e in manifest.dumps if e.service == step.name)
    elif step.kind is StepKind.IMAGE and step.backup != chosen:
        what, time = f"image {short(step.name)}", 0
    else:
        return ""
    if step.source:
        what = f"the data for {step.name}"
    earlier = f": backup {chosen} lacks it, so it comes from the earlier backup {step.backup}"
    return f"{what} is {backup_age(manifest, now, time)}{earlier if step.backup != chosen else ''}"


def backup_age(backup: Manifest, now: int, part_time: int = 0) -> str:
    """Return a phrase with the age and date of a backup, or of one of its parts if `part_time` is given.

    `part_time` is when that part was read. If a wrong clock may have dated the backup, the phrase says that
    the age is doubtful.
    """
    time = part_time or backup.time
    if not is_doubtful(backup.time, backup.later_dates, now):
        return age(time, now)
    why = (
        "in the future"
        if is_future(backup.time, now)
        else f"but stored after a backup of {_date(backup.later_dates[0])}"
    )
    return f"of doubtful age (dated {_date(time)}, {why})"


def _date(time: int) -> str:
    return f"{rfc3339(time)[:19].replace('T', ' ')} UTC"


def age(time: int, now: int) -> str:
    """Return the age and date of data from `time` as a phrase: "AGE old (DATE UTC)". Times are in ns."""
    return f"{span(now - time)} old ({_date(time)})"


def _plan(subject: str, backups: Sequence[Manifest], state: View, steps: list[RestoreStep]) -> Restore:
    slots = _homes(backups, state, steps)
    used = {(slot.rpartition(".")[0], host) for slot, host in slots.items()}
    # A new slot without claims takes the newest copy, so those that were in use are written last.
    steps.sort(
        key=lambda step: (
            list(StepKind).index(step.kind),
            any((name, step.host) in used for name in step.services),
        )
    )
    return Restore(subject=subject, backup=backups[0].id, steps=tuple(steps), homes=slots)


def _homes(backups: Sequence[Manifest], state: View, steps: Sequence[RestoreStep]) -> dict[str, str]:
    """Return, by "SERVICE.SLOT", the node that had each replica's local volumes at the time of the backup.

    Only the services that the steps stop are included.
    """
    slots, held = (
        homes(state, called_by_id(backups[0], state)),
        {name for step in steps for name in step.services},
    )
    for volume in volumes_of(backups):
        if volume.host != volume.part.node and any(step.name == volume.part.name for step in steps):
            slots |= {slot: volume.part.node for slot in volume.part.slots if slots.get(slot) == volume.host}
    slots |= {slot_name(each.service_name, each.slot): step.host for step in steps for each in step.claims}
    return {slot: host for slot, host in slots.items() if slot.rpartition(".")[0] in held}


def _images(backups: Sequence[Manifest], state: View, stack: str | None) -> Iterator[RestoreStep]:
    """Yield a step for each cluster-built image that the services need and the backups have, oldest first.

    The order matters because later builds take their base images from the image that was published last.
    """
    services = [each for each in state.all(Service) if stack in (None, stack_of(each))]
    specs = [spec for each in services for spec in (*each.served_specs, each.previous_spec) if spec]
    named = {reference for spec in specs for reference in images_of(spec.task_template)}
    for image in sorted(state.all(ClusterImage), key=lambda each: each.published_at):
        having = [each.id for each in backups if any(part.id == image.id for part in each.images)]
        if image.id in named and having:
            yield RestoreStep(kind=StepKind.IMAGE, name=image.id, backup=having[0])


def _parts(
    backups: Sequence[Manifest], state: View, stack: str | None, everyone: tuple[str, ...]
) -> Iterator[RestoreStep]:
    failed, seen = {each.key: each for each in backups[0].failed}, set()
    for volume in volumes_of(backups):
        part = volume.part
        seen.add(replace(part, node=volume.host).key)
        if stack in (None, part.stack):
            users = {*part.services, *(each.spec.name for each in services_naming(state, part.name))}
            yield _step(volume, sorted(users), state)
    for key in sorted(failed.keys() - seen):  # no backup has it, so its services must not start unasked
        _, name, host, *_ = *key.split(" "), "", ""
        users = {each.spec.name for each in services_naming(state, name)}
        users.update(slot.rpartition(".")[0] for slot in failed[key].slots)  # anonymous volumes too
        if lacking := sorted(users.intersection(everyone)):
            yield RestoreStep(kind=StepKind.VOLUME, name=name, host=host, services=tuple(lacking))


def _step(volume: SavedVolume, users: Sequence[str], state: View | None) -> RestoreStep:
    part = volume.part
    located = located_claims(state, part.name) if state is not None and part.kind == "local" else ()
    names = (
        replica_names(names_of(state, {*users, *part.services}), state, part.node)
        if state is not None
        else ()
    )
    return RestoreStep(
        kind=StepKind.VOLUME,
        name=part.name,
        host=part.node,
        backup=volume.backup,
        as_of=part.time,
        services=(*users,),
        claims=tuple(claim for claim, at in located if volume.host in (at.hostname, at.node_id)),
        host_names=dict(names),
    )
