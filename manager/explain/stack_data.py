"""A stack can match its files, and still have tasks that run apart from their data. Pure."""

from collections.abc import Iterator, Sequence
from itertools import islice

from cluster.extensions.affinity import affinity
from cluster.objects import Node, Service
from cluster.volumes.local_data import local_names
from manager.explain.failover import left_data
from manager.replicated_volumes.problems import hostname
from manager.store import View

_SHOWN = 5


def data_warnings(view: View, services: Sequence[Service]) -> Iterator[str]:
    """Yield a warning for data that tasks have left, and for volumes that an affinity group has twice."""
    nodes: dict[tuple[str, str], set[str]] = {}
    for service in services:
        yield from (f"{each.why}. {each.advice}" for each in islice(left_data(view, service), _SHOWN))
        group = affinity(service.spec.labels)
        for task in view.tasks_of_service(service.id) if group else ():
            if task.running:
                for name in local_names(task, view.get(Node, task.node_id)):
                    nodes.setdefault((group, name), set()).add(hostname(view, task.node_id))
    for (group, name), hosts in sorted(nodes.items()):
        if len(hosts) > 1:
            yield (
                f"tasks of the affinity group {group} run on {', '.join(sorted(hosts)[:_SHOWN])}, and each "
                f"node has its own volume {name}: bring them together with `shoal task move`"
            )
