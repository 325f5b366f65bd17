"""The managers know which nodes have a service's data, and whether a change takes its tasks away. Pure."""

from collections.abc import Collection, Iterable, Iterator

from cluster.extensions.affinity import affinity
from cluster.extensions.autoscaling import replicas
from cluster.extensions.failover import AFTER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, ReplicatedVolume, Service
from cluster.protocol.diagnosis import DataPath
from cluster.spec import ContainerSpec, Mount
from cluster.states import Availability
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import local_volumes
from cluster.volumes.replicated import DRIVER
from cluster.volumes.task_data import data_of
from manager.constraint.enforcer import unfit
from manager.data.bundles import bundles
from manager.data.claims import is_used
from manager.data.location import holds, is_replicated
from manager.data.node_names import argument_for
from manager.data.writers import stack_in
from manager.data_moves.targets import obstacle
from manager.replicated_volumes.mounts import why_local
from manager.replicated_volumes.problems import hostname
from manager.replicated_volumes.users import volume_names
from manager.store import View

MAX_TOLD = 5
"""Of one service; its slots' volumes mostly share one cause."""


class DataNodes:
    """This class compares where a service's data is with where its new spec lets it run.

    `view` is the state before the change. The sentences go on from "service NAME would start".
    """

    def __init__(self, view: View, old: Service | None, new: Service) -> None:
        self.before = volume_names(old.id, old.spec) if old is not None else {}
        self.after = volume_names(new.id, new.spec)
        self._view, self._old, self._spec = view, old, new.spec
        self._tasks = view.tasks_of_service(old.id) if old is not None else ()
        self._everywhere = new.spec.mode.global_ is not None or new.spec.mode.global_job is not None
        self._held = all(_is_held(each) for each in (old, new) if each is not None)
        """The scheduler keeps the tasks with their data, and volumes move with them."""
        self._holders: dict[str, list[Node]] = {}
        names = {*self.before, *self.after}
        for node in view.all(Node) if names else ():
            for name in holdings(node).filled & names:
                self._holders.setdefault(name, []).append(node)
        self.used: dict[str, set[str]] = {}
        """The service has written these volumes and folders on these nodes, whatever they report yet."""
        for claim in view.claims_of(new.spec.name) if old is not None else ():
            if holds(view, claim) and (is_used(view, claim) or not view.by_name(Service, claim.service_name)):
                self.used.setdefault(claim.source, set()).add(claim.node_id)
        for task in (each for each in self._tasks if each.running):
            for data in (each for each in data_of(task) if each.written and each.is_local):
                self.used.setdefault(data.source, set()).add(task.node_id)

    def owner(self, name: str) -> str:
        """Return the node of the replicated volume of this name, or ""."""
        volume = self._view.get(ReplicatedVolume, name)
        return "" if volume is None or volume.removed else volume.node_id

    def has_content(self, name: str) -> bool:
        """Return whether a volume is known to hold something."""
        return bool(self.owner(name)) or name in self._holders

    def where(self, name: str) -> str:
        """Return the nodes that have a volume or folder, for people."""
        ids = [owner] if (owner := self.owner(name)) else [node.id for node in self._holders.get(name, ())]
        return ", ".join(
            sorted(hostname(self._view, id) for id in ids or list(self.used.get(name, ())))[:MAX_TOLD]
        )

    def live_host(self, name: str) -> str:
        """Return the node to copy a volume from. Others may have copies of it that were given up."""
        if not self.owner(name) and name in self.used:
            return argument_for(self._view, min(self.used[name]))
        return self.where(name).split(", ")[0]

    def paths_in(self, name: str, path: str = ".") -> frozenset[DataPath]:
        """Return a path in a local volume or folder, on each node that may have data in that."""
        node_ids = {*self.used.get(name, ()), *(node.id for node in self._holders.get(name, ()))}
        return frozenset(DataPath(node_id=id, source=name, path=path) for id in node_ids)

    def _local(self, *, kept: bool) -> Iterator[tuple[str, Mount, list[Node]]]:
        """Yield the local volumes with content that stay mounted, or are new, if nothing holds the tasks."""
        for name, mount in () if self._everywhere or self._held else self.after.items():
            if (name in self.before) == kept and is_local(mount) and name in self._holders:
                yield name, mount, self._holders[name]

    def _unfit(self, node: Node) -> str:
        return unfit(self._spec.task_template, node)

    def _fitted(self, nodes: Iterable[Node | None]) -> list[Node]:
        old = self._old
        return [each for each in nodes if each and old and not unfit(old.spec.task_template, each)]

    def ruled_out(self) -> Iterator[str]:
        """Yield the local volumes whose node the new constraints rule out."""
        used = {each.node_id for each in self._tasks if not each.desired_state.stops}
        for name, _, holders in self._local(kept=True):
            allowed = self._fitted(holders)
            barred = [node for node in allowed if self._unfit(node)]
            lost = next((node for node in barred if node.id in used or barred == allowed), None)
            other = next((node for node in holders if not self._unfit(node)), None)
            if lost and other:
                yield (
                    f"without the data of its local volume {name} on {lost.display_name}. That node cannot "
                    f"run the task because {self._unfit(lost)}. Node {other.display_name} has a volume with "
                    "the same name but different data"
                )
            elif lost:
                yield (
                    f"without the data of its local volume {name}: the volume is on {lost.display_name}, "
                    f"which cannot run the task because {self._unfit(lost)}. Keep the task on that node"
                    f"{_how_to_follow(self._view, self._old, name)}"
                )

    def immovable(self) -> Iterator[str]:
        """Yield the data that can't follow its tasks from a node that the new constraints rule out."""
        for source, ids in () if self._everywhere else self.used.items():
            for node in filter(self._unfit, self._fitted(self._view.get(Node, id) for id in sorted(ids))):
                if source.startswith("/"):
                    why = "Shoal does not move bind-mounted folders"
                elif self._held:
                    tied = (each for each in bundles(self._view, node.id) if source in each.sources)
                    why = next((obstacle(self._view, node, each) for each in tied), "")
                else:
                    unnamed = source.startswith(f"{self._spec.name}.") and source not in self.before
                    why = "Shoal does not move a volume that only the image declares" if unnamed else ""
                if why:
                    yield (
                        f"without the data in {source}: the data is on {node.display_name}, which cannot "
                        f"run the task because {self._unfit(node)}. The data cannot follow the task because "
                        f"{why}. Keep the task on that node, or copy the data first"
                    )

    def elsewhere(self, placed: Collection[str]) -> Iterator[str]:
        """Yield the newly mounted local volumes whose data is only on nodes that would get no task."""
        spec = self._spec
        for name, mount, holders in self._local(kept=False):
            if self.owner(name):
                continue
            reasons = [self._why_not_on(node, placed) for node in holders]
            if all(reasons):
                yield (
                    f"on an empty volume {name}: its data is on {holders[0].display_name}, which would not "
                    f"run the task ({reasons[0]}). Run the task on that node"
                    f"{_how_to_follow(self._view, None, name)}"
                )
            elif replicas(spec) <= 1 or "{{" in mount.source or affinity(spec.labels):  # else they spread
                yield from self._other_copy(name, holders, placed)

    def _other_copy(self, name: str, holders: list[Node], placed: Collection[str]) -> Iterator[str]:
        """Yield a volume that several nodes have, unless the task gets the one that was used last."""
        if all(holdings(node)[name].used_at for node in holders):
            last = max(holders, key=lambda node: holdings(node)[name].last_use)
            if reason := self._why_not_on(last, placed):
                yield (
                    f"on older data in volume {name}: the most recently used copy is on "
                    f"{last.display_name}, which would not run the task ({reason}). Run the task on that "
                    f"node, or delete the newer copy with `shoal volume rm --node "
                    f"{argument_for(self._view, last.id)} {name}`"
                )
        elif sum(not self._unfit(node) for node in holders) > 1:
            named = (argument_for(self._view, each.id) for each in holders[:MAX_TOLD])
            removals = (f"`shoal volume rm --node {each} {name}`" for each in named)
            yield (
                f"on data that may be old: {self.where(name)} each have a volume {name}, and it is not known "
                "which was used last. Constrain the service to the node with the right data, or remove the "
                f"other volume with {' or '.join(removals)}"
            )

    def _why_not_on(self, node: Node, placed: Collection[str]) -> str:
        if node.id in placed:
            return ""
        if reason := self._unfit(node):
            return reason
        if node.spec.availability is not Availability.ACTIVE and not affinity(self._spec.labels):
            return f"its availability is {node.spec.availability}"  # a group would wait
        return "the scheduler would choose another node" if placed else ""

    def left(self, placed: Collection[str]) -> Iterator[str]:
        """Yield the kept local volumes whose nodes would have none of the updated service's tasks."""
        if self._old is None or not placed or self._old.spec.task_template == self._spec.task_template:
            return
        ran = {task.node_id for task in self._tasks}
        for name, _, holders in self._local(kept=True):
            fits = any(node.id in ran and not self._unfit(node) for node in holders)  # else: ruled_out
            if fits and all(node.id not in placed for node in holders):
                yield (
                    f"without the data of its local volume {name}: the volume is on {self.where(name)}, "
                    "where no task would be placed. Wait until that node can run the task"
                )


def _how_to_follow(view: View, user: Service | None, volume: str) -> str:
    if is_replicated(view, volume) or why_local(view, volume):
        return ""
    return (
        f", or give the volume the driver {DRIVER}, so that the data follows the task. "
        f"{how_to_convert(view, user, volume)}"
    )


def how_to_convert(view: View, user: Service | None, volume: str) -> str:
    """Say how a local volume becomes a replicated one. The service that is its `user` must stop for that."""
    if why := why_local(view, volume):
        return f"Leave out the driver: {why}"
    convert = f"`shoal volume convert {volume}`"
    if user is None or user.stopped or not replicas(user.spec):
        return f"Run {convert} first"
    name, stack = user.spec.name, stack_in(user.spec.labels)
    if stack:  # a deployment starts a stopped service, but may keep a count of 0
        stop = f"`shoal compose -p {stack} stop {name.removeprefix(f'{stack}_')}`"
        return f"Run {stop} and {convert}, and repeat this command"
    stop, start = (f"`shoal service scale {name}={count}`" for count in (0, replicas(user.spec)))
    return f"Run {stop} and {convert}, repeat this command, and run {start}"


def _is_held(service: Service) -> bool:
    return is_guarded(service.spec.labels) and AFTER.get(service.spec.labels) != 0


def is_local(mount: Mount) -> bool:
    """Return whether a mount names a volume whose data lies on the node."""
    return any(local_volumes(ContainerSpec(mounts=[mount])))
