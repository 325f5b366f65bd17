"""Computes one node's assignments, and the difference to what it was sent before.

A node gets its tasks, and only the secrets, configs and networks that its unfinished tasks use. A task is
sent again when a field that the manager decides changed, never for what the node itself reported.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from msgspec.structs import replace

from cluster.extensions.http import HttpKeys
from cluster.networks.drivers import BRIDGE
from cluster.objects import Config, Node, Secret, Task
from cluster.objects.ingress import NodeIngress
from cluster.protocol.dataplane import DataplaneChanges, EndpointRecord, NetworkRecord
from cluster.protocol.messages import Assignments
from cluster.states import TaskState
from manager.constraint.ingress import ingress_of, node_ingress
from manager.dispatcher.dataplane import DataplaneIndex, Delta
from manager.store import View

K = TypeVar("K")
R = TypeVar("R")


def decided(task: Task) -> tuple[object, ...]:
    """Return the fields of a task that managers decide and agents obey."""
    return (
        task.desired_state,
        task.node_id,
        task.spec,
        task.networks,
        task.endpoint,
        task.service_id,
        task.service_name,
        task.service_labels,
        task.slot,
        task.generic_resources,
        task.registry_auth,
        task.claimed_data,
        task.data_marks,
        task.foreign_data,
    )


def only_progress(old: object, new: object) -> bool:
    """Return whether a task only got on, as its node reported: the node's assignments stay the same."""
    return (
        isinstance(old, Task)
        and isinstance(new, Task)
        and TaskState.ASSIGNED <= old.status.state <= new.status.state <= TaskState.RUNNING
        and decided(old) == decided(new)
    )


def tasks_of_node(view: View, node_id: str, held: Mapping[str, Task]) -> dict[str, Task]:
    """Return a node's tasks by id, ended ones too (it keeps their logs); `held` ones in their old state."""
    return {
        task.id: held.get(task.id, task)
        for task in view.tasks_on_node(node_id)
        if task.status.state >= TaskState.ASSIGNED
    }


@dataclass
class Needs:
    """These are the ids of the secrets, configs and networks that a node's unfinished tasks use."""

    secrets: set[str] = field(default_factory=set)
    configs: set[str] = field(default_factory=set)
    networks: set[str] = field(default_factory=set)


def needs(tasks: Mapping[str, Task], ingress: frozenset[str]) -> Needs:
    """Return what these tasks use, plus the ingress networks, which every node joins."""
    needed = Needs(networks=set(ingress))
    for task in tasks.values():
        if task.status.state.terminal:
            continue
        needed.networks.update(attachment.network_id for attachment in task.networks)
        container = task.spec.container_spec
        if container is not None:
            needed.secrets.update(reference.secret_id for reference in container.secrets or ())
            needed.configs.update(reference.config_id for reference in container.configs or ())
    return needed


class AssignmentTracker:
    """This class tracks what a node was sent in its session, and computes its next assignments."""

    def __init__(self, node_id: str, peer_sums: bytes = b"") -> None:
        """Args: peer_sums: the digests of the peers that the node says it already knows."""
        self.node_id = node_id
        self._peer_sums = peer_sums
        self.sequence = 0
        self.peers = 0  # its position in the index's `peer_log`
        self.tasks: dict[str, Task] = {}
        self.secrets: dict[str, int] = {}  # id → version
        self.configs: dict[str, int] = {}
        self.networks: dict[str, NetworkRecord] = {}
        self.uses: set[str] = set()  # ids of the networks that the node takes part in
        self.http = HttpKeys()
        self.ingress = NodeIngress()

    def next(
        self,
        view: View,
        index: DataplaneIndex,
        held: Mapping[str, Task],
        touched: Delta,
        *,
        tasks_touched: bool,
    ) -> Assignments | None:
        """Return the next assignments, or None if the node is up to date. The first message is full.

        `touched` are the networks' records that may have changed since the last message; `tasks_touched`
        whether tasks, secrets or configs may have.
        """
        full = self.sequence == 0
        tasks: list[Task] = []
        removed_tasks: list[str] = []
        secrets: list[Secret] = []
        configs: list[Config] = []
        removed_secrets: list[str] = []
        removed_configs: list[str] = []
        gained: set[str] = set()
        lost: set[str] = set()
        http, ingress = self.http, self.ingress
        if tasks_touched or full:
            now = tasks_of_node(view, self.node_id, held)
            tasks = [task for id, task in now.items() if self._differs(id, task)]
            removed_tasks = [id for id in self.tasks if id not in now]
            self.tasks = now
            used = needs(now, index.ingress)
            node = view.get(Node, self.node_id)
            containers = node.containers if node is not None else ()
            http = _keys_for(node, index)
            ingress = node_ingress(ingress_of(view.cluster()), node)
            used.secrets.update(http.secrets)
            used.networks.update(each.network_id for each in containers if each.address)
            if node is None or not node.description.encryption.method:
                used.networks -= {id for id in used.networks if _encrypted(index, id)}
            found_secrets = [secret for id in sorted(used.secrets) if (secret := view.get(Secret, id))]
            found_configs = [config for id in sorted(used.configs) if (config := view.get(Config, id))]
            secrets = [secret for secret in found_secrets if self.secrets.get(secret.id) != secret.version]
            configs = [config for config in found_configs if self.configs.get(config.id) != config.version]
            secret_versions = {secret.id: secret.version for secret in found_secrets}
            config_versions = {config.id: config.version for config in found_configs}
            removed_secrets = [id for id in self.secrets if id not in secret_versions]
            removed_configs = [id for id in self.configs if id not in config_versions]
            self.secrets, self.configs = secret_versions, config_versions
            gained, lost = used.networks - self.uses, self.uses - used.networks
            self.uses = used.networks

        dataplane = self._dataplane(index, touched, gained, lost, full=full)
        lists = (tasks, removed_tasks, secrets, removed_secrets, configs, removed_configs)
        if not full and dataplane.empty and not any(lists) and (http, ingress) == (self.http, self.ingress):
            return None
        told_before, self.http = self.http, http
        ingress_before, self.ingress = self.ingress, ingress
        self.sequence += 1
        return Assignments(
            sequence=self.sequence,
            full=full,
            tasks=tuple(tasks),
            removed_tasks=tuple(removed_tasks),
            secrets=tuple(secrets),
            removed_secrets=tuple(removed_secrets),
            configs=tuple(configs),
            removed_configs=tuple(removed_configs),
            dataplane=dataplane,
            http=http if full or http != told_before else None,
            ingress=ingress if full or ingress != ingress_before else None,
        )

    def _differs(self, id: str, task: Task) -> bool:
        before = self.tasks.get(id)
        return before is not task and (before is None or decided(before) != decided(task))

    def _dataplane(
        self, index: DataplaneIndex, touched: Delta, gained: set[str], lost: set[str], *, full: bool
    ) -> DataplaneChanges:
        """The touched records, and all of the networks gained or lost.

        What the node was told of them is not kept: it is what the index had, but for what was touched since.
        """
        uses = self.uses
        networks = {id for id in touched.networks if id in uses} | gained | lost
        followed = (uses - gained) | lost
        endpoints = {key for key in touched.endpoints if key[0] in followed}
        services = {key for key in touched.services if key[0] in followed}
        for network_id in lost:
            known = index.networks.get(network_id)
            if known is not None:
                endpoints.update((network_id, task_id) for task_id in known.endpoints)
                services.update((network_id, service_id) for service_id in known.services)

        def network(id: str) -> NetworkRecord | None:
            known = index.networks.get(id) if id in uses else None
            return known.network if known else None

        new_networks, gone_networks = _difference(self.networks, {id: network(id) for id in networks})
        gone_peers: tuple[str, ...] = ()
        peer_sums = b""
        if not full:
            new_peers, gone_peers = index.peer_log.since(self.peers)
        elif self._peer_sums:
            new_peers, peer_sums = index.peer_sums.lacking(self._peer_sums)
        else:
            new_peers = tuple(index.peers.values())
        self.peers = index.peer_log.end
        new_endpoints, gone_endpoints = _parted(
            {key: index.endpoint(key) if key[0] in uses else None for key in endpoints}
        )
        new_services, gone_services = _parted(
            {key: index.service(key) if key[0] in uses else None for key in services}
        )
        for whole in filter(None, map(index.networks.get, sorted(gained))):
            new_endpoints += tuple(whole.endpoints.values())
            new_services += tuple(whole.services.values())
        return DataplaneChanges(
            full=full,
            networks=new_networks,
            peers=new_peers,
            endpoints=tuple(each for each in new_endpoints if _reaches(self.node_id, each, index)),
            services=new_services,
            removed_networks=gone_networks,
            removed_peers=gone_peers,
            removed_endpoints=() if full else gone_endpoints,
            removed_services=() if full else gone_services,
            peer_sums=peer_sums,
        )


def _keys_for(node: Node | None, index: DataplaneIndex) -> HttpKeys:
    """Keys go to nodes that use them, and to no others."""
    if node is None or not (node.description.http_port or node.description.https_port):
        return HttpKeys()
    keys = index.http_keys
    return keys if node.description.https_port else replace(keys, secrets=(), stand_ins={})


def _encrypted(index: DataplaneIndex, network_id: str) -> bool:
    known = index.networks.get(network_id)
    return known is not None and known.network is not None and known.network.encrypted


def _reaches(node_id: str, endpoint: EndpointRecord, index: DataplaneIndex) -> bool:
    """A bridge ends at its node: on another, a task's address is some other container's, or nobody's."""
    if endpoint.node_id == node_id:
        return True
    known = index.networks.get(endpoint.network_id)
    return known is None or known.network is None or known.network.driver != BRIDGE


def _parted(records: Mapping[K, R | None]) -> tuple[tuple[R, ...], tuple[K, ...]]:
    """The records, and the keys of those that are gone."""
    there = tuple(record for record in records.values() if record is not None)
    return there, tuple(key for key, record in records.items() if record is None)


def _difference(told: dict[K, R], now: Mapping[K, R | None]) -> tuple[tuple[R, ...], tuple[K, ...]]:
    """What to send and what to remove so that the node has `now`; `told` is brought there."""
    changed = [record for key, record in now.items() if record is not None and told.get(key) != record]
    removed = [key for key, record in now.items() if record is None and key in told]
    for key, record in now.items():
        if record is None:
            told.pop(key, None)
        else:
            told[key] = record
    return tuple(changed), tuple(removed)
