"""Tells the user which dumps a restore loads, and adds the steps that empty the volumes for them.

Emptying a volume does not delete its present data. The node keeps the data as a *set-aside copy*.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.api.spec_json import spec_json
from cluster.databases.dumps import gaps_in_dump
from cluster.objects import Node, Service
from cluster.objects.restore import NO_FILES, Restore, RestoreStep, StepKind
from cluster.states import NodeState
from cluster.volumes.backup import VolumeSource
from cluster.volumes.replicated import DRIVER
from manager.data.node_names import names_in
from manager.replicated_volumes.users import services_naming
from manager.restores.planning.dump_steps import NotLoaded, saved_volumes, volumes_to_fill
from manager.restores.planning.proposal import Proposal, Saved
from manager.store import View
from manager.store.tables import stack_of


def propose_dumps(
    proposal: Proposal,
    saved: Saved,
    present: View,
    stack: str | None = None,
    volumes: Sequence[VolumeSource] = (),
) -> None:
    """Add to a proposal the lines and warnings about each dump, and the steps that empty the dump's volumes.

    `stack` is None for the restore of a cluster. `volumes` are the volumes that exist now.
    """
    backup, state = saved.manifests[proposal.restore.backup], saved.states[proposal.restore.backup]
    for name in (part.service for part in backup.dumps if stack in (None, part.stack)):
        if names := ", ".join(saved_volumes(name, backup, state)):
            proposal.lines.append(
                f"the dump of {name} is not needed, because its data is restored from the volume backup of "
                f"{names}"
            )
    for dump in [step for step in proposal.restore.steps if step.kind is StepKind.DUMP and step.backup]:
        if (service := state.by_name(Service, dump.name)) is None:
            continue
        try:
            to_fill = volumes_to_fill(spec_json(service.spec))
            if copies := [each for each in volumes if each.name in to_fill and not each.left_behind]:
                for copy in copies:
                    _check_replaceable(copy, service, present)
                hosts = names_in(present, saved.by_id)
                named = [replace(each, hostname=hosts.get(each.node_id, each.hostname)) for each in copies]
                if emptying := _emptying_steps(dump, service, named, present):
                    proposal.restore = _with_emptying(proposal.restore, dump, emptying)
        except NotLoaded as reason:
            proposal.warnings.append(
                f"the backup has the data of {dump.name} only as a dump, which can't be loaded: {reason}"
            )
        else:
            proposal.lines.append(
                f"service {dump.name} will load its dump into an empty volume ({', '.join(to_fill)})"
            )
            proposal.warnings += gaps_in_dump(service.spec)
            parts = saved.manifests[dump.backup].dumps
            proposal.dump_sizes[to_fill[0]] = next(e.stored.size for e in parts if e.service == dump.name)


def unfinished_loads(restore: Restore) -> list[RestoreStep]:
    """Return the dump steps whose load has failed or was interrupted, and may have left partial data.

    These are the steps that are not done, although the service was already allowed to start for the load.
    """
    started = {step.name for step in restore.steps if step.kind is StepKind.EMPTY and step.done}
    return [e for e in restore.steps if e.kind is StepKind.DUMP and not e.done and e.name in started]


def with_load_repeated(
    restore: Restore, dump: RestoreStep, volumes: Sequence[VolumeSource], present: View
) -> Restore:
    """Return the restore changed to empty a dump's volumes and load the dump again. Raises NotLoaded.

    The data of the failed attempt is set aside like any other data, because clients may have written to it.
    """
    if (service := present.by_name(Service, dump.name)) is None:
        raise NotLoaded("the service no longer exists")
    to_fill = volumes_to_fill(spec_json(service.spec))
    copies = [each for each in volumes if each.name in to_fill and not each.left_behind]
    for copy in copies:
        _check_replaceable(copy, service, present)
    repeated = [step for step in restore.steps if step.source == NO_FILES and step.name in to_fill]
    emptied = {(step.name, step.node_id) for step in repeated}
    new = [e for e in copies if (e.name, "" if e.driver == DRIVER else e.node_id) not in emptied]
    # These hostnames are today's, so the user's choice for the backup's nodes does not apply to them.
    added = [replace(step, destination=step.host) for step in _emptying_steps(dump, service, new, present)]
    repeated += [step for step in restore.steps if (step.kind, step.name) == (StepKind.EMPTY, dump.name)]
    steps = (replace(e, done=False, failed=False, node_id="") if e in repeated else e for e in restore.steps)
    return _with_emptying(replace(restore, steps=tuple(steps)), dump, added)


def _check_replaceable(volume: VolumeSource, service: Service, present: View) -> None:
    """Raise NotLoaded unless `volume` may be replaced by an empty one, to load the dump of `service`.

    `volume` exists in the cluster now, and `service` is the service as it was saved in the backup.
    """
    stack, now = stack_of(service), present.by_name(Service, service.spec.name)
    own = {each.spec.name for each in present.of_stack(Service, stack)} | {service.spec.name}
    mounts = (each for each in service.spec.task_template.mounts if each.source == volume.name)
    if others := sorted(_users(volume, present) - own):
        reason = f"it is also used by {', '.join(others)}"
    elif volume.stack not in ("", stack):
        reason = f"it belongs to stack {volume.stack}"
    elif volume.driver != DRIVER and (volume.driver != "local" or volume.options):
        reason = "it is not a plain local volume"
    elif all(each.read_only for each in mounts):
        reason = "the service mounts it read-only"
    elif now is not None and now.stopped:
        reason = "the service is stopped"
    else:
        return
    raise NotLoaded(
        f"volume {volume.name} must be empty for the load, but Shoal cannot replace it because {reason}"
    )


def _users(volume: VolumeSource, present: View) -> set[str]:
    return {*volume.services, *(each.spec.name for each in services_naming(present, volume.name))}


def _emptying_steps(
    dump: RestoreStep, service: Service, copies: Sequence[VolumeSource], present: View
) -> list[RestoreStep]:
    """Return the steps that replace the volumes `copies` with empty ones, for loading a dump.

    A local volume on a node that is not up gets no step. Instead, the later step that deploys the stack lets
    the service start without that volume's data, so that the service does not wait for the node.
    """
    ready = (each for each in present.all(Node) if each.status.state is NodeState.READY)
    up = {name for each in ready for name in (each.description.hostname, each.id)}
    mounts = service.spec.task_template.mounts
    declared = {each.source: each.volume_options.labels for each in mounts if each.volume_options}
    return [
        RestoreStep(
            kind=StepKind.VOLUME,
            name=copy.name,
            host="" if copy.driver == DRIVER else copy.hostname,
            backup=dump.backup,
            source=NO_FILES,
            as_of=dump.as_of,
            labels=copy.labels or dict(declared.get(copy.name) or {}),
            services=tuple(sorted({dump.name, *_users(copy, present)})),
        )
        for copy in copies
        if copy.driver == DRIVER or copy.hostname in up
    ]


def _with_emptying(restore: Restore, dump: RestoreStep, emptying: Sequence[RestoreStep]) -> Restore:
    loading = replace(dump, source=dump.source or f"dump:{dump.name}", failed=False)
    steps = [loading if step == dump else step for step in restore.steps]
    position = sum(step.kind in (StepKind.NODE, StepKind.IMAGE, StepKind.VOLUME) for step in steps)
    return replace(restore, steps=(*steps[:position], *emptying, *steps[position:]))
