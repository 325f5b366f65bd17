"""A deployment that fails names the tasks that failed amid it, with their last lines."""

from collections import Counter
from collections.abc import Collection, Iterable

from cluster.errors import ShoalError
from cluster.extensions.cron import LABEL as SCHEDULE
from shoal.client.answers import TaskJson
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services, list_tasks, nodes_by_id
from shoal.client.stacks.state import name_of
from shoal.client.task_ends import FAILED, hostname, is_retired
from shoal.compose.stack import Stack
from shoal.deploy.result import Failure
from shoal.stack.waiting import log_tail

CRASHES = 5
"""A replica that has failed so often in one deployment is not waited for any longer."""
_ON_ITS_WAY = ("assigned", "accepted", "preparing", "starting")
_MAX_SHOWN = 3


def crashing(failed: Iterable[TaskJson], tasks: Iterable[TaskJson]) -> str:
    """Return the id of a service that fails again and again, or "". Pure.

    It may only lack another service, so none counts while a task of one that has not failed is on its way.
    """
    counts = Counter((task["ServiceID"], task.get("Slot") or task.get("NodeID")) for task in failed)
    troubled = {service for service, _ in counts}
    coming = (task for task in tasks if task["Status"]["State"] in _ON_ITS_WAY and not is_retired(task))
    if any(task["ServiceID"] not in troubled for task in coming):
        return ""
    return next((service for (service, _), count in counts.items() if count >= CRASHES), "")


class Failures:
    """This collects the failed tasks of a stack's services from now on; the managers keep only a few."""

    def __init__(
        self, engine: Engine, stack: Stack, others: Collection[str] = (), paused: Collection[str] = ()
    ) -> None:
        """The earlier failures of the `paused` services explain their state, too."""
        self._engine, self._filter = engine, stack.namespace.filter
        self._names = {each.spec.name for each in stack.services if SCHEDULE not in (each.spec.labels or {})}
        self._names.update(others)
        earlier = [task for task in self._tasks() if task["Status"]["State"] in FAILED]
        self._earlier = {task["ID"] for task in earlier}
        self._failed: dict[str, TaskJson] = {}
        self._services = self._listed() if paused else {}
        self._causes = [task for task in earlier if self._services.get(task["ServiceID"]) in paused]

    def _listed(self) -> dict[str, str]:
        return {each["ID"]: name_of(each) for each in list_services(self._engine, self._filter)}

    def _tasks(self) -> list[TaskJson]:
        return list_tasks(self._engine, self._filter)

    def look(self) -> str:
        """Note new failures, and return the name of a service that is `crashing`, or ""."""
        tasks = self._tasks()
        failed = [t for t in tasks if t["Status"]["State"] in FAILED and t["ID"] not in self._earlier]
        if any(task["ServiceID"] not in self._services for task in failed):
            self._services |= self._listed()
        self._failed |= {t["ID"]: t for t in failed if self._services.get(t["ServiceID"]) in self._names}
        return self._services.get(crashing(self._failed.values(), tasks), "")

    def latest(self, settled: Collection[str] = ()) -> list[Failure]:
        """Return each service's latest failure, but for the services that have `settled` since."""
        self.look()
        ordered = sorted((*self._causes, *self._failed.values()), key=lambda task: task["CreatedAt"])
        newest = {self._services[task["ServiceID"]]: task for task in ordered}
        nodes = nodes_by_id(self._engine)
        return [
            Failure(
                name,
                task["ID"],
                hostname(nodes.get(task.get("NodeID", ""))),
                task["Status"].get("Err", ""),
                self._log(task),
            )
            for name, task in [each for each in newest.items() if each[0] not in settled][-_MAX_SHOWN:]
        ]

    def _log(self, task: TaskJson) -> list[str]:
        try:
            return log_tail(self._engine, task)
        except ShoalError as error:
            return [f"(the log can't be read: {error})"]
