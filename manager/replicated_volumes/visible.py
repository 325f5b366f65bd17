"""A replicated volume belongs to the services that use it, and so to their users. Pure."""

from collections.abc import Iterable

from cluster.objects import ReplicatedVolume, Service
from cluster.states import TaskState
from cluster.volumes.replicated import follows
from manager.replicated_volumes.users import volume_names
from manager.store import View


def names_of(view: View, service: Service) -> Iterable[str]:
    """Return the names of a service's volumes, also those of slots beyond its number of replicas."""
    by_slot = any("{{" in mount.source for mount in service.spec.task_template.mounts)
    tasks = view.tasks_of_service(service.id) if by_slot else ()
    slots = {task.slot for task in tasks if task.slot and task.desired_state < TaskState.REMOVE}
    return volume_names(service.id, service.spec, slots)


def volumes_of_services(view: View, services: Iterable[Service]) -> list[ReplicatedVolume]:
    """Return the replicated volumes that these services name, by name."""
    if not view.count(ReplicatedVolume):
        return []
    names = {name for each in services if follows(each.spec) for name in names_of(view, each)}
    volumes = (view.get(ReplicatedVolume, name) for name in sorted(names))
    return [volume for volume in volumes if volume is not None and not volume.removed]


def visible_volumes(view: View, seen: View) -> list[ReplicatedVolume]:
    """Return the volumes that a user knows of, by name. `seen` is the view as that user sees it."""
    if seen is not view:
        return volumes_of_services(view, seen.all(Service))
    return sorted((each for each in view.all(ReplicatedVolume) if not each.removed), key=lambda each: each.id)
