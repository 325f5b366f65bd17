"""Plans the steps that load dumps. A dump is used only if the backup lacks the service's volumes."""

from collections.abc import Iterator, Sequence
from posixpath import normpath

from cluster.api.request_body import converted
from cluster.databases.dumps import load_command, refills
from cluster.engine_json import Json
from cluster.extensions.backup import AUTO_DUMP, EXCLUDE, LOAD, excludes
from cluster.objects import Service
from cluster.objects.restore import RestoreStep, StepKind
from cluster.spec import ServiceSpec
from cluster.volumes.replicated import DRIVER
from cluster.volumes.task_data import DataKind
from manager.backup.manifest import Manifest, dumps_of, stand_in
from manager.restores.planning.logins import not_needed_by
from manager.restores.planning.stack_data import server_of, uses_of
from manager.store import View
from manager.store.tables import stack_of


class NotLoaded(Exception):
    """The restore cannot load a dump automatically. The message gives the reason."""


def dump_steps(backups: Sequence[Manifest], state: View, stack: str | None) -> Iterator[RestoreStep]:
    """Yield the restore steps that load the dumps of a stack, or of all services if `stack` is None.

    `backups` has the chosen backup first, and then earlier ones. A database service that loads its dump stays
    stopped until a step has checked that its volumes are empty. The stack's other services, except such
    databases and their dependencies, stay stopped until the dump is loaded, so that they write nothing that
    the dump would overwrite.
    """
    services = [each for each in state.all(Service) if stack in (None, stack_of(each))]
    loaders = {each.spec.name for each in services if refills(each.spec)}
    clients = not_needed_by(loaders, services)  # a database can't start without its dependencies
    chosen, *earlier = backups

    def waiting_in(own_stack: str) -> tuple[str, ...]:
        return tuple(each.spec.name for each in clients if own_stack and stack_of(each) == own_stack)

    lacking = {each.key for each in (*chosen.failed, *chosen.left_out)}
    for backup, part in dumps_of(backups):
        name = part.service
        lacking.discard(part.key)
        if stack not in (None, part.stack) or saved_volumes(name, chosen, state, earlier):
            continue
        if name in loaders:
            yield RestoreStep(kind=StepKind.EMPTY, name=name, backup=backup, services=(name,))
        waiting = waiting_in(part.stack) if name in loaders else ()
        yield RestoreStep(kind=StepKind.DUMP, name=name, backup=backup, services=waiting, as_of=part.time)
    for service in (each for each in services if f"dump:{each.spec.name}" in lacking):
        name = service.spec.name
        if dumped_volumes(name, state) and not saved_volumes(name, chosen, state, earlier):
            held = {name, *waiting_in(stack_of(service))}  # they must not start unasked on an empty database
            yield RestoreStep(kind=StepKind.DUMP, name=name, services=tuple(sorted(held)))


def volumes_to_fill(spec: Json) -> list[str]:
    """Return the names of the volumes that a service's dump is loaded into, which must be empty first.

    Raises NotLoaded if the service cannot load a dump automatically.
    """
    if not load_command(typed := converted(spec, ServiceSpec)):
        raise NotLoaded(f"the service has no load command (label {AUTO_DUMP.label} or {LOAD.label})")
    if (spec["Mode"].get("Replicated") or {}).get("Replicas") != 1:
        raise NotLoaded("the service does not have exactly one replica")
    excluded = EXCLUDE.get(spec.get("Labels")) or ()
    mounts = (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Mounts") or ()
    if not (mounts := [each for each in mounts if normpath(each["Target"]) in excluded]):
        raise NotLoaded(
            "a dump is loaded only into volumes that are excluded from backups, and the service has none"
        )
    if not refills(typed):
        raise NotLoaded("the volume with the server's data is not among those excluded from backups")
    for mount in mounts:
        if not _is_plain(mount):
            raise NotLoaded(f"Shoal can't tell whether the mount at {mount['Target']} is empty")
    return [each["Source"] for each in mounts]


def saved_volumes(name: str, backup: Manifest, state: View, earlier: Sequence[Manifest] = ()) -> list[str]:
    """Return the names of the volumes with the database of service `name`, if the backup has all of them.

    Return [] if a volume is missing. A non-empty result means that the service's dump need not be loaded. A
    volume that `backup` failed to save is not missing if one of the `earlier` backups has it.
    """
    saved, lost = {part.name for part in backup.volumes}, set[str]()
    for missing in backup.failed:
        is_replaced = any(stand_in(missing, each.volumes) for each in earlier)
        (saved if is_replaced else lost).update(missing.key.split(" ")[1:2])
    needed = dumped_volumes(name, state)
    return sorted(needed) if needed <= saved - lost else []


def dumped_volumes(name: str, state: View) -> set[str]:
    """Return the names of the volumes that most likely have the same data as the dump of service `name`."""
    if (service := state.by_name(Service, name)) is None:
        return set()
    spec = service.spec
    written = [use for use in uses_of(state, service, name) if use.data.written]
    excluded = [use for use in written if use.data.mount and excludes(spec, use.data.mount)]
    # The best evidence counts, since a database may also mount a cache, or a folder of scripts.
    loaded_into = excluded if refills(spec) else []
    of_known_server = [use for use in written if server_of(use)]
    declared = [use for use in written if use.data.mount and use.data.kind is not DataKind.FOLDER]
    return {use.name for use in loaded_into or of_known_server or declared or written}


def is_sidecar(name: str, state: View) -> bool:
    """Return whether a service has no data of its own, so that its dump must be of another service's data.

    Such a service has no writable mount, and excludes no path from backups.
    """
    if (service := state.by_name(Service, name)) is None or EXCLUDE.get(service.spec.labels):
        return False
    return all(mount.read_only or mount.type == "tmpfs" for mount in service.spec.task_template.mounts)


def _is_plain(mount: Json) -> bool:
    """Return whether a mount is an ordinary volume with a fixed name, so nodes can report if it is empty."""
    source = mount.get("Source")
    if (mount.get("Type") or "volume").lower() != "volume" or not source or "{{" in source:
        return False
    driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
    name = driver.get("Name") or "local"
    return name == DRIVER or (name == "local" and not driver.get("Options"))
