"""A step's last run may be alive when a deployment changes the step: on a node that answers, or not."""

from cluster.errors import Conflict
from shoal.client.answers import ServiceJson, TaskJson
from shoal.client.engine.requests import Engine
from shoal.client.observing import nodes_by_id, service_and_tasks
from shoal.client.task_ends import hostname, is_job, is_retired, may_still_run, newest_tasks

_UNASSIGNED = ("new", "pending")


def live_tasks(engine: Engine, stored: ServiceJson) -> list[TaskJson]:
    """Return the tasks of a job's present run that have a node, and have neither ended nor been replaced."""
    if not is_job(stored):
        return []
    service, tasks = service_and_tasks(engine, stored["ID"])
    newest = newest_tasks(service, tasks).values()
    return [task for task in newest if may_still_run(task) and task["Status"]["State"] not in _UNASSIGNED]


def silent_hosts(engine: Engine, tasks: list[TaskJson]) -> str:
    """Return the names of those nodes of these tasks that are down, or ""."""
    ids = {task.get("NodeID") for task in tasks}
    nodes = [node for node in nodes_by_id(engine).values() if node["ID"] in ids] if ids else []
    down = (node for node in nodes if node["Status"]["State"] == "down")
    return ", ".join(sorted(hostname(node) or node["ID"] for node in down))


def is_in_progress(tasks: list[TaskJson]) -> bool:
    """Return whether the managers still want one of these live tasks to run."""
    return not all(map(is_retired, tasks))


def second_run(name: str, hosts: str) -> Conflict:
    """Return the refusal to change a migration that may still be running on these hosts."""
    return Conflict(
        f"migration {name} may still be running on node {hosts}, which is not responding, and the "
        "deployment would start another run. When you are sure that the migration has stopped, remove it "
        f"with `shoal service rm {name}`, and then repeat this command"
    )
