"""A load compares what a service's tasks use, as their nodes count it, with its target."""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from cluster.extensions.autoscaling import PROMETHEUS, Scaling, cpus_of_task, memory_of_task, replicas
from cluster.objects import Service
from cluster.protocol.usage import NodeUsage, TaskUsage
from manager.autoscaler.decide import Load

MAX_COUNTS = 4
"""CPU time is averaged over the time between so many counts."""


class Count(NamedTuple):
    """A count is a task's CPU time in ns, at a time of its node's monotonic clock."""

    at: int
    cpu: int


class Meter:
    """The meter keeps the latest counts of running tasks; what a program does to start is no load."""

    def __init__(self) -> None:
        self._counts: dict[str, tuple[Count, ...]] = {}
        self._latest: dict[str, TaskUsage] = {}
        self._serving: dict[str, frozenset[str]] = {}
        self._together: dict[str, int] = {}
        """For how many counts the same tasks have served each service: before, others shared the load."""

    def take(
        self, nodes: Iterable[NodeUsage], serving: Mapping[str, frozenset[str]], warming: Container[str] = ()
    ) -> None:
        """Take new counts. `serving`: the ids of the tasks that serve each service; others are forgotten.
        `warming`: those whose CPU time does not count yet."""
        self._together = {
            id: self._together[id] + 1 if self._serving.get(id) == tasks else 1
            for id, tasks in serving.items()
        }
        self._serving = dict(serving)
        wanted = frozenset[str]().union(*serving.values())
        latest = {id: (node.at, usage) for node in nodes for id, usage in node.tasks.items() if id in wanted}
        self._latest = {id: usage for id, (_, usage) in latest.items()}
        self._counts = {
            id: _later(self._counts.get(id, ()), Count(at, usage.cpu))
            for id, (at, usage) in latest.items()
            if id not in warming
        }

    def loads(
        self, service: Service, settings: Scaling, tasks: Sequence[str], queried: Mapping[str, float | str]
    ) -> Iterator[Load]:
        """Yield the load for each metric that the settings name. `tasks`: the service's, by id. `queried`:
        what Prometheus said to a query, or why it did not."""
        spec = service.spec
        if settings.cpu:
            cpus, latest = cpus_of_task(spec), max(2, self._together.get(service.id, 0))
            counts = [self._counts.get(id, ())[-latest:] for id in tasks]
            shares = [_cpus(each) / cpus for each in counts if len(each) > 1]
            yield _load("its tasks use {} of their CPUs", settings.cpu, shares, "{:.0%}")
        usages = [usage for id in tasks if (usage := self._latest.get(id)) is not None]
        if settings.memory:
            memory = memory_of_task(spec)
            yield _load(
                "its tasks use {} of their memory",
                settings.memory,
                [_memory(usage) / memory for usage in usages if memory],
                "{:.0%}",
            )
        if settings.connections:
            open_ones = [usage.connections for usage in usages if usage.connections is not None]
            yield _load(
                "open connections to each task: {}",
                settings.connections,
                open_ones,
                "{:.0f}",
                keeps_last=True,
            )
        if settings.query:
            yield _of_query(
                queried.get(settings.query, "it was not asked yet"), settings.target, replicas(spec)
            )


def of_visits(tasks: int, *, visited: bool) -> Load:
    """Return the load that keeps a service's last task, or activates its first."""
    return Load("clients connect to it" if visited else "no client connects to it", 1, visited, max(1, tasks))


def of_requests(target: float, tasks: int, rates: Sequence[float]) -> Load:
    """HTTP requests a second, as each node that leads some to the service has counted them.

    They start no first task, as the proxy may have answered them all by itself: `of_visits` does that.
    """
    if not tasks:
        return Load("no task takes HTTP requests", target, 0, 1)
    if not rates:
        return Load("how many HTTP requests it gets is not known yet", target)
    total = sum(rates)
    text = f"HTTP requests a second to each task: {total / tasks:.1f}, with an aim of {target:g}"
    return Load(text, target, total, tasks)


def _memory(usage: TaskUsage) -> int:
    return usage.memory if usage.memory_without_cache is None else usage.memory_without_cache


def _load(text: str, target: float, values: Sequence[float], form: str, *, keeps_last: bool = False) -> Load:
    if not values:
        return Load("what its tasks use is not known yet", target)
    total = sum(values)
    there, aim = form.format(total / len(values)), form.format(target)
    aimed = f"{text.format(there)}, and the target is {aim}"
    return Load(aimed, target, total, len(values), keeps_last)


def _of_query(answer: float | str, target: float, tasks: int) -> Load:
    if isinstance(answer, str):
        return Load(f"{PROMETHEUS}: {answer}", target)
    text = f"Prometheus says {answer:g}, with an aim of {target:g} for each task"
    return Load(text, target, max(0.0, answer), tasks)


def _later(before: tuple[Count, ...], now: Count) -> tuple[Count, ...]:
    """The counts with one more. A node that was started anew counts from zero."""
    if before and now.at == before[-1].at:
        return before
    if before and (now.at < before[-1].at or now.cpu < before[-1].cpu):
        return (now,)
    return (*before, now)[-MAX_COUNTS:]


def _cpus(counts: Sequence[Count]) -> float:
    first, last = counts[0], counts[-1]
    return (last.cpu - first.cpu) / (last.at - first.at)
