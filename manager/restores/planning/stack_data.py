"""Lists the data that a stack's replicas mount, in a saved state or in the present state.

Two stacks name their volumes differently, so their data is compared by where it is mounted.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from cluster.databases.table import Engine
from cluster.objects import Node, Service, Task
from cluster.objects.data_claim import slot_name
from cluster.spec import ContainerSpec, Mount
from cluster.volumes.local_data import local_names
from cluster.volumes.task_data import Data, DataKind, data_of, data_of_spec
from manager.data.host_names import ON_HOST
from manager.data.location import holds, location_of
from manager.data.node_names import names_in
from manager.deployments.passwords.servers import data_path, server_at
from manager.deployments.releases import services_of
from manager.orchestrator.global_ import is_global
from manager.orchestrator.replicated import replicas
from manager.stacks.records import read_stack
from manager.store import View


class Place(NamedTuple):
    """Where data is mounted, in terms that are the same in every stack of a project.

    The fields are the service's name in the Compose file, the replica's number, and the container path.
    """

    service: str
    replica: int
    path: str


class Use(NamedTuple):
    """One replica's mount of the volume or folder `data`.

    `host` names the node that has the data, or is "" if no node has it yet.
    """

    place: Place
    service: Service
    data: Data
    host: str

    @property
    def name(self) -> str:
        """Return the volume's name, or the folder's path."""
        return self.data.source

    @property
    def replica(self) -> str:
        """Return the replica's name: SERVICE.SLOT, or SERVICE.@HOST for a global service."""
        if is_global(self.service):
            return f"{self.service.spec.name}{ON_HOST}{self.host}"
        return slot_name(self.service.spec.name, self.place.replica)

    @property
    def options(self) -> dict[str, str]:
        """Return the options that the mount gives to the volume's driver."""
        volume = self.data.mount.volume_options if self.data.mount else None
        return dict(volume.driver_config.options or {}) if volume and volume.driver_config else {}


class StackData:
    """A stack's services and the data that they mount, in a saved state or in the present state.

    `services` is keyed by the names in the Compose file. `uses` lists each replica's mounts.
    """

    def __init__(self, view: View, stack: str, by_id: Collection[str] = ()) -> None:
        """Read the stack from `view`. The nodes in `by_id` are named by id instead of by hostname."""
        self.view, self.stack, self.node_names = view, stack, names_in(view, by_id)
        self.environment = read_stack(view, stack).environment
        self.services = {self.short(each.spec.name): each for each in services_of(view, stack)}
        self.uses = [
            use for name in sorted(self.services) for use in uses_of(view, self.services[name], name, by_id)
        ]

    def short(self, name: str) -> str:
        """Return the name that a service or volume has in the Compose file."""
        return name.removeprefix(f"{self.stack}_")


def uses_of(view: View, service: Service, short_name: str, by_id: Collection[str] = ()) -> Iterator[Use]:
    """Yield a `Use` for each volume and folder that each of a service's replicas mounts."""
    named = names_in(view, by_id)
    for number, task in _replicas(view, service).items():
        node = view.get(Node, task.node_id or task.data_node) if task else None
        claims = [each for each in view.claims_of(service.spec.name, number) if holds(view, each)]
        places = {each.source: location_of(view, each) for each in claims}
        claimed_on = {source: named.get(at.node_id, at.hostname) for source, at in places.items()}
        home = named[node.id] if node else min(claimed_on.values(), default="")
        found = [] if is_global(service) and task else data_of_spec(service.id, service.spec, number)
        found += _data_on_node(replace(task, spec=service.spec.task_template), node) if task else ()
        found += (Data(DataKind.VOLUME, each.source) for each in claims if each.of_image)
        by_path: dict[str, Data] = {}
        for data in found:
            by_path.setdefault(data_path(service, data.source, data.mount), data)
        for path, data in by_path.items():
            yield Use(Place(short_name, number, path), service, data, claimed_on.get(data.source) or home)


def _replicas(view: View, service: Service) -> dict[int, Task | None]:
    """Return {replica number: its latest task, or None} for a service.

    A service with no replicas still gets one entry, because it still has the data of its first replica.
    """
    tasks = [e for e in view.tasks_of_service(service.id) if not e.one_off and (e.node_id or e.data_node)]
    tasks.sort(key=lambda task: (not task.desired_state.stops, task.created_version))
    if is_global(service):
        named, nodes = names_in(view), ((view.get(Node, each.node_id), each) for each in tasks)
        by_host = {(node.description.hostname, named[node.id]): task for node, task in nodes if node}
        return {number: by_host[host] for number, host in enumerate(sorted(by_host), start=1)} or {1: None}
    by_slot = {task.slot: task for task in tasks}
    count = replicas(replace(service, stopped=False)) if service.spec.mode.replicated else 1
    # Scaling down may leave gaps, so the slots in use come before the lowest ones.
    in_use = sorted(slot for slot, task in by_slot.items() if slot and not task.desired_state.stops)
    slots = list(dict.fromkeys([*in_use, *range(1, count + 2)]))[: max(count, 1)]
    return {slot: by_slot.get(slot) for slot in slots}


def _data_on_node(task: Task, node: Node | None) -> Iterator[Data]:
    """Yield a task's data, including image-declared volumes and volumes whose names depend on the node."""

    def with_only(mount: Mount) -> Task:
        return replace(task, spec=replace(task.spec, container_spec=ContainerSpec(mounts=[mount])))

    yield from data_of(task)
    for mount in task.spec.mounts:
        yield from (Data(DataKind.VOLUME, name, mount) for name in local_names(with_only(mount), node))


def server_of(use: Use) -> Engine | None:
    """Return the database engine that stores its users and passwords in this mount, or None."""
    return server_at(use.service, use.place.path) if use.data.written else None


def replica_names(names: Mapping[str, str], state: View, host: str) -> Iterator[tuple[str, str]]:
    """Yield the (replica, container hostname) items of `names`, using a node's id in the replica's name.

    A global service's replica is named after its node, as SERVICE.@HOSTNAME. If `host` is the id of a node in
    `state`, the replica on that node is yielded as SERVICE.@ID, because the restore refers to that node by
    id. All other items are unchanged.
    """
    node = state.get(Node, host)
    for replica, name in names.items():
        service, _, hostname = replica.partition(ON_HOST)
        is_there = node is not None and hostname == node.description.hostname
        yield f"{service}{ON_HOST}{host}" if is_there else replica, name
