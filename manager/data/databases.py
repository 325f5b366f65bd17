"""Refuses several replicas on one database's files, and warns of replicas that share other data. Pure.

The managers know of a database only once a node has reported it. Until then, the node itself keeps a second
task from starting (`worker.agent.writers`).
"""

from cluster.extensions.autoscaling import MAX, MIN, replicas, scaling
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, Service, Task
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK
from cluster.volumes.databases import database_in, protected_data, undeclared_data
from cluster.volumes.sharing import how_to_share, named, shared_label
from cluster.volumes.task_data import Data, DataKind
from manager.constraint.enforcer import available, unfit
from manager.data.hold import Way
from manager.data.naming_advice import how_to_name
from manager.store import View


def shared_by_replicas(view: View, service_id: str, spec: ServiceSpec) -> list[Data]:
    """Return the data that several replicas of a guarded service would write, except data declared as shared.

    A local volume counts because all replicas must run on the volume's node. A bind-mounted folder is
    separate on each node, so a folder counts only if there are more replicas than suitable nodes.
    """
    template = spec.task_template
    if not template.mounts or replicas(spec) < 2 or not is_guarded(spec.labels):
        return []
    if template.placement is not None and template.placement.max_replicas == 1:
        return []
    return [
        each
        for each in undeclared_data(service_id, spec)
        if each.kind is not DataKind.FOLDER
        or replicas(spec) > sum(available(node) and not unfit(template, node) for node in view.all(Node))
    ]


def second_server(view: View, service_id: str, spec: ServiceSpec) -> str:
    """Return an error message if the spec would run several replicas on one database's files, or else "".

    Data counts as a database only once one of the service's tasks has reported a database server on it.
    """
    if not (data := shared_by_replicas(view, service_id, spec)):
        return ""
    statuses = (task.status for task in view.tasks_of_service(service_id) if not task.desired_state.stops)
    if (database := database_in(data, statuses)) is None:
        return ""
    return (
        f"service {spec.name} can't have {replicas(spec)} replicas: a second server would corrupt "
        f"{database}. Keep one replica: set `deploy.replicas: 1` in the Compose file, or run "
        f"{one_replica_advice(spec)}. If the replicas are members of one cluster, "
        f"{own_data_way(spec, database.data)} If the replicas do not run a database server on that data, "
        f"{sharing_advice(spec, database.data)}"
    )


def sharing_warnings(view: View, service_id: str, spec: ServiceSpec) -> list[str]:
    """Return a warning if several replicas of a guarded service would write the same data.

    Otherwise the list is empty.
    """
    if refusal := second_server(view, service_id, spec):
        return [refusal]
    if not (data := shared_by_replicas(view, service_id, spec)):
        return []
    return [
        f"the replicas of {spec.name} will all write to {named(data)}. This is fine for files such as "
        "uploads, but can corrupt a database. If the program allows several writers, "
        f"{sharing_advice(spec, *data)}"
    ]


def sharing_advice(spec: ServiceSpec, *data: Data) -> str:
    """Return advice on how to allow several writers for `data`, with the label `shoal.data.shared`."""
    command = f"run `shoal service update --label-add {shared_label(spec, data)} {spec.name}`"
    return f"{command}, or {how_to_share(spec, data)}" if STACK in (spec.labels or ()) else command


def own_data_way(spec: ServiceSpec, data: Data) -> Way:
    """Return the remedy that gives each replica its own volume or folder in place of the common `data`.

    The remedy is meant for replicas that form a cluster, such as etcd. It has the user remove the service
    first, because in a rolling update the new, empty replicas would join the old replica that still runs.
    """
    source = data.source + "-{{.Task.Slot}}"
    how = how_to_name(spec, data.mount, source) if data.mount else ""
    again = "deploy with --allow-empty-volumes" if STACK in (spec.labels or ()) else "create it again"
    return Way(
        f"give each its own {data.kind}, {source}{how}, remove the service with "
        f"`shoal service rm {spec.name}`, and {again}",
        f"the members start empty, and {data} is kept",
    )


def one_replica_advice(spec: ServiceSpec) -> str:
    """Return the command that reduces a service to one replica, whether or not the service is autoscaled."""
    if scaling(spec) is None:
        return f"`shoal service scale {spec.name}=1`"
    return f"`shoal service update --label-add {MIN}=1 --label-add {MAX}=1 {spec.name}`"


def is_let_go(service: Service, task: Task) -> bool:
    """Return whether a task that is blocked as a second database server should be replaced with a new task.

    A node blocks a task if another replica already runs a server on the same files. A user can lift the block
    with a service label, for example by declaring the data as shared. A task keeps the labels that it was
    created with, so it is replaced if the service's labels now differ in which data may have several writers.
    """
    return task.is_second_server and (
        protected_data(task, task.service_labels) != protected_data(task, service.spec.labels)
    )
