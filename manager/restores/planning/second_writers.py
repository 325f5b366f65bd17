"""Keeps a restore from bringing back a service whose data another service has taken over since the backup."""

from collections.abc import Mapping

from cluster.errors import Conflict
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Service
from cluster.volumes.task_data import Data, DataKind, data_of_spec, is_declared
from manager.data.writers import stack_in
from manager.store import View


def check_writers(state: View, stack: str, present: Mapping[str, Service], backup: str = "") -> list[str]:
    """Return a warning for each case in which restoring `stack` would give a volume or folder two writers.

    One writer is a service from the backup, and the other has started using the data since the backup. Raises
    Conflict instead if either service has the data guard, the option that protects a service's data.

    `state` is the managers' state in the backup, and `present` has the present services by name. `backup` is
    the backup id that the user gave, or "".
    """
    restored = {each.spec.name: each for each in state.all(Service) if stack_in(each.spec.labels) == stack}
    warnings: list[str] = []
    refusals: list[str] = []
    chosen = f" --backup {backup}" if backup else ""
    for name, service in sorted(restored.items()):
        returning = _newly_written(service, present.get(name))
        for other in (present[each] for each in sorted(present.keys() - restored.keys()) if returning):
            taken = _newly_written(other, state.by_name(Service, other.spec.name))
            for source in sorted(returning.keys() & taken.keys()):
                data = returning[source]
                if not _collide(service, data, other, taken[source]):
                    continue
                volume, scope = ("NAME", " for each volume") if data.kind is DataKind.FOLDER else (source, "")
                message = (
                    f"the restore would bring back service {name}, which writes to {data}. Service "
                    f"{other.spec.name} has started using that data since the backup, so both would write "
                    "to it. To keep the current services and restore only data, run `shoal restore volume "
                    f"{volume}{chosen}`{scope}. To restore the whole stack, first run `shoal service rm "
                    f"{other.spec.name}`"
                )
                has_guard = is_guarded(service.spec.labels) or is_guarded(other.spec.labels)
                (refusals if has_guard else warnings).append(message)
    if refusals:
        raise Conflict("\n".join(refusals))
    return warnings


def _newly_written(service: Service, namesake: Service | None) -> dict[str, Data]:
    """Return the volumes and folders that `service` writes and `namesake` does not, keyed by name or path.

    `namesake` is the service of the same name in the other state, saved or present, or None if there is none.
    """
    both = {each.source for each in _written(namesake)} if namesake else set()
    return {each.source: each for each in _written(service) if each.source not in both}


def _written(service: Service) -> list[Data]:
    return [each for each in data_of_spec(service.id, service.spec) if each.written]


def _collide(one: Service, its: Data, other: Service, theirs: Data) -> bool:
    """Return whether it is a conflict that the restored service `one` and the present `other` share data.

    `its` and `theirs` are the two services' writable mounts of the same volume or folder. Sharing is allowed
    if:

    - either service has a label that lists the data as shared; or
    - the services are in different stacks, and the data is a bind-mounted folder or an `external` volume.
    """
    mounts = (one.spec.labels, its), (other.spec.labels, theirs)
    if any(is_declared(labels, data) for labels, data in mounts):
        return False
    if stack_in(one.spec.labels) == stack_in(other.spec.labels):
        return True
    external = any(stack_in(labels) and data.is_unowned for labels, data in mounts)
    return its.kind is not DataKind.FOLDER and not external
