"""`shoal node` adds, lists, updates, promotes, demotes and removes nodes."""

import click

from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from cluster.spec import NodeSpec
from cluster.states import Availability, Role
from cluster.values.pairs import labels
from shoal.cli.formats import inspect_option, pretty_option
from shoal.cli.forms import Group, flag, many, one
from shoal.cli.inspecting import show_objects
from shoal.cli.output import eprint, print_line, print_warnings
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Json
from shoal.client.typed import changed, typed
from shoal.commands.listing import lists


@click.group(cls=Group)
def node() -> None:
    """Manage the nodes of the cluster."""


node.add_command(lists.list_nodes)


@node.command()
@click.argument("hosts", metavar="[USER@]HOST[:PORT]…", nargs=-1, required=True)
@click.option(
    "--manager/--worker", default=None, help="The role (default: managers for a cluster's first three nodes)."
)
@one("--advertise-addr", "The address or interface that other nodes reach it at", default="")
@flag("--new-cluster", "Create a cluster, although this client already uses one")
@pass_session
def add(
    session: Session, hosts: tuple[str, ...], manager: bool | None, advertise_addr: str, new_cluster: bool
) -> None:
    """Install Shoal on machines over ssh, and join them to the cluster.

    USER must be root, or be allowed to use sudo. If your client is not connected to a cluster yet, a new
    cluster is created on the first machine, and later `shoal` commands use that cluster. Machines that are
    already in the cluster are not changed.

    A new cluster uses a private network if all the machines share one. If nodes use public addresses, the
    command says what travels unencrypted, and how to encrypt it.
    """
    from shoal.tools.provision import adding  # other commands don't wait for it

    adding.add(session, hosts, manager, advertise_addr, new_cluster)


@node.command()
@click.argument("names", metavar="self|NODE…", nargs=-1, required=True)
@inspect_option
@pretty_option
@pass_session
def inspect(session: Session, names: tuple[str, ...], form: str, pretty: bool) -> None:
    """Show details of nodes, as JSON; `self` is the engine's own node."""
    nodes = [session.engine.get(f"/nodes/{session.node_id(name)}") for name in names]
    show_objects(form, nodes, NodeSpec, pretty=pretty)


def _post(session: Session, node: Json, spec: NodeSpec) -> None:
    """Change a node that was read before."""
    path = f"/nodes/{node['ID']}/update"
    session.engine.post(path, spec_json(spec), version=node["Version"]["Index"])


@node.command()
@click.argument("name", metavar="NODE")
@one(
    "--availability",
    "active takes new tasks, pause takes none, drain also moves its tasks away",
    click.Choice(["active", "pause", "drain"], case_sensitive=False),
)
@one("--role", "The node's role", click.Choice(["worker", "manager"], case_sensitive=False))
@many("--label-add", "Add or change a label: NAME=VALUE")
@many("--label-rm", "Remove a label")
@flag("--dry-run", "Change nothing, and only say what a drain would do to the node's data")
@pass_session
def update(
    session: Session,
    name: str,
    availability: str | None,
    role: str | None,
    label_add: tuple[str, ...],
    label_rm: tuple[str, ...],
    dry_run: bool,
) -> None:
    """Update NODE."""

    current = session.engine.get(f"/nodes/{session.node_id(name)}")
    spec = typed(current["Spec"], NodeSpec)
    there = (spec.labels or {}) | labels(label_add, "--label-add")
    for key in label_rm:
        if there.pop(key, None) is None:
            raise InvalidArgument(f"--label-rm {key}: node {name} has no such label")
    wanted = Availability(availability) if availability else None
    if wanted is Availability.DRAIN:
        _forecast(session, current["ID"], dry_run=dry_run)
    if dry_run:
        eprint("Nothing was changed.")
        return
    _post(
        session, current, changed(spec, availability=wanted, role=Role(role) if role else None, labels=there)
    )
    print_line(name)


def _forecast(session: Session, id: str, *, dry_run: bool) -> None:
    """Say what a drain does to the node's data. Docker can't tell."""
    try:
        fates = session.engine.get(f"/shoal/nodes/{id}/drain")["Data"]
    except EngineError as error:
        if dry_run or error.status not in (403, 404, 501):
            raise
        return
    for each in fates:
        if each["Outcome"] == "moves":
            eprint(each["Message"])
        else:
            print_warnings(each["Message"])
    if dry_run and not fates:
        eprint("No service has data on this node.")


@node.command()
@click.argument("names", metavar="NODE…", nargs=-1, required=True)
@pass_session
def promote(session: Session, names: tuple[str, ...]) -> None:
    """Promote nodes to managers."""
    for name in names:
        _set_role(session, name, "manager", f"Node {name} promoted to a manager in the swarm.")


@node.command()
@click.argument("names", metavar="NODE…", nargs=-1, required=True)
@pass_session
def demote(session: Session, names: tuple[str, ...]) -> None:
    """Demote managers to workers."""
    for name in names:
        _set_role(session, name, "worker", f"Manager {name} demoted in the swarm.")


def _set_role(session: Session, name: str, role: str, done: str) -> None:
    current = session.engine.get(f"/nodes/{session.node_id(name)}")
    spec = typed(current["Spec"], NodeSpec)
    if spec.role == role:
        print_line(f"Node {name} is already a {role}.")
        return
    _post(session, current, changed(spec, role=Role(role)))
    print_line(done)


@node.command()
@click.argument("names", metavar="NODE…", nargs=-1, required=True)
@flag("-f --force", "Remove it even if it is not down, or has guarded data or the last copy of an image")
@pass_session
def rm(session: Session, names: tuple[str, ...], force: bool) -> None:
    """Remove nodes from the cluster."""

    def remove(name: str) -> None:
        answer = session.engine.delete(f"/nodes/{session.node_id(name)}", force=force)
        print_warnings(*(answer or {}).get("Warnings", ()))

    remove_each(names, remove)


node.add_command(lists.list_node_tasks)
