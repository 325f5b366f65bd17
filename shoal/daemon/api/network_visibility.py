"""Decides what a user of single stacks sees of the cluster's networks as one node knows them."""

from collections.abc import Iterable

from cluster.networks.drivers import PREDEFINED
from cluster.objects import Task
from cluster.protocol.dataplane import NetworkRecord
from cluster.rbac import SHARED
from cluster.values.booleans import yes_or_no
from cluster.values.stack_label import STACK
from manager.store.tables import stack_of


def sees_network(network: NetworkRecord, stacks: tuple[str, ...]) -> bool:
    """Return whether a user of these stacks knows of the network; no stacks stand for all."""
    if not stacks or network.ingress or network.name in PREDEFINED:
        return True
    return network.labels.get(STACK, "") in stacks or bool(yes_or_no(network.labels.get(SHARED, "")))


def own_tasks(tasks: Iterable[Task], stacks: tuple[str, ...]) -> list[Task]:
    """Return the tasks that belong to these stacks."""
    return [task for task in tasks if stack_of(task) in stacks]
