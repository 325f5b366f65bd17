"""`shoal volume` lists and removes the local volumes of all nodes with these functions."""

from collections.abc import Sequence
from typing import NamedTuple

from cluster.errors import ErrorCode, InvalidArgument, ShoalError
from cluster.template import Record
from cluster.volumes.catalog import Standing
from shoal.cli.formats import Columns, show_list
from shoal.cli.output import ago, eprint, parse_time, print_warnings, size
from shoal.cli.session import Session
from shoal.client.engine.requests import Json, segment

COLUMNS = Columns.of("Node Name Size Services Writers LastBackup Status", Name="LOCAL VOLUME OR FOLDER")
"""The node comes first, so that a script which cuts the names out of the table gets no local volume's."""

_OTHER_FILES = "other files"

_MEANINGS = {
    _OTHER_FILES: "the volume has files, but not those that its service used last, so the service waits. Put "
    "those back. Or continue with these files: `shoal volume abandon --node NODE --to NODE VOLUME`",
    Standing.MISSING: "a service needs this data, but it is missing from the node, or a different "
    "disk is mounted in its "
    "place",
    Standing.NEWEST: "this copy is unused, but no newer copy of the data is reachable. Do not delete it",
    Standing.DIVERGED: "this copy and another copy each have writes that the other lacks",
    Standing.GIVEN_UP: "this copy was abandoned. Its service continued with another copy, or "
    "without the data",
    Standing.SET_ASIDE: "old data that was kept after a restore, import, clone or move. See `shoal volume ls "
    "--set-aside`",
}


class Catalog(NamedTuple):
    """`warnings` name the nodes whose volumes may not all be listed."""

    volumes: Sequence[Json] = ()
    warnings: Sequence[str] = ()


def catalog(session: Session, name: str = "", *, sizes: bool = False) -> Catalog:
    """Return the local volumes and claimed folders, or those of one name. Raises ShoalError."""
    listed = session.engine.get("/shoal/local-volumes", name=name or None, size=1 if sizes else None)
    return Catalog(listed["Volumes"], listed["Warnings"])


def on_node(volumes: Sequence[Json], node: str) -> list[Json]:
    """Return the volumes of a node, given by name or id; all without one."""
    return [each for each in volumes if node in ("", each.get("Node"), each.get("NodeID"))]


def size_text(volume: Json) -> str:
    """Return a local volume's size; "" if it is not known."""
    return "" if volume["Size"] is None else f"{'>' if volume['SizeIsPartial'] else ''}{size(volume['Size'])}"


def _status(volume: Json) -> str:
    """The API says `missing` of the service's data, but a person who sees the files reads it of those."""
    return _OTHER_FILES if volume["Status"] == Standing.MISSING and volume["Size"] else str(volume["Status"])


def row(volume: Json) -> Record:
    """Return a local volume's row. It has the fields of a replicated one's, too."""
    status = [_status(volume), volume["Unreached"]]
    fields = {
        "ID": volume["Name"],
        "Name": volume["Name"],
        "Kind": volume["Kind"],
        "Node": volume["Node"],
        "Size": size_text(volume),
        "Services": ", ".join(volume["Services"]),
        "Writers": ", ".join(volume["Writers"]),
        "LastBackup": ago(parse_time(volume["LastBackup"] or "")),
        "Status": ", ".join(each for each in status if each not in ("", "ok")) or "ok",
    }
    return Record(fields | dict.fromkeys(("Storage", "Copies", "SetAside"), ""))


def show_table(volumes: Sequence[Json]) -> None:
    """Print local volumes for a reader: tasks without their ids, and what each unusual status means."""
    rows = [row({**each, "Writers": _short_writers(each)}) for each in volumes]
    show_list("table", COLUMNS, rows, None)
    for status, meaning in _MEANINGS.items():
        if any(_status(each) == status for each in volumes):
            eprint(f"{status}: {meaning}")


def _short_writers(volume: Json) -> list[str]:
    return [name if name in volume["Containers"] else name.rsplit(".", 1)[0] for name in volume["Writers"]]


def remove_on(session: Session, name: str, node: str, *, force: bool = False) -> None:
    """Remove a node's local volume."""
    path = f"/shoal/local-volumes/{segment(name, 'volume')}"
    session.engine.delete(path, node=node, force=1 if force else None)


def remove_by_name(session: Session, name: str, *, force: bool) -> None:
    """Remove the replicated volume of this name, or else the only local one.

    Where local volumes can't be listed, as on a worker, this is `docker volume rm`.
    """
    try:
        volumes = [each for each in catalog(session, name).volumes if each["Kind"] == "local"]
    except ShoalError as error:
        if error.error_code not in (ErrorCode.NO_ROUTE, ErrorCode.NO_MANAGER_HERE):
            raise
        volumes = []
    if not name or not volumes or any(each.name == name for each in session.client.volumes()):
        session.client.remove_volume(name, force=force)
        return
    hosts = ", ".join(each["Node"] for each in volumes)
    if force and not on_node(volumes, session.node_id("self")):  # scripts clean up their own node so
        session.client.remove_volume(name, force=True)
        removals = " and ".join(f"`shoal volume rm --force --node {each['Node']} {name}`" for each in volumes)
        print_warnings(f"the local volume {name} on {hosts} was not removed. To remove it, run {removals}")
    elif len(volumes) > 1:
        commands = " or ".join(f"`shoal volume rm --node {each['Node']} {name}`" for each in volumes)
        raise InvalidArgument(f"{hosts} each have a local volume {name}: choose one with {commands}")
    else:
        remove_on(session, name, volumes[0]["NodeID"], force=force)
        eprint(f"volume {name} was removed from {hosts}")
