"""`shoal volume` manages replicated and local volumes, from any manager."""

import json
from contextlib import suppress

import click

from cluster.errors import InvalidArgument, NotFound, ShoalError
from cluster.seams import SECOND
from cluster.template import Record
from cluster.values.quantities import duration_text
from shoal.cli.archive_files import archive_source, archive_target, download
from shoal.cli.formats import Columns, format_option, inspect_option, pretty_option, show_list
from shoal.cli.forms import Command, Group, flag, many, one
from shoal.cli.inspecting import show_objects
from shoal.cli.output import ago, eprint, parse_time, print_line, print_warnings, size
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json, segment
from shoal.commands.replacing import confirm_replacing, yes_option
from shoal.commands.volumes import local
from shoal.commands.volumes.abandon import abandon
from shoal.commands.volumes.set_aside import copies_of, show_copies, telling_lost_undos

_COLUMNS = Columns.of(
    "Name Node Size Copies Services SetAside Status Writers LastBackup", Storage="STORAGE", Kind="KIND"
)


@click.group(cls=Group)
def volume() -> None:
    """Manage local and replicated volumes (driver shoal) on all nodes."""


def _path(name: str, action: str = "") -> str:
    if set(name) & set("/{}"):
        raise NotFound(f"invalid volume name {name!r}")
    return f"/shoal/volumes/{segment(name)}" + (f"/{action}" if action else "")


def _post(session: Session, name: str, action: str, body: object, **query: object) -> Json:
    """POST without a timeout: the answer comes when all data is copied."""
    headers = {} if isinstance(body, dict) else {"Content-Type": "application/x-tar"}
    path = _path(name, action)
    with session.engine.stream("POST", path, query=query, body=body, headers=headers) as response:
        return dict(json.loads(response.read()))


def _tell_result(name: str, answer: Json) -> None:
    print_line(name)
    eprint(f"the volume's data is on {answer['Node']}")
    if kept := answer.get("SetAside"):
        eprint(
            f"the previous data was set aside. To restore it, run `shoal restore set-aside {name} {kept}`. "
            f"To delete it, run `shoal volume rm {name} --set-aside {kept}`"
        )
    if kept := answer.get("SetAsideVolume"):
        eprint(
            f"the previous data was set aside on the same node, as volume {kept}. To delete it, run `shoal "
            f"volume rm {kept}`"
        )
    print_warnings(*answer.get("Warnings", ()))


def _node(session: Session, node: str) -> str:
    return session.node_id(node) if node == "self" else node


def _local_node(session: Session, node: str | None) -> str | None:
    """Return the value of --node as a node's name or id."""
    if node is None:
        return None
    if not node:
        raise InvalidArgument("--node needs a node's name or id: `shoal volume ls` shows them")
    return _node(session, node)


@volume.command(name="ls")
@format_option
@flag("-q --quiet", "Show only names")
@flag("-a --all everything", "Include local volumes in the output of --quiet and --format")
@flag("--set-aside copies", "List only the copies that were set aside, with their size, age and origin")
@pass_session
def list_volumes(session: Session, form: str, quiet: bool, everything: bool, copies: bool) -> None:
    """List the volumes of all nodes, with size, writers and last backup.

    Replicated volumes are listed first, with the age of each copy. They are followed by local volumes, and by
    bind-mounted folders whose data ties a service to a node. --quiet and --format list only replicated
    volumes, unless --all is given.
    """
    volumes = [volume.json for volume in session.client.volumes()]
    if copies:
        catalog = local.catalog(session, sizes=not quiet)
        show_copies(copies_of(catalog.volumes, volumes), form, quiet=quiet)
        print_warnings(*catalog.warnings)
        return
    rows = [_row(each) for each in volumes]
    if form == "table" and not quiet:
        _show_tables(session, rows)
        print_warnings(*(problem_text(problem) for each in volumes for problem in each["Problems"]))
        return
    if everything:
        catalog = local.catalog(session, sizes=not quiet)
        others = [each for each in catalog.volumes if each["Kind"] == "local" or not quiet]
        volumes, rows = [*volumes, *others], [*rows, *map(local.row, others)]
        print_warnings(*catalog.warnings)
    if quiet and form == "table":
        rows = list({row["Name"]: row for row in rows}.values())
    show_list(form, _COLUMNS, rows, volumes, quiet=quiet)


def _show_tables(session: Session, replicated: list[Record]) -> None:
    try:
        catalog = local.catalog(session, sizes=True)
    except ShoalError as error:
        catalog = local.Catalog(warnings=[f"local volumes are not listed: {error}"])
    if replicated or not catalog.volumes:
        show_list("table", _COLUMNS, replicated, None)
    if catalog.volumes:
        if replicated:
            print_line("")
        local.show_table(catalog.volumes)
    print_warnings(*catalog.warnings)


def problem_text(problem: Json) -> str:
    """Return a volume's problem with its advice."""
    return ". ".join(filter(None, (problem["Message"], problem["Advice"])))


def _row(entry: Json) -> Record:
    fields = {
        "ID": entry["Name"],
        "Name": entry["Name"],
        "Kind": "replicated",
        "Node": entry["Node"],
        "Writers": ", ".join(entry.get("Writers", ())),
        "LastBackup": ago(parse_time(entry.get("LastBackup") or "")),
        "Size": size(entry["Size"]) if entry["Storage"] or entry["Size"] else "",
        "Storage": entry["Storage"],
        "Copies": ", ".join(map(_copy, entry["Copies"])) or "none",
        "Services": ", ".join(entry["Services"]),
        "SetAside": ", ".join(each["ID"] for each in entry["SetAside"]),
        "Status": ", ".join(dict.fromkeys(each["Kind"] for each in entry["Problems"])) or "ok",
    }
    if sync := entry.get("Sync"):
        fields["Size"] = f"{size(entry['Size'])} / {size(sync['Capacity'])}"
        fields["Copies"] = _secondary(sync)
    elif capacity := entry.get("Capacity"):
        fields["Size"] = f"{size(entry['Size'])} / {size(capacity)}"
    return Record(fields)


def _secondary(sync: Json) -> str:
    done = f" {sync['Percent']}%" if sync["State"] == "syncing" and sync["Percent"] is not None else ""
    return f"{sync['Secondary']} ({sync['State']}{done})" if sync["Secondary"] else "none"


def _copy(copy: Json) -> str:
    age = "not yet" if copy["Age"] is None else duration_text(copy["Age"] // SECOND * SECOND)
    return f"{copy['Node']} ({age}{', failing' if copy['Error'] else ''})"


@volume.command()
@click.argument("names", metavar="VOLUME…", nargs=-1, required=True)
@inspect_option
@pretty_option
@one("--node", "Show only this node's local volume", default="")
@pass_session
def inspect(session: Session, names: tuple[str, ...], form: str, pretty: bool, node: str) -> None:
    """Show details of volumes: copies, failovers, set-aside data and problems.

    If Shoal keeps a service on the node that has its bind-mounted folder, you can inspect that folder by its
    path. A local volume or a folder is shown once for each node that has it.
    """
    volumes = [each for name in names for each in _inspected(session, name, _node(session, node))]
    show_objects(form, [_readable(each) for each in volumes] if pretty else volumes, pretty=pretty)


def _inspected(session: Session, name: str, node: str) -> list[Json]:
    if not node and not name.startswith("/"):
        with suppress(NotFound):
            return [session.engine.get(_path(name))]
    volumes = local.on_node(local.catalog(session, name, sizes=True).volumes, node)
    if not (name and volumes):
        raise NotFound(f"volume {name} not found{node and f' on {node}'}: `shoal volume ls` shows them")
    return volumes


def _readable(entry: Json) -> Json:
    """Return the object with its durations and sizes in words."""
    shown = dict(entry)
    for key, value in entry.items():
        if key in ("Age", "Every", "MaxAge", "Missing", "RebuildAfter") and value is not None:
            shown[key] = duration_text(value // SECOND * SECOND)
        elif key == "Size" and "SizeIsPartial" in entry:
            shown[key] = local.size_text(entry)
        elif key in ("Size", "Capacity", "WantedCapacity", "ToCopy", "Different"):
            shown[key] = size(value)
        elif key in ("Sync", "Verification") and value is not None:
            shown[key] = _readable(value)
        elif key in ("Copies", "Failovers", "SetAside"):
            shown[key] = [_readable(each) for each in value]
    return shown


@volume.command()
@click.argument("name", metavar="VOLUME")
@click.argument("file", default="-", type=click.Path())
@one(
    "--set-aside",
    "Export the set-aside (previous) data with this ID instead of the current data",
    metavar="ID",
)
@one("--node", "The node of the local volume, if several nodes have a volume with this name")
@pass_session
def export(session: Session, name: str, file: str, set_aside: str | None, node: str | None) -> None:
    """Write the data of VOLUME to FILE as a tar archive (default: standard output).

    The archive is a point-in-time snapshot, even while a task writes to the volume. FILE is created with mode
    0600, and only if the export succeeds.
    """
    if set_aside == "":
        raise InvalidArgument("--set-aside needs an id: `shoal volume ls` shows them")
    path, query = _path(name, "export"), {"set-aside": set_aside, "node": _local_node(session, node)}
    with (
        archive_target(file) as target,
        session.engine.stream("GET", path, query=query) as response,
    ):
        download(response, target)


@volume.command(name="import")
@click.argument("name", metavar="VOLUME")
@click.argument("file", default="-", type=click.Path())
@flag(
    "-f --force",
    "Continue even if the volume's node is down. Make sure first that the machine is powered off",
)
@one("--node", "Import the data into a local volume on this node")
@one(
    "--stack",
    "The stack that owns a new local volume. `stack rm --volumes` deletes the volume with the stack",
)
@pass_session
def import_(session: Session, name: str, file: str, force: bool, node: str | None, stack: str | None) -> None:
    """Replace the data of VOLUME with the tar archive FILE (default: standard input).

    The archive may be compressed. If the volume exists, its previous data is set aside (kept, but no longer
    used). No task may use the volume during the import.

    If the volume does not exist, it is created as a replicated volume. With --node it is created as a local
    volume, and its service starts on that node.
    """
    node = _local_node(session, node)
    with archive_source(file) as source:
        done = _post(session, name, "import", source, force=1 if force else None, node=node, stack=stack)
        _tell_result(name, done)


@volume.command()
@click.argument("name", metavar="VOLUME")
@one("--node", "The node of the local volume, if several nodes have a volume with this name", default="")
@many(
    "-o --opt",
    "An option of the driver shoal: copies=2, storage=folder, replication=sync, size=10g",
)
@pass_session
def convert(session: Session, name: str, node: str, opt: tuple[str, ...]) -> None:
    """Convert the local volume VOLUME to a replicated volume, keeping its data.

    Stop the volume's service first. Shoal gives the service's mount the new driver. A volume that several
    services of a stack mount stays local.

    The command also converts volumes that are already replicated. A replicated volume that is stored in a
    plain folder is moved into a disk image.

    To switch a replicated volume between synchronous and asynchronous replication, pass `-o replication=sync`
    or `-o replication=async`. Shoal keeps the original data as a separate copy.
    """
    options = {}
    for given in opt:
        key, equals, value = given.partition("=")
        if not key or not equals:
            raise InvalidArgument(f"--opt {given!r}: write NAME=VALUE, for example copies=2")
        options[key] = value
    _tell_result(name, _post(session, name, "convert", {"Node": _node(session, node), "Options": options}))


@volume.command()
@click.argument("name", metavar="VOLUME")
@one("--node", "The node whose copy takes over (default: the newest copy)", default="")
@flag(
    "-f --force",
    "Don't wait for the old node to stop writing. Make sure first that the machine is powered off",
)
@pass_session
def failover(session: Session, name: str, node: str, force: bool) -> None:
    """Fail VOLUME over to a copy, and print the period whose writes are lost.

    When the previous node returns, its data is set aside (kept, but no longer used).
    """
    done = session.engine.post(_path(name, "failover"), {"Node": _node(session, node), "Force": force})
    print_line(f"Volume {name} {done['Message']}.")
    if not done.get("Lossless"):
        eprint(f"the failover is listed as a problem until you run `shoal volume acknowledge {name}`")


@volume.command()
@click.argument("names", metavar="VOLUME…", nargs=-1, required=True)
@pass_session
def acknowledge(session: Session, names: tuple[str, ...]) -> None:
    """Accept the data loss from the failovers of VOLUME.

    The failovers are no longer listed as problems. Set-aside data is not deleted.
    """

    def one(name: str) -> None:
        answer = session.engine.post(_path(name, "acknowledge"))
        for each in answer["Failovers"]:
            eprint(f"acknowledged: volume {name} {each['Message']}")
        if finding := answer.get("IllegalChange"):
            eprint(f"acknowledged: {finding}")
        elif not answer["Failovers"]:
            eprint(f"volume {name} has no failover to acknowledge")

    remove_each(names, one)


@volume.command()
@click.argument("name", metavar="VOLUME")
@click.argument("wanted", metavar="SIZE")
@pass_session
def resize(session: Session, name: str, wanted: str) -> None:
    """Grow the replicated volume VOLUME to SIZE, such as 20g, while it is in use."""
    answer = session.engine.post(_path(name, "resize"), {"Size": wanted})
    print_line(name)
    eprint(
        f"the volume will grow to {size(answer['Size'])} once its nodes have enough free space: see `shoal "
        f"volume inspect {name}`"
    )


@volume.command()
@click.argument("name", metavar="VOLUME")
@pass_session
def verify(session: Session, name: str) -> None:
    """Compare the two copies of the sync volume VOLUME block by block, while it is in use."""
    session.engine.post(_path(name, "verify"))
    print_line(name)
    eprint(f"the volume's copies are being compared: `shoal volume inspect {name}` shows the result")


@volume.command()
@click.argument("name", metavar="VOLUME")
@pass_session
def repair(session: Session, name: str) -> None:
    """Repair the sync volume VOLUME when its two copies differ.

    The secondary node's copy is set aside and rebuilt from the primary node.
    """
    answer = session.engine.post(_path(name, "repair"))
    print_line(name)
    eprint(
        f"{answer['Secondary']} will set its copy aside and copy the volume again from the primary node: "
        f"see `shoal volume inspect {name}`"
    )


@click.command("set-aside", cls=Command)
@click.argument("name", metavar="VOLUME")
@click.argument("id")
@flag(
    "-f --force",
    "Continue even if the volume's node is down. Make sure first that the machine is powered off",
)
@yes_option
@pass_session
def restore_set_aside(session: Session, name: str, id: str, force: bool, yes: bool) -> None:
    """Restore a replicated volume's set-aside data, without a backup.

    Set-aside data is previous data that Shoal kept, for example after an import or a failover. `shoal volume
    inspect VOLUME` lists the IDs. The volume's current data is set aside in turn.
    """
    consequence = (
        f"This replaces the data of volume {name} with the set-aside data {id}. The current data is set "
        "aside, not deleted."
    )
    confirm_replacing(session, _path(name, "restore"), consequence, yes=yes)
    _tell_result(name, _post(session, name, "restore", {"ID": id, "Force": force}))


@volume.command(name="rm")
@click.argument("names", metavar="VOLUME…", nargs=-1, required=True)
@many("--set-aside", "Delete only this set-aside data", metavar="ID")
@flag("-f --force", "Also remove set-aside data, or a local volume whose service has no tasks")
@one("--node", "The node of the local volume, if several nodes have a volume with this name")
@pass_session
def remove(
    session: Session, names: tuple[str, ...], set_aside: tuple[str, ...], force: bool, node: str | None
) -> None:
    """Remove volumes and their copies from any node, or delete only set-aside data."""
    if set_aside and node is not None:
        raise InvalidArgument("--set-aside is for a replicated volume, and --node for a local one")
    if set_aside and len(names) > 1:
        raise InvalidArgument("--set-aside requires exactly one volume")
    where = _local_node(session, node)

    def one(id: str) -> None:
        session.engine.delete(_path(names[0], f"set-aside/{segment(id, 'set-aside data')}"))

    with telling_lost_undos(session, names):
        if where is not None:
            remove_each(names, lambda name: local.remove_on(session, name, where, force=force))
        elif set_aside:
            remove_each(set_aside, one)
        else:
            remove_each(names, lambda name: local.remove_by_name(session, name, force=force))


volume.add_command(abandon)
