"""Chooses the nodes on which a deployment creates its new folders. Pure.

A *group* is a set of services that must run on the same node. Services are in one group if they bind the same
new folder or a parent or child of it, share an affinity group, or are a sidecar and its owner.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from msgspec.structs import replace

from cluster.extensions.affinity import affinity
from cluster.extensions.autoscaling import replicas
from cluster.extensions.sidecar import owner_of
from cluster.objects import Endpoint, Node, Service, Task
from cluster.protocol.diagnosis import NodeReport, PathReport
from cluster.volumes.host_folders import is_provided_by_system, overlap, paths_of
from manager.constraint.enforcer import available, unfit
from manager.data.location import locations
from manager.deployments.releases import services_of
from manager.orchestrator.orchestrator import runs_everywhere
from manager.scheduler.filters import Requirements, refusal
from manager.scheduler.table import NodeTable
from manager.store import View

NewFolders = dict[str, tuple[str, ...]]
"""The host folders to create for a service, by node id.

An empty tuple means that the service is placed on that node, but creates no folder there.
"""


class Survey(NamedTuple):
    """The nodes that have reported which host paths and images they have, and their reports, by node id."""

    nodes: Mapping[str, Node]
    reports: Mapping[str, NodeReport]

    def report(self, node_id: str, path: str) -> PathReport:
        """Return a node's report on one host path, or an empty report if the node did not mention it."""
        return self.reports[node_id].host_paths.get(path, PathReport())

    def having(self, path: str) -> set[str]:
        """Return the ids of the nodes on which the path exists."""
        return {id for id in self.nodes if self.report(id, path).nearest == path}


def choose_nodes(
    before: View, after: View, stack: str, needs: Mapping[str, Collection[str]], survey: Survey
) -> dict[str, NewFolders]:
    """Choose nodes for the new folders, and return the folders by service name and then by node id.

    `needs` maps service names to their missing folders. A service with an empty entry needs no new folder,
    but must be placed on a node that has its host paths. Services for which no node is suitable are left out
    of the result. `before` and `after` are the cluster's state without and with the planned deployment.
    """
    if not needs:
        return {}
    table, chosen = NodeTable.of(before), {}
    for group in _groups(services_of(after, stack), needs):
        ranked = _ranked(after, table, group, needs, survey)
        node_ids = ranked if runs_everywhere(group[0]) else ranked[: _nodes_needed(group[0])]
        for service in group if node_ids else ():
            name = service.spec.name
            chosen[name] = dict.fromkeys(node_ids, tuple(sorted(needs.get(name, ()))))
    return chosen


def _nodes_needed(service: Service) -> int:
    """Return the fewest nodes on which all replicas of a service fit.

    That is one, unless a port published in host mode or `max_replicas` limits the replicas per node.
    """
    placement, count = service.spec.task_template.placement, replicas(service.spec) or 1
    if any(port.publish_mode == "host" and port.published_port for port in service.spec.ports):
        return count
    return -(-count // placement.max_replicas) if placement and placement.max_replicas else 1


def _groups(services: Sequence[Service], needs: Mapping[str, Collection[str]]) -> Iterator[list[Service]]:
    """Yield each service in `needs` together with the services that must run on the same node.

    A service that runs on several nodes forms a group by itself.
    """

    def binds_folder_of(one: Service, other: Service) -> bool:
        paths = (each for each in paths_of(one.spec.task_template) if not is_provided_by_system(each))
        return any(overlap(path, new) for path in paths for new in needs.get(other.spec.name, ()))

    def are_linked(one: Service, other: Service) -> bool:
        if any(runs_everywhere(each) or _nodes_needed(each) > 1 for each in (one, other)):
            return False
        has_affinity = "" != affinity(one.spec.labels) == affinity(other.spec.labels)
        return (
            has_affinity
            or _follows(one, other)
            or _follows(other, one)
            or binds_folder_of(one, other)
            or binds_folder_of(other, one)
        )

    left = {each.spec.name: each for each in services}
    for name in sorted(needs):
        group = [left.pop(name)] if name in left else []
        for member in group:  # the list grows until no service is linked to it
            group += [left.pop(key) for key, other in list(left.items()) if are_linked(member, other)]
        if group:
            yield group


def _follows(follower: Service, other: Service) -> bool:
    owner = owner_of(follower.spec.labels)
    return owner is not None and owner.name == other.spec.name


def _ranked(
    view: View,
    table: NodeTable,
    group: Sequence[Service],
    needs: Mapping[str, Collection[str]],
    survey: Survey,
) -> list[str]:
    """Return the ids of the nodes on which all services of a group can run, best first.

    The list may be empty.
    """
    tasks = [task for service in group for task in _model_tasks(service)]
    paths = {path for task in tasks for path in paths_of(task.spec)}
    suitable = {
        id
        for id, node in survey.nodes.items()
        if available(node) and not any(unfit(each.spec.task_template, node) for each in group)
    }.intersection(*filter(None, map(survey.having, paths)))
    homes = {each.node_id for task in tasks if task.slot for each in locations(view, task)}
    if len(homes) > _nodes_needed(group[0]) or not homes <= suitable:
        return []
    present = {t.node_id for each in group for t in table.view.tasks_of_service(each.id) if t.running}
    earlier = {id for each in group if (old := table.view.get(Service, each.id)) for id in old.new_folders}
    new = [path for each in group for path in needs.get(each.spec.name, ())]
    images, demands = {task.spec.image for task in tasks}, _demands(table, tasks)

    def rank(id: str) -> tuple[bool, bool, bool, int, bool, int, int, str]:
        info = table.get(id)
        # A node that has more of the path, such as /mnt/disk of /mnt/disk/app, is the one that was meant.
        depth = sum(len(PurePosixPath(survey.report(id, path).nearest).parts) for path in new)
        return (
            id not in homes,
            id not in present,
            info is None or any(refusal(info, each) is not None for each in demands),
            -depth,
            id not in earlier,
            len(images.intersection(survey.reports[id].absent_images)),
            info.active if info is not None else 0,
            survey.nodes[id].display_name,
        )

    return sorted(suitable, key=rank)


def _model_tasks(service: Service) -> list[Task]:
    """Return a dummy task for each replica, for asking where its data is and which nodes can run it.

    The tasks are never stored. A global service gets a single task.
    """
    slots = [0] if runs_everywhere(service) else range(1, (replicas(service.spec) or 1) + 1)
    return [
        Task(
            id="",
            service_id=service.id,
            service_name=service.spec.name,
            service_labels=service.spec.labels or {},
            slot=slot,
            spec=service.spec.task_template,
            endpoint=Endpoint(ports=tuple(service.spec.ports)),
        )
        for slot in slots
    ]


def _demands(table: NodeTable, tasks: Sequence[Task]) -> list[Requirements]:
    """Return the scheduling requirements of each service that has a task in `tasks`.

    Every entry asks for the total CPU and memory of all `tasks`, not only those of its own service. A node
    then meets the requirements only if all the tasks fit on it together.
    """
    each_task = [Requirements.of(task, table.drivers, table.encrypted, table.volumes) for task in tasks]
    nano_cpus, memory = sum(e.nano_cpus for e in each_task), sum(e.memory_bytes for e in each_task)
    by_service = {each.service_id: each for each in each_task}
    return [replace(e, nano_cpus=nano_cpus, memory_bytes=memory) for e in by_service.values()]
