"""The node table holds what the scheduler knows of all nodes, and is updated change by change."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import nullcontext
from typing import Any, NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.affinity import LABEL as AFFINITY
from cluster.extensions.affinity import affinity, group_needs
from cluster.extensions.autoscaling import replicas
from cluster.extensions.min_running import min_running
from cluster.extensions.priority import priority
from cluster.objects import Cluster, Network, Node, ReplicatedVolume, Service, StoreObject, Task, Volume
from cluster.spec import Placement, TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from cluster.volumes.local_data import local_volumes
from manager.constraint import expression
from manager.controller.loop import Reading
from manager.failover.data_node import keeps_to_data
from manager.scheduler.bitmaps import Bits
from manager.scheduler.failures import Failures
from manager.scheduler.index import NodeIndex
from manager.scheduler.nodes import NodeInfo
from manager.scheduler.pulled import Pulled
from manager.scheduler.volumes import Volumes
from manager.store import View

WIDESPREAD = 0.1
"""A service with tasks on this part of the nodes is not counted anew for each decision."""


class _Claim(NamedTuple):
    """A claim is a service's priority, and the number of its tasks that must keep running."""

    priority: int
    min_running: int


class Member(NamedTuple):
    """A service of an affinity group has this task spec, and stays with these local volumes."""

    group: tuple[str, str]
    spec: TaskSpec
    volumes: frozenset[str]


def _member(service: Service) -> Member | None:
    spec = service.spec
    if (group := _group_in(spec.labels)) is None or spec.mode.global_ is not None:
        return None
    if spec.mode.global_job is not None:
        return None
    mounts = local_volumes(spec.task_template.container_spec) if keeps_to_data(spec) else ()
    volumes, constraints = group_needs(spec.labels)
    placement = spec.task_template.placement or Placement()
    constraints = (*(placement.constraints or ()), *filter(_is_constraint, constraints))
    template = replace(spec.task_template, placement=replace(placement, constraints=list(constraints)))
    own = (mount.source.replace("{{.Task.Slot}}", "1") for mount in mounts)
    return Member(group, template, frozenset((*own, *volumes)))


def _is_constraint(text: str) -> bool:
    try:
        expression.parse([text])
    except InvalidArgument:
        return False
    return True


def _group(task: Task) -> tuple[str, str] | None:
    return _group_in(task.service_labels)


def _group_in(labels: Mapping[str, str] | None) -> tuple[str, str] | None:
    """Return the stack and affinity group that a service's labels name, if any."""
    return (
        (labels.get(STACK, ""), affinity(labels))
        if labels and AFFINITY in labels and affinity(labels)
        else None
    )


class NodeTable:
    """The table holds all nodes. It is fed with every change of nodes, services, tasks, networks and volumes,
    in order."""

    def __init__(
        self,
        nodes: Iterable[Node] = (),
        tasks: Iterable[Task] = (),
        networks: Iterable[Network] = (),
        volumes: Iterable[Volume] = (),
        replicated: Iterable[ReplicatedVolume] = (),
    ) -> None:
        self.view = View.empty()
        """The rules for data read this state. It may lag, as the write of an assignment asks them again."""
        self._nodes: dict[str, NodeInfo] = {}
        self._node_of_task: dict[str, str] = {}
        self._nodes_of_service: dict[str, set[str]] = {}
        self._affine: dict[tuple[str, str], dict[str, Task]] = {}
        """The tasks on nodes, by stack and affinity group, and by id."""
        self._members: dict[str, Member] = {}
        """The services that are in affinity groups, by id."""
        self.pulled = Pulled()
        self._failures = Failures()
        self._index: NodeIndex | None = None
        self._changed: set[str] = set()
        self._drivers: dict[str, str] = {}
        self._claims: dict[str, _Claim] = {}
        self.lowest_priority = 0
        """The lowest that a service or a task on a node has or had."""
        self.encrypted: set[str] = set()
        """The networks whose nodes must be able to encrypt, by id."""
        self.volumes = Volumes()
        self.restoring: frozenset[str] = frozenset()
        """The services that wait for a restore, by name."""
        self.replicated = {volume.id: volume for volume in replicated}
        """The volumes whose content follows their tasks, by name."""
        for network in networks:
            self.put_network(network)
        for volume in volumes:
            self.volumes.put(volume)
        for node in nodes:
            self.put_node(node)
        for task in tasks:
            self.put_task(task)

    @classmethod
    def of(cls, view: View, reading: Reading = nullcontext) -> "NodeTable":
        """Return the table of a view; each object is read in its `reading` context."""
        table = cls(replicated=view.all(ReplicatedVolume))
        table.view = view
        puts: dict[type[StoreObject], Callable[[Any], object]] = {
            Cluster: table.put_cluster,
            Network: table.put_network,
            Volume: table.volumes.put,
            Node: table.put_node,
            Service: table.put_service,
            Task: table.put_task,
        }
        for kind, put in puts.items():
            for obj in view.all(kind):
                with reading(obj):
                    put(obj)
        return table

    def __iter__(self) -> Iterator[NodeInfo]:
        return iter(self._nodes.values())

    def __len__(self) -> int:
        return len(self._nodes)

    def get(self, node_id: str) -> NodeInfo | None:
        """Return what is known of a node."""
        return self._nodes.get(node_id)

    def has(self, node: Node) -> bool:
        """Return whether this version of a node was recorded, or a later one."""
        return node.id in self._nodes and self._nodes[node.id].node.version >= node.version

    @property
    def index(self) -> NodeIndex:
        """Return all nodes by what filters and orders them, as they are now; made when it is first asked
        for."""
        if self._index is None:
            self._index = NodeIndex(self._nodes)
        else:
            self._index.update(self._changed)
        self._changed.clear()
        return self._index

    def running(self, service_id: str) -> dict[str, int]:
        """Return how many tasks of the service should run, by node; without those that have none."""
        nodes = self._nodes_of_service.get(service_id, ())
        return {node_id: self._nodes[node_id].active_by_service[service_id] for node_id in nodes}

    def affine(self, task: Task) -> Iterable[Task]:
        """Return the tasks on nodes that are in a task's affinity group."""
        group = _group(task)
        return self._affine.get(group, {}).values() if group else ()

    def members(self, task: Task) -> list[Member]:
        """Return the services of a task's affinity group, whether or not they run."""
        group = _group(task)
        return [member for member in self._members.values() if member.group == group]

    def _leave_group(self, task: Task) -> None:
        if (group := _group(task)) and group in self._affine:
            self._affine[group].pop(task.id, None)
            if not self._affine[group]:
                del self._affine[group]

    def priority(self, task: Task) -> int:
        """Return the present priority of a task's service. A task's own labels are those of its creation."""
        claim = self._claims.get(task.service_id)
        return claim.priority if claim is not None else priority(task.service_labels)

    def min_running(self, task: Task) -> int:
        """Return how many tasks of a task's service must keep running."""
        if (claim := self._claims.get(task.service_id)) is not None:
            return claim.min_running
        return min_running(task.service_labels, sum(self.running(task.service_id).values()))

    def put_cluster(self, cluster: Cluster) -> bool:
        """Record which services wait for a restore. Return whether that changed."""
        before, self.restoring = self.restoring, cluster.restore.held if cluster.restore else frozenset()
        return before != self.restoring

    def put_service(self, service: Service) -> bool:
        """Record a new or changed service. Return whether its priority, budget or affinity group changed."""
        labels, before = service.spec.labels, self._claims.get(service.id)
        claim = self._claims[service.id] = _Claim(
            priority(labels), min_running(labels, replicas(service.spec))
        )
        self.lowest_priority = min(self.lowest_priority, claim.priority)
        was = self._members.pop(service.id, None)
        if (member := _member(service)) is not None:
            self._members[service.id] = member
        return before not in (None, claim) or was not in (None, member)

    def drop_service(self, service_id: str) -> bool:
        """Forget a removed service. Return whether it was in an affinity group."""
        self._claims.pop(service_id, None)
        return self._members.pop(service_id, None) is not None

    def levels(self, service_id: str) -> list[tuple[int, Bits]]:
        """Return `running` as sets of the index, from the nodes without such tasks on."""
        if len(self._nodes_of_service.get(service_id, ())) > WIDESPREAD * len(self):
            return self.index.running(service_id)
        return self.index.levels(self.running(service_id))

    def faulty(self, task: Task, now: int) -> dict[str, int]:
        """Return the nodes where tasks like this one keep failing, with how many did lately; now: monotonic
        ns."""
        return self._failures.faulty((task.service_id, task.spec_version), now)

    @property
    def drivers(self) -> Mapping[str, str]:
        """Network id → driver, of the networks whose driver a node must have."""
        return self._drivers

    def put_node(self, node: Node) -> None:
        """Record a new or changed node."""
        NodeIndex.check(node)
        info = self._nodes.get(node.id)
        if info is None:
            self._nodes[node.id] = NodeInfo(node)
        else:
            info.node = node
        self._changed.add(node.id)

    def drop_node(self, node_id: str) -> None:
        """Forget a removed node."""
        info = self._nodes.pop(node_id, None)
        if info is not None:
            for service_id in info.active_by_service:
                self._note_service(service_id, node_id, runs=False)
            for task in info.tasks.values():
                self._leave_group(task)
        self._failures.forget_node(node_id)
        self.volumes.drop_node(node_id)
        self._changed.add(node_id)

    def _note_service(self, service_id: str, node_id: str, *, runs: bool) -> None:
        nodes = self._nodes_of_service.setdefault(service_id, set())
        (nodes.add if runs else nodes.discard)(node_id)
        if not nodes:
            del self._nodes_of_service[service_id]

    def note_replicated(self, volume: ReplicatedVolume, *, gone: bool = False) -> None:
        """Record a replicated volume's owner and copies, or its removal."""
        if gone:
            self.replicated.pop(volume.id, None)
        else:
            self.replicated[volume.id] = volume

    def put_network(self, network: Network) -> None:
        """Record a new or changed network."""
        if not network.predefined:
            self._drivers[network.id] = network.driver
        if network.encrypted:
            self.encrypted.add(network.id)

    def drop_network(self, network_id: str) -> None:
        """Forget a removed network."""
        self._drivers.pop(network_id, None)
        self.encrypted.discard(network_id)

    def put_task(self, task: Task) -> bool:
        """Record a new or changed task. True when that freed something on a node."""
        if task.pulls_for:  # it takes no room
            self.pulled.note(task)
            return False
        if not task.node_id or task.status.state.terminal or task.status.state < TaskState.ASSIGNED:
            return self.drop_task(task.id)
        info = self._nodes.get(task.node_id)
        if info is None:
            return self.drop_task(task.id)
        if self._node_of_task.get(task.id, task.node_id) != task.node_id:
            self.drop_task(task.id)
        before = info.active
        self._node_of_task[task.id] = task.node_id
        self.volumes.put_task(task)
        if group := _group(task):
            self._affine.setdefault(group, {})[task.id] = task
        if info.put(task):
            self._count(info, task.service_id)
            self.lowest_priority = min(self.lowest_priority, self.priority(task))
        return info.active < before

    def drop_task(self, task_id: str) -> bool:
        """Forget a task that ended or was removed. True when it held something."""
        self.pulled.drop(task_id)
        self.volumes.drop_task(task_id)
        info = self._nodes.get(self._node_of_task.pop(task_id, ""))
        task = info.drop(task_id) if info is not None else None
        if info is None or task is None:
            return False
        self._leave_group(task)
        self._count(info, task.service_id)
        return True

    def _count(self, info: NodeInfo, service_id: str) -> None:
        """What is on the node has changed, by a task of that service."""
        self._note_service(service_id, info.node.id, runs=service_id in info.active_by_service)
        self._changed.add(info.node.id)

    def task_failed(self, task: Task, now: int) -> None:
        """Record that a task failed or was rejected on its node now (monotonic ns)."""
        if task.node_id in self._nodes:
            version = task.service_id, task.spec_version
            self._failures.note(version, task.node_id, now, lasting=bool(task.status.missing_path))
