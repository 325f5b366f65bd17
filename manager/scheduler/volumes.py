"""Decides which cluster volumes a task can have on a node. A node that lacks one does not get the
task."""

from collections.abc import Iterable
from typing import NamedTuple

from cluster.objects import Node, Task, Volume, VolumeAttachment
from cluster.spec import Mount
from cluster.states import Availability

GROUP = "group:"


class Use(NamedTuple):
    """A use is a task's hold on a volume."""

    node_id: str
    read_only: bool


class Volumes:
    """This table holds all cluster volumes and the tasks that use them, and is updated change by change."""

    def __init__(self) -> None:
        self._volumes: dict[str, Volume] = {}
        self._uses: dict[str, dict[str, Use]] = {}
        self._of_task: dict[str, tuple[VolumeAttachment, ...]] = {}

    def put(self, volume: Volume) -> None:
        """Record a new or changed volume."""
        self._volumes[volume.id] = volume

    def drop(self, volume_id: str) -> None:
        """Forget a removed volume."""
        self._volumes.pop(volume_id, None)

    def put_task(self, task: Task) -> None:
        """Record the volumes of a task that is on its node."""
        if task.volumes:
            self._of_task[task.id] = task.volumes
            for each in task.volumes:
                self._uses.setdefault(each.volume_id, {})[task.id] = Use(task.node_id, each.read_only)

    def drop_task(self, task_id: str) -> None:
        """Release the volumes of a task that ended or was removed."""
        for each in self._of_task.pop(task_id, ()):
            self._uses[each.volume_id].pop(task_id, None)

    def drop_node(self, node_id: str) -> None:
        """Release the volumes of the tasks on a removed node."""
        for id, held in list(self._of_task.items()):
            if any(self._uses[each.volume_id][id].node_id == node_id for each in held):
                self.drop_task(id)

    def wanted(self, task: Task) -> "WantedVolumes | None":
        """Return what a task asks for; None if it has no such mount."""
        mounts = [mount for mount in task.spec.mounts if mount.type == "cluster"]
        return WantedVolumes(self, mounts) if mounts else None

    def named(self, source: str) -> list[Volume]:
        """Return the volume of that name, or those of a group by their names."""
        if source.startswith(GROUP):
            group = source.removeprefix(GROUP)
            members = (each for each in self._volumes.values() if each.spec.cluster.group == group)
            return sorted(members, key=lambda each: each.spec.name)
        return [each for each in self._volumes.values() if each.spec.name.lower() == source.lower()]

    def uses(self, volume_id: str) -> Iterable[Use]:
        """Return the tasks' holds on a volume."""
        return self._uses.get(volume_id, {}).values()

    def held_on(self, node_id: str, driver: str) -> set[str]:
        """Return the volumes of a driver that tasks hold on a node."""
        return {
            id
            for id, uses in self._uses.items()
            if id in self._volumes
            and self._volumes[id].spec.driver == driver
            and any(use.node_id == node_id for use in uses.values())
        }


class WantedVolumes:
    """This class tracks the volumes that a group's tasks ask for, while they are placed one after another."""

    def __init__(self, volumes: Volumes, mounts: Iterable[Mount]) -> None:
        self._volumes = volumes
        self._mounts = [(each, volumes.named(each.source)) for each in mounts]
        self._given: list[tuple[str, Use]] = []
        """What the tasks placed so far hold."""

    def on(self, node: Node) -> tuple[VolumeAttachment, ...] | None:
        """Return the volumes for one more task on the node; None when it can't have them there."""
        attachments, _ = self._choose(node)
        return attachments

    def why(self, node: Node) -> str:
        """Return why the node can't have the volumes."""
        return self._choose(node)[1]

    def take(self, node: Node) -> tuple[VolumeAttachment, ...]:
        """Give the volumes to a task on the node."""
        attachments = self.on(node) or ()
        self._given += [(each.volume_id, Use(node.id, each.read_only)) for each in attachments]
        return attachments

    def _choose(self, node: Node) -> tuple[tuple[VolumeAttachment, ...] | None, str]:
        chosen: list[VolumeAttachment] = []
        for mount, volumes in self._mounts:
            reasons = []
            given = [*self._given, *((each.volume_id, Use(node.id, each.read_only)) for each in chosen)]
            for volume in volumes:
                held = [*self._volumes.uses(volume.id), *(use for id, use in given if id == volume.id)]
                reason = self._refusal(volume, node, held, read_only=mount.read_only)
                if not reason:
                    chosen.append(
                        VolumeAttachment(volume_id=volume.id, target=mount.target, read_only=mount.read_only)
                    )
                    break
                reasons.append(f"volume {volume.spec.name} {reason}")
            else:
                if mount.source.startswith(GROUP) and not reasons:
                    return None, f"there is no volume in group {mount.source.removeprefix(GROUP)}"
                return None, "; ".join(reasons) or f"there is no volume {mount.source} in the cluster"
        return tuple(chosen), ""

    def _refusal(self, volume: Volume, node: Node, held: list[Use], *, read_only: bool) -> str:
        """Why a task can't have the volume on the node; "" when it can."""
        name = volume.spec.driver
        driver = node.description.csi_driver(name)
        availability = volume.spec.cluster.availability or Availability.ACTIVE
        if volume.pending_delete:
            return "is being removed"
        if availability != Availability.ACTIVE:
            return f"has the availability {availability}"
        if volume.info is None:
            return f"has not been created yet{': ' + volume.error if volume.error else ''}"
        if driver is None or not driver.node_id:
            return f"needs the driver {name}, which the node does not have"
        if volume.info.topology and not any(map(driver.within, volume.info.topology)):
            return "can't be reached from the node"
        if driver.most:
            there = self._volumes.held_on(node.id, name) | {
                id for id, use in self._given if use.node_id == node.id
            }
            if volume.id not in there and len(there) >= driver.most:
                return (
                    f"would exceed the limit of {driver.most} volumes that driver {name} allows on the node"
                )
        return _taken(volume, node, held, read_only=read_only)


def _taken(volume: Volume, node: Node, held: list[Use], *, read_only: bool) -> str:
    """Why others keep a task from the volume."""
    access = volume.spec.access
    if access.sharing in ("", "none") and held:
        return "is in use by another task, and allows only one task at a time"
    if access.one_node and any(use.node_id != node.id for use in held):
        return "is in use on another node, and allows only one node at a time"
    if access.sharing == "readonly" and not read_only:
        return "can only be mounted read-only"
    if access.sharing == "onewriter" and not read_only and any(not use.read_only for use in held):
        return "allows only one writer, and another task already writes to it"
    return ""
