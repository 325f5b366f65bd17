"""These functions find the services and tasks that use a volume. Pure."""

from collections.abc import Iterable

from cluster import template
from cluster.errors import InvalidArgument
from cluster.extensions.autoscaling import replicas
from cluster.objects import Node, ReplicatedVolume, Service, Task
from cluster.spec import Mount, ServiceSpec
from cluster.states import TaskState
from cluster.volumes.replicated import Wanted, follows, mounts, options
from manager.replicated_volumes.nodes import reached
from manager.store import View

MAX_SLOTS = 10_000
"""The slots for which a volume's name is worked out."""


def using(view: View, volume: ReplicatedVolume) -> Task | None:
    """Return the task that has the volume and has not ended, as far as is known."""
    task = view.get(Task, volume.task_id) if volume.task_id else None
    if task is None or task.status.state.terminal or not reached(view.by_id(Node), task.node_id):
        return None
    return None if task.desired_state.stops and task.status.state < TaskState.ASSIGNED else task


def volume_names(service_id: str, spec: ServiceSpec, more_slots: Iterable[int] = ()) -> dict[str, Mount]:
    """Return a spec's named volumes of any driver, by name: those of its slots, of at least the first."""
    by_name: dict[str, Mount] = {}
    for mount in spec.task_template.mounts:
        if mount.type not in ("volume", "") or not mount.source:
            continue
        count = min(replicas(spec), MAX_SLOTS) if "Slot" in mount.source else 1
        for slot in sorted({1, *range(1, count + 1), *more_slots}):
            fields = template.Fields(
                service_id=service_id,
                service_name=spec.name,
                service_labels=spec.labels or {},
                slot=str(slot),
            )
            try:
                by_name[template.expand(mount.source, fields)] = mount
            except InvalidArgument:  # its tasks are rejected for it
                break
    return by_name


def wanted_volumes(service: Service) -> dict[str, Wanted]:
    """Return the options of a service's replicated volumes, by name."""
    replicated, wanted = list(mounts(service.spec.task_template.container_spec)), {}
    for name, mount in volume_names(service.id, service.spec).items() if replicated else ():
        if mount in replicated:
            driver = mount.volume_options.driver_config if mount.volume_options else None
            wanted[name] = options(driver.options if driver else None)
    return wanted


def services_naming(view: View, name: str) -> list[Service]:
    """Return the services that mount a volume of this name, with whatever driver."""
    return [service for service in view.all(Service) if _names(view, service, name)]


def service_of(view: View, volume: ReplicatedVolume) -> Service | None:
    """Return the service whose tasks the volume follows."""
    last = view.by_name(Service, volume.service_name) if volume.service_name else None
    if last is not None and follows(last.spec) and _names(view, last, volume.id):
        return last
    return next((each for each in services_naming(view, volume.id) if follows(each.spec)), None)


def _names(view: View, service: Service, name: str) -> bool:
    sources = [mount.source for mount in service.spec.task_template.mounts]
    if not any("{{" in source for source in sources):
        return name in sources and name in volume_names(service.id, service.spec)
    tasks = view.tasks_of_service(service.id)
    slots = {task.slot for task in tasks if task.slot and task.desired_state < TaskState.REMOVE}
    return name in volume_names(service.id, service.spec, slots)
