"""`shoal service stats` shows the resource usage of services and their tasks on all nodes.

`docker stats` shows the same of the containers of one node.
"""

import time
from functools import partial

import click

from cluster.template import Record
from shoal.cli.formats import Columns, format_option, no_trunc_option, show_list
from shoal.cli.forms import flag
from shoal.cli.output import binary_size, eprint, size
from shoal.cli.session import ID_WIDTH, Session, pass_session
from shoal.client.engine.requests import Json
from shoal.commands.service_names import resolved

_USED = {
    "CPUPerc": "CPU %",
    "MemUsage": "MEM USAGE / LIMIT",
    "MemPerc": "MEM %",
    "NetIO": "NET I/O",
    "BlockIO": "BLOCK I/O",
    "PIDs": "PIDS",
}
SERVICES = Columns.of(f"ID Name Replicas {' '.join(_USED)}", **_USED)
TASKS = Columns.of(f"ID Name Node {' '.join(_USED)}", **_USED)
REFRESH_SECONDS = 2.0
"""The display is refreshed at this interval; the nodes take a new sample each time."""


@click.command(name="stats")
@click.argument("names", metavar="[SERVICE]...", nargs=-1)
@format_option
@flag("--no-stream", "Show the first result, and end")
@no_trunc_option
@pass_session
def service_stats(
    session: Session, names: tuple[str, ...], form: str, no_stream: bool, no_trunc: bool
) -> None:
    """Show the live resource usage of services on all nodes; with SERVICE, of each running task.

    100% CPU means one core. NET I/O (received and sent) and BLOCK I/O (read and written) are in bytes per
    second. A task without a memory limit shows its node's total memory as the limit, and its service shows no
    limit.
    """
    columns = TASKS if names else SERVICES
    names = tuple(resolved(session, name, partial(_known, session)) for name in names)
    if note := session.engine.get("/shoal/overview").get("Note"):
        eprint(note)
    for _ in range(2):  # what is used is the difference of two counts
        _look(session, names)
        time.sleep(REFRESH_SECONDS)
    while True:
        usages = _look(session, names)
        if not no_stream:
            click.clear()  # on a terminal
        show_list(form, columns, [_row(each, whole=no_trunc) for each in usages], usages)
        if no_stream:
            return
        time.sleep(REFRESH_SECONDS)


def _known(session: Session, name: str) -> str:
    """Return the name of a service. Raises NotFound if there is none."""
    session.engine.get("/shoal/overview", service=name)
    return name


def _look(session: Session, names: tuple[str, ...]) -> list[Json]:
    """The services, or the running tasks of those that are named."""
    if not names:
        services: list[Json] = session.engine.get("/shoal/overview")["Services"]
        return services
    per_service = [session.engine.get("/shoal/overview", service=name)["Tasks"] for name in names]
    return [task for tasks in per_service for task in tasks if task["State"] == "running"]


def _row(usage: Json, *, whole: bool) -> Record:
    """A service or a task, under the names that `docker stats` has for its columns."""
    memory, limit = usage["Memory"], usage["MemoryLimit"]
    return Record(
        {
            "ID": usage["ID"] if whole else usage["ID"][:ID_WIDTH],
            "Name": usage["Name"],
            "Node": usage.get("Node", ""),
            "Replicas": f"{usage['Running']}/{usage['Desired']}" if "Running" in usage else "",
            "CPUPerc": f"{usage['CPU'] * 100:.2f}%",
            "MemUsage": f"{binary_size(memory)} / {binary_size(limit) if limit else '--'}",
            "MemPerc": f"{memory / limit:.2%}" if limit else "--",
            "NetIO": f"{size(usage['Received'])}/s / {size(usage['Sent'])}/s",
            "BlockIO": f"{size(usage['Read'])}/s / {size(usage['Written'])}/s",
            "PIDs": usage["PIDs"],
        }
    )
