"""A step's last run may be alive when a deployment changes the step."""

from shoal.client.answers import ServiceJson, TaskJson
from shoal.client.engine.requests import Engine
from shoal.client.observing import service_and_tasks
from shoal.client.task_ends import is_job, is_retired, may_still_run, newest_tasks

_UNASSIGNED = ("new", "pending")


def live_tasks(engine: Engine, stored: ServiceJson) -> list[TaskJson]:
    """Return the tasks of a job's present run that have a node, and have neither ended nor been replaced."""
    if not is_job(stored):
        return []
    service, tasks = service_and_tasks(engine, stored["ID"])
    newest = newest_tasks(service, tasks).values()
    return [task for task in newest if may_still_run(task) and task["Status"]["State"] not in _UNASSIGNED]


def is_in_progress(tasks: list[TaskJson]) -> bool:
    """Return whether the managers still want one of these live tasks to run."""
    return not all(map(is_retired, tasks))
