"""A deployment does not take a task that has only just started as proof that its service runs.

These rules are for dockerd and earlier managers. Others say themselves whether a service is proven.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import cached_property

from cluster.errors import ShoalError
from shoal.client.answers import InfoJson, ServiceJson, TaskJson
from shoal.client.engine.requests import Engine
from shoal.client.task_ends import is_job, is_retired, is_scheduled, newest_tasks, slot_key

NEW_SECONDS = 5.0
"""A new service's task must run so long. An update has its own monitoring period."""
CRASH_SECONDS = 60.0
"""A task that has failed sooner after its creation may be part of a crash loop."""


def probations(service: ServiceJson, tasks: Sequence[TaskJson]) -> Iterator[tuple[TaskJson, float]]:
    """Yield running tasks with the seconds that they must have run. `tasks` are up to date. Pure.

    The successor of a task that has crashed must outlive it.
    """
    if is_job(service) or is_scheduled(service):
        return
    retired = newest_tasks(service, filter(is_retired, tasks))
    for task in tasks:
        if task["Status"]["State"] != "running" or is_retired(task):
            continue
        before = retired.get(slot_key(service, task))
        if before and before["Status"]["State"] == "failed" and (life := _life(before)) < CRASH_SECONDS:
            yield task, max(life, 0) + NEW_SECONDS
        elif not service.get("UpdateStatus"):
            yield task, NEW_SECONDS


def _life(task: TaskJson) -> float:
    return _seconds(task["Status"].get("Timestamp")) - _seconds(task.get("CreatedAt"))


def _seconds(text: str | None) -> float:
    return datetime.fromisoformat(text).timestamp() if text else 0.0


class Probation:
    """A probation times running tasks by the cluster's clock, as this machine's may be wrong."""

    def __init__(self, engine: Engine, clock: Callable[[], float] = time.monotonic) -> None:
        self._engine, self._clock = engine, clock
        self._started: dict[str, float] = {}

    @cached_property
    def _offset(self) -> float:
        now = 0.0
        with suppress(ShoalError):
            info: InfoJson = self._engine.get("/info")
            now = _seconds(info.get("SystemTime"))
        return (now or time.time()) - self._clock()

    def lasts(self, service: ServiceJson, tasks: Sequence[TaskJson]) -> bool:
        """Return whether one of the service's tasks has yet to run long enough."""
        return sum(self._age(task) < needed for task, needed in probations(service, tasks)) > 0

    def _age(self, task: TaskJson) -> float:
        started = _seconds(task["Status"].get("Timestamp")) - self._offset
        return self._clock() - self._started.setdefault(task.get("ID", ""), min(started, self._clock()))
