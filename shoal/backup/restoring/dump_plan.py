"""These pure functions decide which dumps a restore loads, and plan the steps for that."""

from collections.abc import Iterator, Sequence
from posixpath import normpath

from cluster.engine_json import Json
from cluster.extensions.backup import EXCLUDE, LOAD
from cluster.objects import Service
from cluster.objects.restore import RestoreStep, StepKind
from cluster.volumes.replicated import DRIVER
from manager.store import View
from manager.store.tables import stack_of
from shoal.backup.manifest import DumpPart, Manifest

_OF_DUMPS = (StepKind.EMPTY, StepKind.DUMP)


class NotLoaded(Exception):
    """A restore leaves a dump to the user, for this reason."""


def dump_steps(backups: Sequence[Manifest], state: View, stack: str | None) -> Iterator[RestoreStep]:
    """Yield the steps for the dumps of a stack, or of all services. `backups` is as for a restore's plan.

    A service that can load its dump waits until its volumes were looked at, and the rest of its stack until
    the dump is loaded, so that nothing is written that the dump would replace.
    """
    services = [each for each in state.all(Service) if stack in (None, stack_of(each))]
    loaders = {each.spec.name for each in services if LOAD.get(each.spec.labels)}
    for backup, part in dumps_of(backups):
        if stack not in (None, part.stack):
            continue
        waiting: set[str] = set()
        if part.service in loaders:
            yield RestoreStep(kind=StepKind.EMPTY, name=part.service, backup=backup, services=(part.service,))
            waiting = {each.spec.name for each in services if part.stack and stack_of(each) == part.stack}
        others = tuple(sorted(waiting - loaders))
        yield RestoreStep(
            kind=StepKind.DUMP, name=part.service, backup=backup, services=others, as_of=part.time
        )


def dumps_of(backups: Sequence[Manifest]) -> Iterator[tuple[str, DumpPart]]:
    """Yield each dump of the chosen backup, with the id of the newest backup that has it."""
    yield from ((backups[0].id, part) for part in backups[0].dumps)
    for missing in backups[0].failed:
        yield from [(each.id, part) for each in backups for part in each.dumps if part.key == missing.key][:1]


def too_early(step: RestoreStep, steps: Sequence[RestoreStep]) -> bool:
    """Return whether a step for a dump or a login has to wait: its service must be free to start."""
    if step.kind is StepKind.LOGIN and not step.needs_services:
        return not all(each.done for each in steps if each.kind not in (*_OF_DUMPS, StepKind.LOGIN))
    if step.kind is StepKind.LOGIN:  # a dump may set passwords, too
        return not all(each.done for each in steps if each.kind is not StepKind.LOGIN)
    own = [each for each in steps if each.kind is StepKind.EMPTY and each.name == step.name]
    if step.kind not in _OF_DUMPS or not own:
        return False
    before = [each for each in steps if each.kind not in (*_OF_DUMPS, StepKind.LOGIN)]
    return not all(each.done for each in (*before, *(own if step.kind is StepKind.DUMP else ())))


def volumes_to_fill(spec: Json) -> list[str]:
    """Return the volumes that must be empty for a service to load its dump. Raises NotLoaded."""
    if not LOAD.get(spec.get("Labels")):
        raise NotLoaded(f"the service has no label {LOAD.label}")
    if (spec["Mode"].get("Replicated") or {}).get("Replicas") != 1:
        raise NotLoaded("the service does not have exactly one replica")
    excluded = EXCLUDE.get(spec.get("Labels")) or ()
    mounts = (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Mounts") or ()
    if not (mounts := [each for each in mounts if normpath(each["Target"]) in excluded]):
        raise NotLoaded("the service excludes no volume from backups")
    for mount in mounts:
        if not _is_plain(mount):
            raise NotLoaded(f"Shoal can't tell whether the mount at {mount['Target']} is empty")
    return [each["Source"] for each in mounts]


def restored_volumes(spec: Json, backup: Manifest, steps: Sequence[RestoreStep]) -> list[str]:
    """Return a service's volumes if all that it writes came back from this backup, else nothing."""
    mounts = (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Mounts") or ()
    written = [each for each in mounts if not each.get("ReadOnly") and each.get("Type") != "tmpfs"]
    if EXCLUDE.get(spec.get("Labels")) or not all(map(_is_plain, written)):
        return []
    names = {each["Source"] for each in written}
    lacking = {name for each in backup.failed for name in each.key.split(" ")[1:2]}
    own = [each for each in steps if each.kind is StepKind.VOLUME and each.name in names - lacking]
    complete = all(each.done and each.backup == backup.id for each in own)
    return sorted(names) if complete and {each.name for each in own} == names else []


def _is_plain(mount: Json) -> bool:
    """Return whether a mount is of a volume with a fixed name, whose content the nodes report."""
    source = mount.get("Source")
    if (mount.get("Type") or "volume").lower() != "volume" or not source or "{{" in source:
        return False
    driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
    name = driver.get("Name") or "local"
    return name == DRIVER or (name == "local" and not driver.get("Options"))
