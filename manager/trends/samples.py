"""Samples follow from two readings of the nodes' counters, and restarts from the tasks' changes. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.objects import Service, Task
from cluster.protocol.usage import NodeUsage, RequestUsage, busy
from cluster.seams import SECOND
from cluster.states import TaskState
from manager.dispatcher.queries.usages import Used
from manager.orchestrator.restart import ENDED_BY_ITSELF
from manager.store import Event, View
from manager.trends.day import STEP, Sample

INTERVAL = 60 * SECOND
"""Readings are this far apart."""


class Reading(NamedTuple):
    """A reading has the state, and the counters of the nodes that answered, by id."""

    view: View
    nodes: Mapping[str, NodeUsage]


def samples(before: Reading | None, now: Reading, time: int) -> dict[str, Sample]:
    """Return what was measured of each node and service. `time`: Unix time of `now`, ns."""
    of_nodes: defaultdict[str, list[Sample]] = defaultdict(list)
    of_services: defaultdict[str, list[Sample]] = defaultdict(list)
    for node_id, usage in now.nodes.items():
        old = before.nodes.get(node_id) if before else None
        if old is None or (cpu := busy(old, usage)) is None:
            routed = dict(_first_routed(now.view, usage, time))
        else:
            routed = _routed(old, usage)
            of_nodes[node_id] = [Sample(cpu, usage.memory, restarts=0), *routed.values()]
            for service_id, part in _used(now.view, old, usage):
                of_services[service_id].append(part)
        for service_id, part in routed.items():
            of_services[service_id].append(part)
    by_id = {id: _sum(parts) for id, parts in of_nodes.items()}
    services = {each.id: _sum(of_services[each.id]) for each in now.view.all(Service)}
    unmeasured = [id for id, sample in services.items() if sample.cpu is None]
    # A service without tasks uses nothing, but its zero must not stand for a sum of unknown parts.
    if by_id and not any(_runs(now.view, id) for id in unmeasured):
        services |= {id: services[id]._replace(cpu=0, memory=0) for id in unmeasured}
    if before:
        services = {id: sample._replace(restarts=0) for id, sample in services.items()}
    return by_id | services


def present_samples(view: View, used: Mapping[str, Used], time: int) -> dict[str, Sample]:
    """Return what the nodes' last two answers say of each node and service; nothing without such answers."""
    before = {id: each.before for id, each in used.items() if each.before is not None}
    now = {id: used[id].usage for id in before}
    return samples(Reading(view, before), Reading(view, now), time) if before else {}


def is_restart(event: Event) -> bool:
    """Return whether a service's task has crashed, or another that ended by itself is started again.

    Two readings of the tasks' own counts would not do: a rollback between them sets those back to zero.
    """
    old, new = event.old, event.new
    if not (isinstance(new, Task) and new.status.state in ENDED_BY_ITSELF and isinstance(old, Task)):
        return False
    of_job, completed = new.job_iteration is not None, new.status.state is TaskState.COMPLETE
    if new.one_off or not new.service_id or (of_job and completed):
        return False
    if of_job or completed:
        return new.desired_state.stops and not old.desired_state.stops and not new.not_replaced
    return not old.status.state.terminal  # its restart policy or a rollback may replace it later


def _runs(view: View, service_id: str) -> bool:
    tasks = view.tasks_of_service(service_id)
    return any(task.status.state is TaskState.RUNNING and task.one_off is None for task in tasks)


def _sum(parts: Iterable[Sample]) -> Sample:
    fields = ([value for value in field if value is not None] for field in zip(Sample(), *parts, strict=True))
    return Sample._make(sum(known) if known else None for known in fields)


def _used(view: View, before: NodeUsage, now: NodeUsage) -> Iterator[tuple[str, Sample]]:
    """Yield each task's usage with its service's id. A counter that is new, or fell, began at zero."""
    for id, new in now.tasks.items():
        if (task := view.get(Task, id)) is not None and task.one_off is None:
            old = before.tasks.get(id)
            cpu = new.cpu - old.cpu if old is not None and old.cpu <= new.cpu else new.cpu
            yield task.service_id, Sample(cpu / (now.at - before.at), new.memory)


def _routed(before: NodeUsage, now: NodeUsage) -> dict[str, Sample]:
    """Return the rates of HTTP requests by service. A counter that is new, or fell, began at zero."""
    by_id = {}
    for id, new in now.requests.items():
        old = before.requests.get(id)
        if old is None or new.requests < old.requests or new.failed < old.failed:
            old = RequestUsage()
        by_id[id] = _rates(new.requests - old.requests, new.failed - old.failed, now.at - before.at)
    return by_id


def _first_routed(view: View, now: NodeUsage, time: int) -> Iterator[tuple[str, Sample]]:
    """Yield the rates of new services, whose counters need no earlier reading: they began at zero."""
    for id, new in now.requests.items():
        if (service := view.get(Service, id)) is not None and (age := time - service.created_at) <= STEP:
            yield id, _rates(new.requests, new.failed, max(age, INTERVAL))


def _rates(requests: int, failed: int, span: int) -> Sample:
    return Sample(requests=requests * SECOND / span, errors=failed * SECOND / span)
