"""These are the lists that people type all day: `service ls`, `stack ps` and the like.

They stand apart from their groups so that they start quickly. Nothing that this module imports may need
specifications, Compose files, msgspec or YAML.
"""

from typing import Any

import click

from cluster.values.records import Record
from shoal.cli.filters import filter_option, filters_of
from shoal.cli.formats import format_option, no_trunc_option, quiet_option, show_list, whole_ids_option
from shoal.cli.forms import Command, Group
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json
from shoal.client.stacks.expiry import expiries, when
from shoal.client.stacks.namespace import Namespace
from shoal.commands.listing.rows import (
    EXPIRING_STACKS,
    NETWORKS,
    NODES,
    PAYLOADS,
    SERVICES,
    STACKS,
    natural,
    network_row,
    node_row,
    payload_row,
    service_row,
)
from shoal.commands.listing.tasks import ps_options, show_tasks
from shoal.commands.service_names import named_service


@click.command("ls", cls=Command)
@format_option
@filter_option("id=, label=, mode=global, name=")
@quiet_option
@no_trunc_option
@pass_session
def list_services(session: Session, form: str, filters: tuple[str, ...], quiet: bool, no_trunc: bool) -> None:
    """List services."""
    services = session.engine.get("/services", filters=filters_of(filters) or None, status=True)
    show_services(services, form, quiet, no_trunc)


def show_services(listed: list[Json], form: str, quiet: bool, no_trunc: bool = False) -> None:
    """Print services in the order of their names."""
    services = sorted(listed, key=lambda one: natural(one["Spec"]["Name"]))
    show_list(form, SERVICES, [service_row(one, whole=no_trunc) for one in services], services, quiet=quiet)


@click.command("ps", cls=Command)
@click.argument("names", metavar="SERVICE…", nargs=-1, required=True)
@ps_options
@pass_session
def list_service_tasks(session: Session, /, names: tuple[str, ...], **options: Any) -> None:
    """Show the tasks of services."""
    show_tasks(session, {"service": [named_service(session, name)["ID"] for name in names]}, options)


@click.command("ls", cls=Command)
@format_option
@quiet_option
@whole_ids_option
@filter_option("id=, membership=, name=, node.label=, role=manager")
@pass_session
def list_nodes(session: Session, form: str, quiet: bool, filters: tuple[str, ...]) -> None:
    """List nodes."""
    listed = session.engine.get("/nodes", filters=filters_of(filters) or None)
    nodes = sorted(listed, key=lambda one: natural(one["Description"]["Hostname"]))
    swarm = session.engine.get("/info").get("Swarm") or {} if nodes and not quiet else {}
    show_list(form, NODES, [node_row(one, swarm) for one in nodes], nodes, quiet=quiet)


@click.command("ps", cls=Command)
@click.argument("names", metavar="[NODE…]", nargs=-1)
@ps_options
@pass_session
def list_node_tasks(session: Session, /, names: tuple[str, ...], **options: Any) -> None:
    """Show the tasks on nodes (default: the engine's own)."""
    show_tasks(session, {"node": [session.node_id(name) for name in names or ("self",)]}, options)


@click.command("ls", cls=Command)
@format_option
@pass_session
def list_stacks(session: Session, form: str) -> None:
    """List stacks, with their expiry times."""
    counts = {stack.name: len(stack.services) for stack in session.client.stacks()}
    expiring = expiries(session.engine)  # a removed stack's volumes may yet expire
    rows, objects = [], []
    for name in sorted({*counts, *expiring}, key=natural):
        expiry, services = expiring.get(name), counts.get(name, 0)
        expires = when(expiry["At"], volumes=expiry["Volumes"]) if expiry else ""
        rows.append(Record(Name=name, Services=str(services), Expires=expires))
        more = {"Expiry": expiry} if expiry else {}
        objects.append({"Name": name, "Services": services, **more})
    show_list(form, EXPIRING_STACKS if any("Expiry" in each for each in objects) else STACKS, rows, objects)


@click.command("services", cls=Command)
@click.argument("name", metavar="STACK")
@format_option
@filter_option("id=, label=, mode=global, name=")
@quiet_option
@no_trunc_option
@pass_session
def list_stack_services(
    session: Session, name: str, form: str, filters: tuple[str, ...], quiet: bool, no_trunc: bool
) -> None:
    """List the services of STACK."""
    services = session.client.stack(name, filters_of(filters)).services
    show_services([service.json for service in services], form, quiet, no_trunc)


@click.command("ps", cls=Command)
@click.argument("name", metavar="STACK")
@ps_options
@pass_session
def list_stack_tasks(session: Session, /, name: str, **options: Any) -> None:
    """Show the tasks of STACK."""
    session.client.stack(name)  # or it is said that there is no such stack
    show_tasks(session, Namespace(name).filter, options)


@click.command("ls", cls=Command)
@format_option
@filter_option("driver=overlay, id=, label=, name=, scope=swarm, type=custom")
@quiet_option
@no_trunc_option
@pass_session
def list_networks(session: Session, form: str, filters: tuple[str, ...], quiet: bool, no_trunc: bool) -> None:
    """List networks."""
    listed = session.engine.get("/networks", filters=filters_of(filters) or None)
    networks = sorted(listed, key=lambda one: natural(one["Name"]))
    show_list(form, NETWORKS, [network_row(one, whole=no_trunc) for one in networks], networks, quiet=quiet)


def _list_payloads(kind: str) -> click.Command:
    """Return `ls` for secrets or for configs."""

    @click.command("ls", cls=Command, help=f"List {kind}s.")
    @format_option
    @quiet_option
    @whole_ids_option
    @filter_option("id=, name=, names= or label=")
    @pass_session
    def ls(session: Session, form: str, quiet: bool, filters: tuple[str, ...]) -> None:
        listed = session.engine.get(f"/{kind}s", filters=filters_of(filters) or None)
        payloads = sorted(listed, key=lambda one: natural(one["Spec"]["Name"]))
        show_list(form, PAYLOADS, [payload_row(one) for one in payloads], payloads, quiet=quiet)

    return ls


LISTS: dict[str, list[click.Command]] = {
    "config": [_list_payloads("config")],
    "network": [list_networks],
    "node": [list_nodes, list_node_tasks],
    "secret": [_list_payloads("secret")],
    "service": [list_services, list_service_tasks],
    "stack": [list_stacks, list_stack_services, list_stack_tasks],
}
"""Each group has these commands, beside those of its own module."""


def group_for(name: str, command: str) -> click.Group | None:
    """Return the group of that name with its lists alone, if the command is one of them."""
    group = Group(name, LISTS.get(name, []))
    return group if Group.aliases.get(command, command) in group.commands else None
