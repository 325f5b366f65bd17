"""Finds the tasks that did not survive a node's upgrade, so that `shoal upgrade` can report them."""

from collections.abc import Mapping

from shoal.client.engine.requests import Engine, Json

MAX_NAMED = 10


def running_on(engine: Engine, node_id: str) -> dict[str, str]:
    """Return the node's running tasks, as task ID → service ID. Jobs are left out, as they end anyway."""
    tasks: list[Json] = engine.get("/tasks", filters={"node": [node_id], "desired-state": ["running"]})
    return {
        task["ID"]: task["ServiceID"]
        for task in tasks
        if task["Status"]["State"] == "running" and task.get("ServiceID") and "JobIteration" not in task
    }


def warning(engine: Engine, node_id: str, hostname: str, before: Mapping[str, str]) -> str:
    """Return a warning if tasks that ran on the node `before` its upgrade no longer do, else ""."""
    after = running_on(engine, node_id)
    affected = {service_id for task_id, service_id in before.items() if task_id not in after}
    if not affected:
        return ""
    services: list[Json] = engine.get("/services")
    names = sorted(service["Spec"]["Name"] for service in services if service["ID"] in affected)
    if not names:  # the services were removed meanwhile
        return ""
    listed = ", ".join(names[:MAX_NAMED])
    if len(names) > MAX_NAMED:
        listed += f" and {len(names) - MAX_NAMED} more"
    return (
        f"WARNING: tasks of these services stopped on {hostname} during its upgrade: {listed}. "
        f"`shoal service ps {names[0]}` shows any replacement. Unless these services were changed or crashed "
        "meanwhile, shoald restarted too slowly and the node was marked as down. To allow two minutes, run "
        "`shoal swarm update --dispatcher-heartbeat 40s` before you upgrade further nodes. Afterwards, "
        "restore the previous value (the default is `0s`)."
    )
