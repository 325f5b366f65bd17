"""`shoal compose ps` lists the project's tasks as Compose lists containers."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import click

from cluster.errors import InvalidArgument
from cluster.values.records import Record
from shoal.cli.formats import Columns, format_option, quiet_option, show_list
from shoal.cli.forms import Command, flag, many
from shoal.cli.output import ago, parse_time, print_json, print_line
from shoal.cli.session import ID_WIDTH, Session, environment_option, pass_session
from shoal.client.engine.requests import Json
from shoal.client.task_ends import ENDED, FAILED
from shoal.commands import here
from shoal.commands.listing.rows import natural
from shoal.commands.listing.tasks import task_name
from shoal.commands.project.deployed import Deployed
from shoal.commands.project.unsupported import no_dry_run

_STATES = ("created", "restarting", "running", "removing", "exited", "dead", "paused")
_COMMAND_WIDTH = 20
_COLUMNS = Columns.of(
    "Name Image Command Service RunningFor Status Ports Node",
    RunningFor="CREATED",
    ID="TASK ID",
    CreatedAt="CREATED AT",
    State="STATE",
    Health="HEALTH",
    ExitCode="EXIT CODE",
    Project="PROJECT",
    Publishers="PUBLISHERS",
)


@click.command(cls=Command)
@click.argument("names", metavar="[SERVICE…]", nargs=-1)
@environment_option
@flag("-a --all everything", "Also show the replicas that have ended")
@many("--status states", "Show only tasks in this state", click.Choice(_STATES))
@many("--filter filters", "The same, as status=STATE")
@flag("--services only_services", "Show only the services' names")
@flag("--no-trunc", "Show ids, images and commands in full")
@click.option("--orphans/--no-orphans", default=True, help="Show services that the files no longer have.")
@format_option
@quiet_option
@no_dry_run
@pass_session
def ps(session: Session, /, names: tuple[str, ...], form: str, quiet: bool, **given: Any) -> None:
    """List the project's tasks on all nodes."""
    states = [*given["states"], *map(_filtered_state, given["filters"])]
    deployed = Deployed.of(session)
    chosen = deployed.chosen(names)
    if not given["orphans"]:
        declared = here.load(session).service_keys
        chosen = [name for name in chosen if name in declared]
    tasks: list[Json] = session.engine.get("/tasks", filters=deployed.namespace.filter) if chosen else []
    nodes = {node["ID"]: node for node in session.engine.get("/nodes")} if tasks else {}
    rows = []
    for name in chosen:
        service: Json = dict(deployed.services[name])
        own = [task for task in tasks if task["ServiceID"] == service["ID"]]
        for row in task_rows(service, own, nodes, whole=given["no_trunc"] or quiet or form == "json"):
            if row["State"] in states if states else given["everything"] or row["State"] != "exited":
                rows.append(Record(row, Service=name, Project=deployed.namespace.name))
    rows.sort(key=lambda row: natural(str(row["Name"])))
    if given["only_services"]:
        print_line(*dict.fromkeys(str(row["Service"]) for row in rows))
    elif form == "json" and not quiet:
        for row in rows:
            print_json(dict(row), compact=True)
    else:
        show_list("{{.ID}}" if quiet else form, _COLUMNS, rows, None)


def _filtered_state(text: str) -> str:
    key, _, state = text.partition("=")
    if key != "status" or state not in _STATES:
        raise InvalidArgument(f"--filter {text}: write status=STATE, with one of {', '.join(_STATES)}")
    return state


def task_rows(
    service: Json, tasks: Sequence[Json], nodes: Mapping[str, Json], *, whole: bool
) -> Iterator[Record]:
    """Yield a row for each task that has not ended, and for the last of each slot that has no such task."""
    slots: dict[str, list[Json]] = {}
    for task in sorted(tasks, key=lambda task: parse_time(task["CreatedAt"]) or datetime.now(UTC)):
        slots.setdefault(task_name(task, {service["ID"]: service}), []).append(task)
    for name, history in slots.items():
        crashed = len(history) > 1 and history[-2]["Status"]["State"] in FAILED
        for task in [each for each in history if each["Status"]["State"] not in ENDED] or history[-1:]:
            node = nodes.get(task.get("NodeID", ""), {})
            container = task["Spec"]["ContainerSpec"]
            command = " ".join([*container.get("Command", ()), *container.get("Args", ())])
            cut = not whole and len(command) > _COMMAND_WIDTH
            state, status, health = _state(task, node, crashed=crashed)
            publishers = _publishers(service, task) if state == "running" else []
            yield Record(
                ID=task["ID"] if whole else task["ID"][:ID_WIDTH],
                Name=name,
                Image=container["Image"] if whole else _short_image(container["Image"]),
                Command=f'"{command[: _COMMAND_WIDTH - 1]}…"' if cut else f'"{command}"',
                CreatedAt=task["CreatedAt"],
                RunningFor=ago(parse_time(task["CreatedAt"])),
                State=state,
                Status=status,
                Health=health,
                ExitCode=_exit_code(task),
                Ports=", ".join(
                    "{URL}:{PublishedPort}->{TargetPort}/{Protocol}".format_map(each) for each in publishers
                ),
                Publishers=publishers,
                Node=node.get("Description", {}).get("Hostname", ""),
            )


def _short_image(image: str) -> str:
    return image.partition("@")[0]


def _exit_code(task: Json) -> int:
    return int(task["Status"].get("ContainerStatus", {}).get("ExitCode", 0))


def _state(task: Json, node: Json, *, crashed: bool) -> tuple[str, str, str]:
    """Return a task's state, status and health in Docker's words. `crashed`: its predecessor has."""
    status = task["Status"]
    state, since, error = status["State"], ago(parse_time(status["Timestamp"])), status.get("Err", "")
    if state in ENDED:
        ran = "ContainerStatus" in status
        cause = error or "it never ran"
        return "exited", f"Exited ({_exit_code(task)}) {since}" if ran else f"Exited {since}: {cause}", ""
    if node.get("Status", {}).get("State") == "down":
        return "dead", "Unknown (its node is down)", ""
    if task["DesiredState"] in ("shutdown", "remove"):
        return "removing", "Stopping", ""
    if state not in ("starting", "running"):
        word = "restarting" if crashed else "created"
        return word, f"{word.capitalize()} ({error or state})", ""
    checked = (task["Spec"]["ContainerSpec"].get("Healthcheck") or {}).get("Test", ["NONE"]) != ["NONE"]
    health = "unhealthy" if status.get("Unhealthy") else "healthy" if checked else ""
    health = "starting" if state == "starting" else health
    remark = {"": "", "starting": " (health: starting)"}.get(health, f" ({health})")
    return "running", f"Up {since.removesuffix(' ago')}{remark}", health


def _publishers(service: Json, task: Json) -> list[Json]:
    """Return the service's ports on all nodes, and the task's on its own."""
    shared = [port for port in service.get("Endpoint", {}).get("Ports", ()) if port["PublishMode"] != "host"]
    own = task["Status"].get("PortStatus", {}).get("Ports", ())
    fields = ("TargetPort", "PublishedPort", "Protocol")
    return [{"URL": "*", **{field: port.get(field, 0) for field in fields}} for port in (*shared, *own)]
