"""Some changes of a service would start it on an empty volume in place of its data. Pure."""

from collections.abc import Collection, Iterator, Mapping

from cluster.extensions.affinity import affinity
from cluster.extensions.autoscaling import replicas
from cluster.objects import Node, ReplicatedVolume, Service
from cluster.objects.replicated_volume import VOLUME_LEASES
from cluster.spec import ContainerSpec, Mount, ServiceSpec
from cluster.states import Availability
from cluster.volumes.local_data import last_use, local_volumes
from cluster.volumes.replicated import DRIVER
from manager.constraint.enforcer import unfit
from manager.replicated_volumes.problems import hostname
from manager.replicated_volumes.users import volume_names
from manager.store import View

MAX_TOLD = 5
"""Of one service; its slots' volumes mostly share one cause."""


def empty_volumes(view: View, old: Service | None, new: Service) -> list[str]:
    """Return a sentence for each volume whose data the service would go without, with what to do.

    `view` is the state before the change; `old` is None for a service that is created.
    """
    after = volume_names(new.id, new.spec)
    if not after:
        return []
    change = _Change(view, old, new, after)
    return _told(new, [*change.other_drivers(), *change.other_names(), *change.other_nodes()])


def out_of_reach(view: View, old: Service | None, new: Service, placed: Collection[str] = ()) -> list[str]:
    """Return a sentence for each new mount that keeps a service away from a volume's data.

    The API only warns of these, since earlier releases took them. `placed` has the nodes that a plan found.
    """
    after = volume_names(new.id, new.spec)
    if not after and (old is None or not volume_names(old.id, old.spec)):
        return []
    change = _Change(view, old, new, after)
    return _told(new, [*change.new_mounts(placed), *change.other_mounts()])


def left_behind(view: View, old: Service, new: Service, placed: Collection[str]) -> list[str]:
    """Return a sentence for each volume with data that a plan unmounts, or whose node its tasks leave.

    `placed` has the nodes of the service's tasks; it is empty unless the plan found one for each.
    """
    change = _Change(view, old, new, volume_names(new.id, new.spec))
    return _told(new, [*change.removed_mounts(), *change.left_nodes(placed)])


def _told(new: Service, phrases: list[str]) -> list[str]:
    more = [f"and so would {len(phrases) - MAX_TOLD} more of its volumes"] if len(phrases) > MAX_TOLD else []
    return [f"service {new.spec.name} would start {text}" for text in phrases[:MAX_TOLD]] + more


class _Change:
    """A change compares a service's named volumes before and after, with where their data is."""

    def __init__(self, view: View, old: Service | None, new: Service, after: Mapping[str, Mount]) -> None:
        self._view, self._old, self._new, self._after = view, old, new, after
        self._before = volume_names(old.id, old.spec) if old is not None else {}
        self._holders = _holders(view, old, self._before, {*self._before, *after})

    def other_drivers(self) -> Iterator[str]:
        """Yield the volumes whose data another driver has under the same name."""
        wakes = self._old is not None and replicas(self._old.spec) == 0 != replicas(self._new.spec)
        for name, mount in self._after.items():
            was = self._before.get(name)
            if was is not None and _is_replicated(was) == _is_replicated(mount) and not wakes:
                continue
            owner = self._owner(name)
            if _is_replicated(mount) and not owner and name in self._holders:
                yield (
                    f"on an empty volume {name} of the driver {DRIVER}: its data is in the local volume of "
                    f"that name on {self._where(name)}. Stop the service and run "
                    f"`shoal volume convert {name}` first"
                )
            elif not _is_replicated(mount) and owner:
                yield (
                    f"only where the data of volume {name} is, which is a replicated volume on "
                    f"{self._where(name)}: give the mount the driver {DRIVER}, or take the data out with "
                    f"`shoal volume export {name}`"
                )

    def other_names(self) -> Iterator[str]:
        """Yield the new volumes that take the place of one with data."""
        left = {
            _target(mount): (name, mount.source)
            for name, mount in reversed(list(self._before.items()))
            if name not in self._after and self._has_data(name)
        }
        for name, mount in self._after.items():
            known = _is_replicated(mount) or _is_local(mount)  # what a file server has, nobody here knows
            was, source = left.get(_target(mount), ("", mount.source))
            if source != mount.source and known and name not in self._before and not self._has_data(name):
                yield (
                    f"on an empty volume {name} at {mount.target}: its data is in volume {was} on "
                    f"{self._where(was)}. Keep that name, or fill the new volume first"
                )

    def other_nodes(self) -> Iterator[str]:
        """Yield the local volumes whose node the new constraints rule out."""
        old, mode = self._old, self._new.spec.mode
        if old is None or mode.global_ is not None or mode.global_job is not None:
            return  # a global service's task ends with its node: none starts elsewhere in its place
        used = {each.node_id for each in self._view.tasks_of_service(old.id) if not each.desired_state.stops}
        for name, mount in self._after.items():
            if name not in self._before or not _is_local(mount):
                continue
            allowed = [node for node in self._holders.get(name, ()) if not _why_not(old.spec, node)]
            barred = [node for node in allowed if _why_not(self._new.spec, node)]
            lost = [node for node in barred if node.id in used or len(barred) == len(allowed)]
            others = [node for node in self._holders.get(name, ()) if not _why_not(self._new.spec, node)]
            if lost and others:
                yield (
                    f"without the data of its local volume {name} on {hostname(self._view, lost[0].id)}, as "
                    f"{_why_not(self._new.spec, lost[0])}: {hostname(self._view, others[0].id)} has other "
                    "data under that name"
                )
            elif lost:
                yield (
                    f"without the data of its local volume {name}: that is on "
                    f"{hostname(self._view, lost[0].id)}, and {_why_not(self._new.spec, lost[0])}. Keep the "
                    f"task there, or let the data follow it: `shoal volume convert {name}`"
                )

    def new_mounts(self, placed: Collection[str]) -> Iterator[str]:
        """Yield the newly mounted local volumes whose data is only on nodes that would get no task."""
        spec = self._new.spec
        if spec.mode.global_ is not None or spec.mode.global_job is not None:
            return
        for name, mount in self._after.items():
            if name in self._before or name not in self._holders or not _is_local(mount) or self._owner(name):
                continue
            reasons = [_why_elsewhere(spec, node, placed) for node in self._holders[name]]
            if all(reasons):
                yield (
                    f"on an empty volume {name}: its data is on "
                    f"{hostname(self._view, self._holders[name][0].id)}, and {reasons[0]}. Run the task "
                    f"there, or let the data follow it: `shoal volume convert {name}`"
                )
            elif replicas(spec) <= 1 or "{{" in mount.source or affinity(spec.labels):  # else they spread
                yield from self._other_copy(name, placed)

    def _other_copy(self, name: str, placed: Collection[str]) -> Iterator[str]:
        """Yield a volume that several nodes have, unless the task gets the one that was used last."""
        spec, holders = self._new.spec, self._holders[name]
        advice = "Constrain the service to the node with the right data, or remove the other volume"
        if all(name in node.description.used_volumes for node in holders):
            last = max(holders, key=lambda node: last_use(node, [name]))
            if reason := _why_elsewhere(spec, last, placed):
                yield (
                    f"on older data in volume {name}: it was last used on {hostname(self._view, last.id)}, "
                    f"and {reason}. Run the task there, or remove that volume"
                )
        elif sum(not _why_not(spec, node) for node in holders) > 1:
            yield (
                f"on data that may be old: {self._where(name)} each have a volume {name}, and it is not "
                f"known which was used last. {advice}"
            )

    def other_mounts(self) -> Iterator[str]:
        """Yield the volumes with data that give way to a tmpfs, or to an empty volume above or below."""
        for name, was, target in self._unmounted():
            if target:
                yield (
                    f"without the data that it has at {was}: that is in volume {name} on "
                    f"{self._where(name)}, and the new mount at {target} does not have it. Keep the old "
                    "mount, or copy the data first"
                )

    def removed_mounts(self) -> Iterator[str]:
        """Yield the volumes with data that give way to nothing, or to a mount that is no volume."""
        container = self._new.spec.task_template.container_spec or ContainerSpec()
        kept = {mount.source for mount in container.mounts or ()}  # also without any replica
        added = [_target(mount) for name, mount in self._after.items() if name not in self._before]
        for name, was, target in self._unmounted():
            succeeded = target or any(_are_nested(each, was) for each in added)
            if not succeeded and self._before[name].source not in kept:
                yield (
                    f"without the data that it has at {was}: that is in volume {name} on "
                    f"{self._where(name)}, which it would no longer mount. Keep the mount"
                )

    def left_nodes(self, placed: Collection[str]) -> Iterator[str]:
        """Yield the kept local volumes whose nodes would have none of the updated service's tasks."""
        old, spec = self._old, self._new.spec
        if old is None or not placed or old.spec.task_template == spec.task_template:
            return
        if spec.mode.global_ is not None or spec.mode.global_job is not None:
            return
        ran = {task.node_id for task in self._view.tasks_of_service(old.id)}
        for name, mount in self._after.items():
            holders = self._holders.get(name, ())
            if name not in self._before or not _is_local(mount) or any(n.id in placed for n in holders):
                continue
            if any(node.id in ran and not _why_not(spec, node) for node in holders):  # else: other_nodes
                yield (
                    f"without the data of its local volume {name}: that is on {self._where(name)}, where no "
                    "task would be placed. Wait until that node can take the task"
                )

    def _unmounted(self) -> Iterator[tuple[str, str, str]]:
        """Yield name and path of the volumes with data that go, and the path of an empty successor or ""."""
        container = self._new.spec.task_template.container_spec or ContainerSpec()
        tmpfs = {_target(mount) for mount in container.mounts or () if mount.type == "tmpfs"}
        empty = {
            _target(mount)
            for name, mount in self._after.items()
            if name not in self._before and not self._has_data(name)
            if _is_local(mount) or _is_replicated(mount)
        }
        kept = {mount.source for mount in self._after.values()}
        taken = {_target(mount) for mount in self._after.values()}
        for name, mount in self._before.items():
            was = _target(mount)
            if name in self._after or mount.source in kept or was in taken or not self._has_data(name):
                continue
            nested = (each for each in empty if _are_nested(each, was))
            yield name, was, was if was in tmpfs else min(nested, default="")

    def _owner(self, name: str) -> str:
        volume = self._view.get(ReplicatedVolume, name)
        return "" if volume is None or volume.removed else volume.node_id

    def _has_data(self, name: str) -> bool:
        return bool(self._owner(name)) or name in self._holders

    def _where(self, name: str) -> str:
        owner = self._owner(name)
        ids = [owner] if owner else [node.id for node in self._holders[name]]
        return ", ".join(sorted(hostname(self._view, id) for id in ids)[:MAX_TOLD])


def _holders(
    view: View, old: Service | None, before: Mapping[str, Mount], names: set[str]
) -> dict[str, list[Node]]:
    """Return the nodes that have a local volume with content, by its name.

    A node of an earlier release does not report them: it counts as having those of a task that ran on it.
    """
    ran = {task.node_id for task in view.tasks_of_service(old.id) if task.running_at} if old else set()
    local = {name for name, mount in before.items() if _is_local(mount)}
    holders: dict[str, list[Node]] = {}
    for node in view.all(Node):
        silent = node.id in ran and VOLUME_LEASES not in node.description.engine.knows
        for name in (node.description.local_volumes.keys() & names) | (local if silent else set()):
            holders.setdefault(name, []).append(node)
    return holders


def _why_not(spec: ServiceSpec, node: Node) -> str:
    return unfit(spec.task_template, node)


def _why_elsewhere(spec: ServiceSpec, node: Node, placed: Collection[str]) -> str:
    """Return why no task of the service would run on a node, or ""."""
    if node.id in placed:
        return ""
    if reason := _why_not(spec, node):
        return reason
    if node.spec.availability is not Availability.ACTIVE and not affinity(spec.labels):  # a group waits
        return f"its availability is {node.spec.availability}"
    return "no task would be placed there" if placed else ""


def _target(mount: Mount) -> str:
    return mount.target.rstrip("/")


def _are_nested(one: str, other: str) -> bool:
    return one.startswith(f"{other}/") or other.startswith(f"{one}/")


def _is_replicated(mount: Mount) -> bool:
    driver = mount.volume_options.driver_config if mount.volume_options else None
    return driver is not None and driver.name == DRIVER


def _is_local(mount: Mount) -> bool:
    return any(local_volumes(ContainerSpec(mounts=[mount])))
