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
from shoal.cli.forms import Group, flag, many, one
from shoal.cli.inspecting import show_objects
from shoal.cli.output import ago, eprint, parse_time, print_line, print_warnings, size
from shoal.cli.removing import remove_each
from shoal.cli.session import Session, pass_session
from shoal.client.engine.errors import OlderEngine
from shoal.client.engine.requests import Json, segment
from shoal.commands.replacing import confirm_replacing, yes_option
from shoal.commands.volumes import local
from shoal.commands.volumes.abandon import abandon

_COLUMNS = Columns.of(
    "Name Node Size Copies Services SetAside Status Writers LastBackup", Storage="STORAGE", Kind="KIND"
)


@click.group(cls=Group)
def volume() -> None:
    """Manage the volumes of all nodes: local ones, and replicated ones (of the driver shoal)."""


def _path(name: str, action: str = "") -> str:
    if set(name) & set("/{}"):
        raise NotFound(f"no volume can have the name {name!r}")
    return f"/shoal/volumes/{segment(name)}" + (f"/{action}" if action else "")


def _post(session: Session, name: str, action: str, body: object, **query: object) -> Json:
    """POST without a timeout: the answer comes when all data is copied."""
    headers = {} if isinstance(body, dict) else {"Content-Type": "application/x-tar"}
    path = _path(name, action)
    with session.engine.stream("POST", path, query=query, body=body, headers=headers) as response:
        return dict(json.loads(response.read()))


def _tell_result(name: str, answer: Json) -> None:
    print_line(name)
    eprint(f"its data is on {answer['Node']}")
    if kept := answer.get("SetAside"):
        eprint(
            f"the data before is set aside: `shoal restore set-aside {name} {kept}` brings it back, "
            f"`shoal volume rm {name} --set-aside {kept}` deletes it"
        )
    if kept := answer.get("SetAsideVolume"):
        eprint(f"the data before is set aside there, as volume {kept}: `shoal volume rm {kept}` deletes it")
    print_warnings(*answer.get("Warnings", ()))


def _node(session: Session, node: str) -> str:
    return session.node_id(node) if node == "self" else node


def _local_node(session: Session, name: str, node: str | None) -> str | None:
    """Return the value of --node, once the manager is known not to pass over it, as an older one would."""
    if node is None:
        return None
    if not node:
        raise InvalidArgument("--node needs a node's name or id: `shoal volume ls` shows them")
    local.catalog(session, name)
    return _node(session, node)


@volume.command(name="ls")
@format_option
@flag("-q --quiet", "Show only names")
@flag("-a --all everything", "Have --quiet and --format list local volumes too")
@pass_session
def list_volumes(session: Session, form: str, quiet: bool, everything: bool = False) -> None:
    """List the volumes of all nodes, with size, writers and last backup.

    Replicated volumes come first, with the age of each copy. Local volumes and claimed folders follow.
    --quiet and --format list only replicated volumes, unless --all is given.
    """
    volumes = [volume.json for volume in session.client.volumes()]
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
def inspect(session: Session, names: tuple[str, ...], form: str, pretty: bool, node: str = "") -> None:
    """Show volumes in full: copies, failovers, data that is set aside, problems.

    A local volume, or the path of a claimed folder, is shown once for each node that has it.
    """
    volumes = [each for name in names for each in _inspected(session, name, _node(session, node))]
    show_objects(form, [_readable(each) for each in volumes] if pretty else volumes, pretty=pretty)


def _inspected(session: Session, name: str, node: str) -> list[Json]:
    if not node and not name.startswith("/"):
        with suppress(NotFound):
            return [session.engine.get(_path(name))]
    try:
        volumes = local.on_node(local.catalog(session, name, sizes=True).volumes, node)
    except OlderEngine as error:
        raise NotFound(f"replicated volume {name} not found, and {error}") from error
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
@one("--set-aside", "Export this set-aside data, not the present data", metavar="ID")
@one("--node", "The node whose local volume is meant, if several have one")
@pass_session
def export(session: Session, name: str, file: str, set_aside: str | None, node: str | None = None) -> None:
    """Write the data of VOLUME to FILE as a tar archive (default: standard output).

    The archive is of one moment, also while a task writes. FILE (mode 0600) is written whole or not at all.
    """
    if set_aside == "":
        raise InvalidArgument("--set-aside needs an id: `shoal volume ls` shows them")
    path, query = _path(name, "export"), {"set-aside": set_aside, "node": _local_node(session, name, node)}
    with (
        archive_target(file) as target,
        session.engine.stream("GET", path, query=query) as response,
    ):
        download(response, target)


@volume.command(name="import")
@click.argument("name", metavar="VOLUME")
@click.argument("file", default="-", type=click.Path())
@flag("-f --force", "Go on although the volume's node is down; its machine must be off")
@one("--node", "The node that gets the data, as a local volume")
@one("--stack", "The stack that owns a new local volume, and deletes it with `stack rm --volumes`")
@pass_session
def import_(
    session: Session, name: str, file: str, force: bool, node: str | None = None, stack: str | None = None
) -> None:
    """Make the tar archive FILE the data of VOLUME (default: standard input).

    The archive may be compressed. The data of a volume that exists is set aside, and no task may use it
    meanwhile. A new volume is a replicated one; with --node it is a local one, and its service starts there.
    """
    node = _local_node(session, name, node)
    with archive_source(file) as source:
        done = _post(session, name, "import", source, force=1 if force else None, node=node, stack=stack)
        _tell_result(name, done)


@volume.command()
@click.argument("name", metavar="VOLUME")
@one("--node", "The node whose local volume has the data, if several have one", default="")
@many(
    "-o --opt",
    "An option of the driver shoal: copies=2, storage=folder, replication=sync, size=10g",
)
@pass_session
def convert(session: Session, name: str, node: str, opt: tuple[str, ...]) -> None:
    """Make the local volume VOLUME a replicated one, with its data.

    A replicated volume in a plain folder moves into a disk image. With the option replication, a replicated
    volume becomes a sync or an async one, and a copy of its data is set aside.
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
@flag("-f --force", "Don't wait for the old node to stop writing; its machine must be off")
@pass_session
def failover(session: Session, name: str, node: str, force: bool) -> None:
    """Fail VOLUME over to a copy, and print the span of time whose writes are missing.

    The data that it overtakes is set aside when its node is back.
    """
    done = session.engine.post(_path(name, "failover"), {"Node": _node(session, node), "Force": force})
    print_line(f"Volume {name} {done['Message']}.")
    if not done.get("Lossless"):
        eprint(f"it counts as a problem until `shoal volume acknowledge {name}`")


@volume.command()
@click.argument("names", metavar="VOLUME…", nargs=-1, required=True)
@pass_session
def acknowledge(session: Session, names: tuple[str, ...]) -> None:
    """Accept what failovers have lost: they are no longer problems. Set-aside data stays."""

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
    eprint(f"it grows to {size(answer['Size'])} once its nodes have room: see `shoal volume inspect {name}`")


@volume.command()
@click.argument("name", metavar="VOLUME")
@pass_session
def verify(session: Session, name: str) -> None:
    """Compare the two copies of the sync volume VOLUME block by block, while it is in use."""
    session.engine.post(_path(name, "verify"))
    print_line(name)
    eprint(f"its copies are being compared: `shoal volume inspect {name}` shows the result")


@volume.command()
@click.argument("name", metavar="VOLUME")
@pass_session
def repair(session: Session, name: str) -> None:
    """Make the differing copies of the sync volume VOLUME equal: the secondary's is set aside and rebuilt."""
    answer = session.engine.post(_path(name, "repair"))
    print_line(name)
    eprint(f"{answer['Secondary']} sets its copy aside and gets a new one: see `shoal volume inspect {name}`")


@volume.command(hidden=True)
@click.argument("name", metavar="VOLUME")
@click.argument("id")
@flag("-f --force", "Go on although the volume's node is down; its machine must be off")
@yes_option
@pass_session
def restore(session: Session, name: str, id: str, force: bool, yes: bool = False) -> None:
    """Bring back a replicated volume's set-aside data, without a backup.

    `shoal volume inspect VOLUME` lists each ID. What is present now is set aside.
    """
    consequence = f"This returns volume {name} to the data {id}, and sets its present data aside."
    confirm_replacing(session, _path(name, "restore"), consequence, yes=yes)
    _tell_result(name, _post(session, name, "restore", {"ID": id, "Force": force}))


@volume.command(name="rm")
@click.argument("names", metavar="VOLUME…", nargs=-1, required=True)
@many("--set-aside", "Delete only this set-aside data", metavar="ID")
@flag("-f --force", "Also remove set-aside data, or a local volume whose service has no tasks")
@one("--node", "The node whose local volume is meant, if several have one")
@pass_session
def remove(
    session: Session, names: tuple[str, ...], set_aside: tuple[str, ...], force: bool, node: str | None = None
) -> None:
    """Remove volumes of any node, with their copies; or only data that is set aside."""
    if set_aside and node is not None:
        raise InvalidArgument("--set-aside is for a replicated volume, and --node for a local one")
    if (where := _local_node(session, names[0], node)) is not None:
        remove_each(names, lambda name: local.remove_on(session, name, where, force=force))
        return
    if not set_aside:
        remove_each(names, lambda name: local.remove_by_name(session, name, force=force))
        return
    if len(names) > 1:
        raise InvalidArgument("--set-aside goes with one volume")

    def one(id: str) -> None:
        session.engine.delete(_path(names[0], f"set-aside/{segment(id, 'set-aside data')}"))

    remove_each(set_aside, one)


volume.add_command(abandon)
