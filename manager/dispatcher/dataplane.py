"""Maintains the nodes' network records incrementally, so that a task's change costs only its own
size. `manager.dispatcher.records` defines the records.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from cluster.extensions.discovery import discovers_early
from cluster.extensions.http import HttpKeys, HttpRoute
from cluster.objects import Cluster, Network, Node, Secret, Service, Stack, Task
from cluster.protocol.dataplane import EndpointRecord, PeerRecord, ServiceRecord
from cluster.protocol.peer_digests import PeerDigests
from cluster.seams import SystemClock
from cluster.states import NodeState, TaskState
from manager.controller.board import Board
from manager.controller.retries import Retries
from manager.dispatcher.gaps import awaits_its_group, holds_clients, loose_group
from manager.dispatcher.peer_log import PeerLog
from manager.dispatcher.records import (
    NetworkRecords,
    container_records,
    endpoint_records,
    epochs,
    http_keys,
    ingress_networks,
    maintenance_message,
    network_record,
    peer_record,
    service_records,
    teams,
)
from manager.dispatcher.versions import is_mixed, may_hold_targets
from manager.store import Event, View

K = TypeVar("K")
R = TypeVar("R")
T = TypeVar("T", Network, Node, Service, Task)


@dataclass
class Delta:
    """A delta holds the keys of the records that changed, appeared or were removed."""

    networks: set[str] = field(default_factory=set)
    endpoints: set[tuple[str, str]] = field(default_factory=set)  # (network, task)
    services: set[tuple[str, str]] = field(default_factory=set)  # (network, service)
    withdrawn: set[str] = field(default_factory=set)  # tasks with an endpoint that served and no longer does
    keys: bool = False  # what nodes that take HTTP requests need besides
    peers: bool = False  # which: the index's `peer_log` says
    urgent: bool = False  # of peers: not only that they are new, silent or heard of again

    @classmethod
    def of(cls, deltas: Sequence["Delta"]) -> "Delta":
        """Merge several deltas into one."""
        if len(deltas) == 1:
            return deltas[0]
        whole = cls()
        for delta in deltas:
            whole.networks |= delta.networks
            whole.peers |= delta.peers
            whole.endpoints |= delta.endpoints
            whole.services |= delta.services
            whole.withdrawn |= delta.withdrawn
            whole.keys |= delta.keys
            whole.urgent |= delta.urgent
        return whole

    def of_networks(self) -> list[str]:
        """Return the networks in which any record changed."""
        touched = self.networks | {id for id, _ in self.endpoints} | {id for id, _ in self.services}
        return sorted(touched)


class DataplaneIndex:
    """This index holds the records of all networks, and follows the store's events."""

    def __init__(
        self,
        view: View,
        admitted: Iterable[str] = (),
        silent: Iterable[str] = (),
        retries: Retries | None = None,
    ) -> None:
        """Args: admitted: tasks that serve although the store does not say yet that they run.

        silent: nodes that are to be avoided (manager.dispatcher.liveness).
        retries: the dispatcher's. An object whose records can't be computed keeps those that it had; a task
        has none, so that no connection goes to one that has stopped.
        """
        self.retries = retries or Retries("dispatcher", SystemClock(), Board())
        self.admitted = set(admitted)
        self._ipv4_only: dict[str, tuple[str, ...]] = {}  # as admitted tasks have reported it
        self.silent: set[str] = set()
        self.networks: dict[str, NetworkRecords] = {}
        peers = ((node.id, self._records(node, peer_record, None)) for node in view.all(Node))
        self.peers = {node_id: record for node_id, record in peers if record is not None}
        self.peer_sums = PeerDigests(self.peers)
        self.peer_log = PeerLog(self.peers)
        self.ingress = ingress_networks(view)
        self._of_task: dict[str, dict[str, EndpointRecord]] = {}
        self._of_service: dict[str, dict[str, ServiceRecord]] = {}
        self._of_node: dict[str, dict[tuple[str, str], EndpointRecord]] = {}
        self._with_keys: dict[str, list[HttpRoute]] = {}
        self.http_keys = HttpKeys()
        self._teams = teams(view)
        delta = Delta()
        for network in view.all(Network):
            self._network(view, network.id, delta)
        for service in view.all(Service):
            self._service(view, service.id, delta)
        for task in view.all(Task):
            if task.networks or task.id in self.admitted:
                self._task(view, task.id, delta)
        for node in view.all(Node):
            self._containers(node, node.id, delta)
        for node_id in silent:
            self.hear(view, node_id, silent=True)
        self._keys(view, delta)

    def endpoint(self, key: tuple[str, str]) -> EndpointRecord | None:
        """Return the endpoint record of (network, task), or None."""
        network = self.networks.get(key[0])
        return network.endpoints.get(key[1]) if network else None

    def service(self, key: tuple[str, str]) -> ServiceRecord | None:
        """Return the service record of (network, service), or None."""
        network = self.networks.get(key[0])
        return network.services.get(key[1]) if network else None

    def served(self, task_id: str) -> bool:
        """Return whether any load balancer sends the task new connections."""
        return any(record.serving for record in self._of_task.get(task_id, {}).values())

    def networks_of(self, task_id: str) -> Iterator[str]:
        """Return the networks in which the task has an endpoint."""
        return iter(self._of_task.get(task_id, {}))

    def admit(
        self, view: View, task_id: str, *, serves: bool = True, ipv4_only: tuple[str, ...] = ()
    ) -> Delta:
        """Mark a task as serving before the store says that it runs, or undo that; return the delta."""
        delta = Delta()
        (self.admitted.add if serves else self.admitted.discard)(task_id)
        self._ipv4_only[task_id] = ipv4_only
        self._task(view, task_id, delta)
        return delta

    def hear(self, view: View, node_id: str, *, silent: bool) -> Delta:
        """Mark a node as silent, or as heard again, and return the delta."""
        delta = Delta()
        (self.silent.add if silent else self.silent.discard)(node_id)
        self._node(view, node_id, delta)
        return delta

    def apply(self, view: View, events: Iterable[Event]) -> Delta:
        """Apply commits and return the delta; `view` is the state after them."""
        delta = Delta()
        tasks: dict[str, None] = {}
        services: dict[str, None] = {}
        owners: dict[str, Service] = {}
        for event in events:
            match event.object:
                case Task() as task:
                    tasks[task.id] = None
                    has_records = task.service_id in self._of_service
                    owner = view.get(Service, task.service_id) if has_records else None
                    if owner is not None and may_hold_targets(owner):
                        services[owner.id] = None
                    elif owner is not None:
                        owners[owner.id] = owner
                case Service() as service:
                    services[service.id] = None
                    if event.old is None or self._concerns_tasks(event):
                        tasks.update((task.id, None) for task in view.tasks_of_service(service.id))
                case Node() as node:
                    self._node(view, node.id, delta)
                    if _state(event.old) != _state(event.new):
                        tasks.update((task.id, None) for task in view.tasks_on_node(node.id))
                case Network() as network:
                    self._network(view, network.id, delta)
                    self.ingress = ingress_networks(view)
                    # What a service's spec calls this network may only now mean something.
                    services.update((service.id, None) for service in view.services_using(network.id))
                    named = view.services_using(network.spec.name)
                    services.update((service.id, None) for service in named)
                    with_vip = self.networks[network.id].services if network.id in self.networks else {}
                    services.update((service_id, None) for service_id in with_vip)
                case Stack() as stack if maintenance_message(event.old) != maintenance_message(event.new):
                    services.update((service.id, None) for service in view.of_stack(Service, stack.id))
                case Cluster():
                    before, self._teams = self._teams, teams(view)
                    for known in [*self.networks.values()]:
                        if known.network is not None and (known.network.encrypted or before != self._teams):
                            self._network(view, known.network.id, delta)
        for owner in [*owners.values()]:
            group = self._records(owner, partial(loose_group, view), list[Service]())
            owners.update((each.id, each) for each in group)
        services.update((id, None) for id, owner in owners.items() if self._holding_changed(view, owner))
        for service_id in services:
            targets = self._targets(service_id)
            self._service(view, service_id, delta)
            if targets != self._targets(service_id):
                tasks.update((task.id, None) for task in view.tasks_of_service(service_id))
        for task_id in tasks:
            self._task(view, task_id, delta)
        if services or any(isinstance(event.object, Secret | Cluster) for event in events):
            self._keys(view, delta)
        return delta

    def retry(self, view: View) -> Delta | None:
        """Compute the records of the failed objects whose back-off is over; None if there are none."""
        due = self.retries.due()
        objects = [view.get(kind, id) for id in due for kind in (Network, Node, Service, Task)]
        delta = self.apply(view, [Event(obj, obj) for obj in objects if obj is not None]) if due else None
        self.retries.settle()
        return delta

    def _records(self, obj: T, compute: Callable[[T], R], fallback: R) -> R:
        with self.retries.isolated(obj.id):
            return compute(obj)
        return fallback

    def _concerns_tasks(self, event: Event) -> bool:
        """Whether a service's change may change the records of its tasks."""
        return _early(event.old) != _early(event.new) or any(
            isinstance(each, Service) and self._records(each, is_mixed, False)
            for each in (event.old, event.new)
        )

    def _holding_changed(self, view: View, service: Service) -> bool:
        holds = holds_clients(view, service)
        holds_inside = holds and not awaits_its_group(view, service)
        records = self._of_service.get(service.id, {}).values()
        return any(
            each.holds != (holds if each.network_id in self.ingress else holds_inside) for each in records
        )

    def _targets(self, service_id: str) -> list[int]:
        return [port.target for each in self._of_service.get(service_id, {}).values() for port in each.ports]

    def _keys(self, view: View, delta: Delta) -> None:
        routes = (route for each in self._with_keys.values() for route in each)
        before, self.http_keys = self.http_keys, http_keys(view, routes)
        delta.keys |= before != self.http_keys

    def _network(self, view: View, network_id: str, delta: Delta) -> None:
        network = view.get(Network, network_id)
        known = self.networks.get(network_id)
        compute = partial(network_record, epochs=epochs(view), teams=self._teams)
        record = self._records(network, compute, known.network if known else None) if network else None
        if record is None and known is None:
            return
        known = self.networks.setdefault(network_id, NetworkRecords())
        if known.network != record:
            known.network = record
            delta.networks.add(network_id)
        self._forget_if_empty(network_id)

    def _containers(self, node: Node | None, node_id: str, delta: Delta) -> None:
        before = self._of_node.get(node_id, {})
        now = self._records(node, container_records, before) if node is not None else {}
        if now == before:
            return
        for key in _changed(before, now):
            network_id, container_id = key
            delta.endpoints.add(key)
            known = self.networks.setdefault(network_id, NetworkRecords())
            _keep(known.endpoints, container_id, now.get(key))
            self._forget_if_empty(network_id)
        _keep(self._of_node, node_id, now)

    def _node(self, view: View, node_id: str, delta: Delta) -> None:
        node = view.get(Node, node_id)
        self._containers(node, node_id, delta)
        record = self._records(node, peer_record, self.peers.get(node_id)) if node is not None else None
        if node is None or node.status.state == NodeState.DOWN:
            self.silent.discard(node_id)  # nothing on it serves
        elif record is not None and node_id in self.silent:
            record = replace(record, silent=True)
        before = self.peers.get(node_id)
        if before == record:
            return
        delta.peers = True
        delta.urgent |= not _can_wait(before, record)
        _keep(self.peers, node_id, record)
        self.peer_sums.changed(node_id, before, record)
        self.peer_log.note(node_id)

    def _service(self, view: View, service_id: str, delta: Delta) -> None:
        service = view.get(Service, service_id)
        before = self._of_service.get(service_id, {})
        now = self._records(service, partial(service_records, view), before) if service is not None else {}
        if now == before:
            return
        for network_id in _changed(before, now):
            delta.services.add((network_id, service_id))
            known = self.networks.setdefault(network_id, NetworkRecords())
            _keep(known.services, service_id, now.get(network_id))
            self._forget_if_empty(network_id)
        _keep(self._of_service, service_id, now)
        routes = (route for record in now.values() for route in record.http_routes)
        _keep(self._with_keys, service_id, [route for route in routes if route.tls or route.password])

    def _task(self, view: View, task_id: str, delta: Delta) -> None:
        task = view.get(Task, task_id)
        if task is None or task.status.state >= TaskState.RUNNING:
            self.admitted.discard(task_id)
            self._ipv4_only.pop(task_id, None)
        if task_id not in self._of_task and not (task and task.networks and task.node_id):
            return
        compute = partial(
            endpoint_records,
            view,
            admitted=task_id in self.admitted,
            ipv4_only=self._ipv4_only.get(task_id, ()),
        )
        now: dict[str, EndpointRecord] = self._records(task, compute, {}) if task is not None else {}
        before = self._of_task.get(task_id, {})
        for network_id in _changed(before, now):
            delta.endpoints.add((network_id, task_id))
            known = self.networks.setdefault(network_id, NetworkRecords())
            _keep(known.endpoints, task_id, now.get(network_id))
            self._forget_if_empty(network_id)
            if (
                network_id in before
                and before[network_id].serving
                and network_id in now
                and not now[network_id].serving
            ):
                delta.withdrawn.add(task_id)
        _keep(self._of_task, task_id, now)

    def _forget_if_empty(self, network_id: str) -> None:
        known = self.networks[network_id]
        if known.network is None and not known.endpoints and not known.services:
            del self.networks[network_id]


def _can_wait(before: PeerRecord | None, now: PeerRecord | None) -> bool:
    """Whether a node has only come, got its first addresses in networks, fell silent or is heard of again."""
    if before is None or now is None:
        return before is None
    return replace(before, addresses=before.addresses or now.addresses, silent=now.silent) == now


def hand_over(old: DataplaneIndex, new: DataplaneIndex) -> Delta:
    """Let the index `new` replace `old`, and return the delta between them."""
    new.peer_log.take_over(old.peer_log, _changed(old.peers, new.peers))
    delta = Delta(keys=old.http_keys != new.http_keys, peers=True, urgent=True)
    for network_id in {**old.networks, **new.networks}:
        before = old.networks.get(network_id, NetworkRecords())
        now = new.networks.get(network_id, NetworkRecords())
        if before.network != now.network:
            delta.networks.add(network_id)
        delta.endpoints.update((network_id, id) for id in _changed(before.endpoints, now.endpoints))
        delta.services.update((network_id, id) for id in _changed(before.services, now.services))
    return delta


def _changed(before: Mapping[K, object], now: Mapping[K, object]) -> list[K]:
    return [key for key in {**before, **now} if before.get(key) != now.get(key)]


def _keep(index: dict[str, R], key: str, value: R | None) -> None:
    """Store the value, or remove the key if the value is None or empty."""
    if value:
        index[key] = value
    else:
        index.pop(key, None)


def _early(service: object) -> bool:
    return isinstance(service, Service) and discovers_early(service.spec.labels)


def _state(node: object) -> NodeState | None:
    return node.status.state if isinstance(node, Node) else None
