"""Lists tasks for `service ps`, `node ps` and `stack ps`."""

from collections.abc import Mapping, Sequence
from typing import Any

from shoal.cli.filters import filter_option, filters_of
from shoal.cli.formats import TABLE, format_option, quiet_option, show_list
from shoal.cli.forms import flag, options
from shoal.cli.session import Session
from shoal.client.engine.requests import Json
from shoal.commands.listing.rows import TASKS, task_rows


def task_name(task: Json, services: Mapping[str, Json]) -> str:
    """Return a task's name: `web.3`, or `web.<node id>` for a global service."""
    service = services.get(task.get("ServiceID", ""))
    name = service["Spec"]["Name"] if service else str(task.get("ServiceID", ""))
    mode = service["Spec"].get("Mode") or {} if service else {}
    first = 0 if "ReplicatedJob" in mode else task.get("NodeID", "")  # a job's slots begin with 0
    return f"{name}.{task.get('Slot') or first}"


ps_options = options(
    format_option,
    filter_option("desired-state=running, id=, name=, node="),
    flag("--no-resolve", "Show ids of services and nodes, not names"),
    flag("--no-trunc", "Show ids, images and errors in full"),
    quiet_option,
)
"""Every command that lists tasks has these."""


def show_tasks(session: Session, of: Mapping[str, Sequence[str]], options: Mapping[str, Any]) -> None:
    """Print the tasks that match, newest of each slot first, older ones set off below it."""
    wanted = filters_of(options["filters"])
    if "node" in wanted:
        wanted["node"] = [session.node_id(name) if name == "self" else name for name in wanted["node"]]
    tasks = [task.json for task in session.client.tasks({**wanted, **of})]
    services: dict[str, Json] = {}
    nodes: dict[str, str] = {}
    if tasks and not options["no_resolve"]:
        services = {service["ID"]: service for service in session.engine.get("/services")}
        nodes = {task["NodeID"]: session.node_name(task["NodeID"]) for task in tasks if task.get("NodeID")}
    names = {task["ID"]: task_name(task, services) for task in tasks}
    form, quiet = options["form"], options["quiet"]
    tree = form.startswith(TABLE) and not quiet
    rows = task_rows(tasks, names, nodes, whole=options["no_trunc"] or quiet, tree=tree)
    show_list(form, TASKS, rows, tasks, quiet=quiet)
