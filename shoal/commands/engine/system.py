"""Implements `shoal info`, `shoal version`, `shoal ps` and `shoal logs`."""

from datetime import UTC, datetime
from typing import Any

import click

from cluster.api.versions import MAX_API_VERSION, written
from cluster.errors import ShoalError
from cluster.values.version import shoal_version_in
from shoal.cli.formats import no_trunc_option, quiet_option
from shoal.cli.forms import flag
from shoal.cli.output import ago, eprint, print_json, print_line, size, table, to_terminal
from shoal.cli.session import ID_WIDTH, Session, environment_option, format_option, pass_session
from shoal.client.engine.requests import Json
from shoal.commands.logs import log_options, stream_container_logs
from shoal.commands.service_names import project_stack
from shoal.version import own_version

_COMMAND_WIDTH = 20
_WITH_ALL_FIELDS = (1, 51)
"""Later versions of the API drop fields of /info that `shoal info` prints."""


def _with_own_version(answer: Json, field: str) -> Json:
    """Return an engine's answer with Shoal's own version in place of the one for Docker's tools."""
    return {**answer, field: shoal_version_in(answer[field])} if field in answer else answer


@click.command()
@format_option
@pass_session
def info(session: Session, form: str) -> None:
    """Show the engine's settings and its role in the cluster."""
    session.engine.newest_version = _WITH_ALL_FIELDS
    facts = _with_own_version(session.engine.get("/info"), "ServerVersion")
    if form == "json":
        print_json(facts)
        return
    swarm = facts.get("Swarm") or {}
    rows = [
        ("Name", facts.get("Name", "")),
        ("Server version", facts.get("ServerVersion", "")),
        ("Kernel", f"{facts.get('KernelVersion', '')} ({facts.get('Architecture', '')})"),
        ("System", facts.get("OperatingSystem", "")),
        ("CPUs, memory", f"{facts.get('NCPU', 0)}, {size(facts.get('MemTotal', 0))}"),
        ("Cgroups", f"v{facts.get('CgroupVersion', '?')} ({facts.get('CgroupDriver', '')})"),
        ("Data", facts.get("DockerRootDir", "")),
        ("Containers", f"{facts.get('ContainersRunning', 0)} running of {facts.get('Containers', 0)}"),
        ("Images", str(facts.get("Images", 0))),
        ("Swarm", swarm.get("LocalNodeState", "inactive")),
    ]
    if swarm.get("LocalNodeState") == "active":
        rows.append(("Node", f"{swarm.get('NodeID', '')} at {swarm.get('NodeAddr', '')}"))
        rows.append(("Manager", "yes" if swarm.get("ControlAvailable") else "no"))
        if swarm.get("ControlAvailable"):
            rows.append(("Nodes, managers", f"{swarm.get('Nodes', 0)}, {swarm.get('Managers', 0)}"))
    if swarm.get("Error"):
        rows.append(("Swarm error", swarm["Error"]))
    for name, value in rows:
        print_line(f"{name + ':':<18}{value}")
    for warning in facts.get("Warnings") or ():
        eprint(f"WARNING: {warning}")


@click.command()
@format_option
@pass_session
def version(session: Session, form: str) -> None:
    """Show the versions of this command and of the engine."""
    client: Json = {"Version": own_version(), "ApiVersion": written(MAX_API_VERSION)}
    try:
        server, problem = _with_own_version(session.engine.get("/version"), "Version"), None
    except ShoalError as error:
        server, problem = None, error
    if form == "json":
        print_json({"Client": client, "Server": server})
    else:
        print_line(f"Client: {client['Version']} (API {client['ApiVersion']})")
        if server:
            print_line(
                f"Server: {server['Version']} (API {server['ApiVersion']}, from {server['MinAPIVersion']})"
            )
    if problem:
        raise problem


@click.command()
@format_option
@flag("-a --all everything", "Include stopped containers")
@quiet_option
@no_trunc_option
@pass_session
def ps(session: Session, form: str, everything: bool, quiet: bool, no_trunc: bool) -> None:
    """List the containers on this node."""
    containers = session.engine.get("/containers/json", all=everything)
    if quiet:
        for container in containers:
            print_line(container["Id"] if no_trunc else container["Id"][:ID_WIDTH])
    elif form == "json":
        print_json(containers)
    else:
        header = ["CONTAINER ID", "IMAGE", "COMMAND", "CREATED", "STATUS", "NAMES"]
        table(header, [_container_row(container, no_trunc) for container in containers])
        if to_terminal() and (stack := project_stack(session)):
            eprint(f"This is one node's list. `shoal compose ps` shows {stack} on all nodes.")


def _container_row(container: Json, whole: bool) -> list[str]:
    command = container.get("Command", "")
    if not whole and len(command) > _COMMAND_WIDTH:
        command = command[: _COMMAND_WIDTH - 1] + "…"
    names = ", ".join(name.removeprefix("/") for name in container.get("Names") or ())
    created = ago(datetime.fromtimestamp(container["Created"], UTC))
    image = container["Image"].partition("@")[0]
    id = container["Id"] if whole else container["Id"][:ID_WIDTH]
    return [id, image, f'"{command}"', created, container.get("Status", ""), names]


@click.command()
@click.argument("container", metavar="CONTAINER|SERVICE", nargs=-1)
@log_options
@environment_option
@pass_session
def logs(session: Session, /, container: tuple[str, ...], **options: Any) -> None:
    """Show the logs of CONTAINER on this node, or else of the service of that name."""
    if len(container) != 1:
        raise click.UsageError("Name one container or service; `shoal compose logs` shows several, or all.")
    stream_container_logs(session, container[0], options)
