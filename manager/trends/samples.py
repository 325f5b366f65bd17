"""Samples follow from two readings of the nodes' counters and of the tasks' restart counts. Pure."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from cluster.objects import Service, Task
from cluster.protocol.usage import NodeUsage, RequestUsage, busy, rates
from cluster.seams import SECOND
from manager.store import View
from manager.trends.day import Sample


class Reading(NamedTuple):
    """A reading has the state, and the counters of the nodes that answered, by id."""

    view: View
    nodes: Mapping[str, NodeUsage]


def samples(before: Reading, now: Reading) -> dict[str, Sample]:
    """Return a sample for each node that has answered twice, and for each service if any node has."""
    restarts = _restarts(before.view, now.view)
    found: dict[str, Sample] = {}
    parts: defaultdict[str, list[Sample]] = defaultdict(list)
    for node_id, usage in now.nodes.items():
        old = before.nodes.get(node_id)
        if old is None or (cpu := busy(old, usage)) is None:
            continue
        for task_id, rate in rates(old, usage).items():
            if (task := now.view.get(Task, task_id)) is not None and task.one_off is None:
                parts[task.service_id].append(Sample(rate.cpu, rate.memory))
        routed = _routed(old, usage)
        for service_id, part in routed.items():
            parts[service_id].append(part)
        found[node_id] = _sum([Sample(cpu, usage.memory, restarts=restarts[node_id]), *routed.values()])
    for service in now.view.all(Service) if found else ():
        found[service.id] = _sum([Sample(restarts=restarts[service.id]), *parts[service.id]])
    return found


def _sum(parts: list[Sample]) -> Sample:
    return Sample._make(map(sum, zip(*parts, strict=True)))


def _routed(before: NodeUsage, now: NodeUsage) -> dict[str, Sample]:
    """Return the rates of HTTP requests by service. A counter that fell has begun anew."""
    seconds, found = (now.at - before.at) / SECOND, {}
    for id, new in now.requests.items():
        old = before.requests.get(id)
        if old is None or new.requests < old.requests or new.failed < old.failed:
            old = RequestUsage()
        found[id] = Sample(
            requests=(new.requests - old.requests) / seconds, errors=(new.failed - old.failed) / seconds
        )
    return found


def _restarts(before: View, now: View) -> Counter[str]:
    """Count restarts by service, and by the node that the slot's task was on before."""
    found: Counter[str] = Counter()
    if before.table(Task.kind) is now.table(Task.kind):
        return found
    earlier = _latest(before)
    for slot, task in _latest(now).items():
        old, count = earlier.get(slot), task.restarts.count
        if old is not None and old.spec == task.spec:  # another spec counts from zero
            count = max(0, count - old.restarts.count)
        found[task.service_id] += count
        found[(old or task).node_id] += count
    return found


def _latest(view: View) -> dict[tuple[str, int | str], Task]:
    """Return the newest task of each slot; a global service has a slot on each node."""
    tasks = sorted(view.all(Task), key=lambda task: (task.created_at, task.restarts.count))
    return {(task.service_id, task.slot or task.node_id): task for task in tasks if task.one_off is None}
