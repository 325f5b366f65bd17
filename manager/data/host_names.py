"""Chooses a stable container host name for each guarded replica that has data.

The *usual name* is derived from the service's name and the slot, so it need not be stored.
`Cluster.host_names` records the exceptions. Most are replicas that ran without the data guard, with their
container's id as host name.

A `replica` here is a string of the form SERVICE.SLOT. For a global service it is SERVICE.@HOST, with the
node's hostname rather than its id, because a restore gives nodes new ids.
"""

import hashlib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, Service, Task
from cluster.objects.data_claim import slot_name
from cluster.volumes.host_names import has_data
from manager.controller.plan import Change
from manager.data.writers import labels_of
from manager.store import Transaction, View

ON_HOST = ".@"
_LABEL_LENGTH = 63
_SHORT_ID = 12


def usual_name(replica: str) -> str:
    """Return a replica's default host name, such as shop-db-1. An overlong name is cut and ends in a hash."""
    name = re.sub(r"[^a-z0-9]+", "-", replica.lower()).strip("-")
    if len(name) <= _LABEL_LENGTH:
        return name
    suffix = "-" + hashlib.sha256(replica.encode()).hexdigest()[:_SHORT_ID]
    return name[: _LABEL_LENGTH - len(suffix)] + suffix


def service_of(replica: str) -> str:
    """Return the name of a replica's service."""
    return replica.partition(ON_HOST)[0] if ON_HOST in replica else replica.rpartition(".")[0]


def host_name_for(tx: Transaction, task: Task) -> str:
    """Return the stable host name for a task that was just assigned to a node, or "" if the task gets none.

    If an earlier task of the service ran under a name that is not recorded yet, record that name first.
    """
    if not _may_keep_name(tx, task):
        return ""
    if task.ran_on or not task.slot:  # the controller may not have seen its predecessor yet
        neighbours = tx.tasks_on_node(task.ran_on or task.node_id) if _expects_data(tx, task) else ()
        if any(each.service_id == task.service_id and is_unrecorded(tx, each) for each in neighbours):
            record(tx, _names_in_use(tx, tx.tasks_of_service(task.service_id)))
    return _expected_name(tx, _replica(tx, task))


def names_of(view: View, services: Iterable[str]) -> dict[str, str]:
    """Return the host names of the services' replicas that have data, keyed by replica.

    A replica that has no task now is included if its name is recorded.
    """
    wanted = sorted(services)
    names = {replica: name for replica, name in _recorded(view).items() if service_of(replica) in wanted}
    for service in filter(None, (view.by_name(Service, name) for name in wanted)):
        names |= _names_in_use(view, view.tasks_of_service(service.id))
    return names


def record(tx: Transaction, names: Mapping[str, str]) -> None:
    """Store {replica: host name} in `Cluster.host_names`, except names that the replicas would get anyway."""
    if (news := _unexpected(tx, names)) and (cluster := tx.cluster()) is not None:
        tx.update(replace(cluster, host_names=cluster.host_names | news))


def is_unrecorded(view: View, task: Task) -> bool:
    """Return whether a task with data ran under a host name that must be stored for its successor to get it.

    That is so if the name differs from the replica's stored name, or from its default name if none is stored.
    """
    return has_data(task) and bool(_unexpected(view, _names_in_use(view, [task])))


def needs_record(view: View, tasks: Iterable[Task]) -> bool:
    """Return whether any of these tasks has a host name that must be stored for its successor to get it."""
    return bool(_unexpected(view, _names_in_use(view, filter(has_data, tasks))))


@dataclass(frozen=True)
class RecordNames(Change):
    """A change that stores the host names which a service's replicas have now."""

    service_id: str

    def apply(self, tx: Transaction) -> None:
        """Store the host names, reading the service's tasks afresh from the transaction."""
        record(tx, _names_in_use(tx, tx.tasks_of_service(self.service_id)))


def _names_in_use(view: View, tasks: Iterable[Task]) -> dict[str, str]:
    """Return {replica: the host name under which the replica last used its data}, going by these tasks.

    A stopped task is ignored if `Cluster.host_names` has a name for its replica. The stored name may be
    newer: a restore may have replaced both the replica's data and its name after the task stopped.
    """
    names, recorded = {}, _recorded(view)
    for task in sorted(
        tasks, key=lambda task: (task.running, task.created_version, task.created_at, task.id)
    ):
        container = task.status.container
        if task.running_at and container and has_data(task) and _may_keep_name(view, task):
            replica, name = _replica(view, task), task.host_name or container.container_id[:_SHORT_ID]
            if name and (task.running or replica not in recorded):
                names[replica] = name
    return names


def _unexpected(view: View, names: Mapping[str, str]) -> dict[str, str]:
    return {replica: name for replica, name in names.items() if name != _expected_name(view, replica)}


def _expected_name(view: View, replica: str) -> str:
    return _recorded(view).get(replica) or usual_name(replica)


def _recorded(view: View) -> Mapping[str, str]:
    cluster = view.cluster()
    return cluster.host_names if cluster is not None else {}


def _replica(view: View, task: Task) -> str:
    if task.slot:
        return slot_name(task.service_name, task.slot)
    node = view.get(Node, task.node_id)
    return f"{task.service_name}{ON_HOST}{node.description.hostname if node else task.node_id}"


def _expects_data(view: View, task: Task) -> bool:
    """Return whether a task has data, or may turn out to have some in volumes that its image declares.

    Before the task starts, only its slot's claims show such volumes. A global service has no claims, so the
    result for its tasks is always True.
    """
    return has_data(task) or not task.slot or bool(view.claims_of(task.service_name, task.slot))


def _may_keep_name(view: View, task: Task) -> bool:
    spec = task.spec.container_spec
    is_replica = task.one_off is None and task.job_iteration is None and not task.pulls_for
    return is_replica and spec is not None and not spec.hostname and is_guarded(labels_of(view, task))
