"""`shoal restore …` brings a volume, a stack or the whole cluster back from a backup."""

import contextlib
import math
import os
import shlex
import time
from typing import Any
from urllib.parse import quote

import click
from click.core import ParameterSource

from cluster.errors import ShoalError, Unavailable
from cluster.objects.restore import CLUSTER
from shoal.cli.forms import Command, Group, flag, many, one, options
from shoal.cli.output import eprint, print_line, print_warnings, table
from shoal.cli.seconds import SECONDS
from shoal.cli.session import Session, pass_session
from shoal.client.engine.errors import EngineError, Unanswered
from shoal.client.engine.requests import Json, json_lines
from shoal.commands.address_options import address_options
from shoal.commands.backups.backup_store import store_options, store_request
from shoal.commands.cluster.cluster import restore_managers
from shoal.commands.replacing import LEAVING, will_ask, yes_option
from shoal.commands.volumes.volume import restore_set_aside

_PATH = "/shoal/backup/restore"
_PAUSED = (
    "scheduled backups are paused, and so are notification channels, in case the original cluster still "
    "runs. Once it is permanently off, run `shoal backup setup` to resume both, or `shoal notify resume` to "
    "resume only notifications"
)
_POLL_SECONDS = 1.0
_RESUME = "shoal restore resume"
_LIVE = {
    "completed": "The volumes kept the data that it wrote",
    "aborted": "The volumes got back the data from before it",
    "left unfinished": "Nothing was put back, so old and new data may be mixed",
    "undone": "The volumes got back the data from before it",
    "redone": "The volumes got back the data from before its undo",
}
_BACKUP = one("--backup", "The backup's id (default: the newest)")
_IN_A_CLUSTER = options(
    one("--repository", "Read this repository instead of the cluster's own"),
    flag(
        "-f --force",
        "Restore even if a volume's disk is permanently lost, or a replicated volume's node is down "
        "(switch that machine off first)",
    ),
)
_WAITING = options(
    flag("-d --detach", "Don't wait for the services to be ready, or for other nodes to join"),
    one(
        "--timeout",
        "How long to wait for services or nodes (default for services: 10m without progress)",
        SECONDS,
    ),
)
_COMMON = options(
    click.option(
        "--node",
        multiple=True,
        metavar="[OLD=]NEW",
        help=(
            "Restore the data of node OLD to node NEW, each a hostname or an ID. Without OLD, this applies "
            "to all lost nodes"
        ),
    ),
    store_options,
    _WAITING,
)
_DRY_RUN = flag("--dry-run", "Check the restore and show its plan, but change nothing")


class _Command(Command):
    """This command refuses blank values, as an unset shell variable must not choose what is replaced."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        rest = super().parse_args(ctx, args)
        for param in self.params:
            value = ctx.params.get(param.name or "")
            given = ctx.get_parameter_source(param.name or "") is ParameterSource.COMMANDLINE
            if given and isinstance(value, str) and not value.strip() and not ctx.resilient_parsing:
                raise click.BadParameter("the value must not be empty", ctx, param)
        return rest


class _Group(Group):
    command_class = _Command


@click.group(cls=_Group, commands=[restore_managers, restore_set_aside])
def restore() -> None:
    """Restore a volume, a stack, the managers or the whole cluster.

    The subcommands `volume`, `stack` and `cluster` restore from a scheduled backup. `managers` restores the
    cluster's state, without volumes, from a file created by `shoal cluster backup`. `set-aside` needs no
    backup: it restores a volume's previous data, which a node kept after an import or a failover.
    """


@restore.command()
@click.argument("name", metavar="VOLUME")
@one("--as", "Restore to a new volume with this name, and leave the current volume unchanged")
@one(
    "--from-node",
    "Hostname or ID of the node whose volume to restore, if several nodes had a volume with this name",
)
@_BACKUP
@_IN_A_CLUSTER
@_COMMON
@_DRY_RUN
@yes_option
@pass_session
def volume(
    session: Session, /, name: str, backup: str | None, from_node: str | None, yes: bool, **given: Any
) -> None:
    """Restore a volume from a backup.

    Services that use the volume are stopped during the restore. The replaced data is kept as a separate copy.
    """
    own = {"Backup": backup, "FromNode": from_node, "Target": given.pop("as")}
    path, common = f"volumes/{quote(name, safe='')}", _common(**given)
    _planned(
        session, path, common, own, _consequence(f"volume {name}", backup), yes=yes or bool(own["Target"])
    )


@restore.command()
@click.argument("name", metavar="STACK")
@one("--into", "Copy only the data into another deployed stack, such as shop-staging", metavar="STACK")
@flag("--allow-production", "With --into: allow replacing the data of a production stack")
@flag("--allow-mismatch", "With --into: copy even if a service may be unable to use the data")
@flag("--allow-incomplete", "Restore even if the backup lacks a volume or a database dump")
@flag(
    "--allow-unready",
    "Restore even if a service would have no image, no suitable node or no disk space for its dump",
)
@_BACKUP
@_IN_A_CLUSTER
@_COMMON
@_DRY_RUN
@yes_option
@pass_session
def stack(session: Session, /, name: str, backup: str | None, yes: bool, **given: Any) -> None:
    """Restore a stack's services and volumes from a backup.

    The stack is stopped during the restore. The replaced data is kept as a separate copy.
    """
    into = {
        _field(option): given.pop(option, None) for option in ("into", "allow_production", "allow_mismatch")
    }
    path, common = f"stacks/{quote(name, safe='')}", _common(**given)
    if target := into["Into"]:
        consequence = (
            f"Stack {target} will be stopped, and its data replaced with the data of {name}. The replaced "
            "data is kept as a separate copy."
        )
        _planned(session, f"{path}/into", common, into | {"Backup": backup}, consequence, yes=yes)
        return
    if any(into.values()):
        raise click.UsageError("--allow-production and --allow-mismatch need --into")
    _planned(session, path, common, {"Backup": backup}, _consequence(f"stack {name}", backup), yes=yes)


@restore.command()
@click.argument("repository")
@_BACKUP
@_COMMON
@address_options
@flag("--state-only", "Restore only the managers' state, and keep the volumes that are on the nodes")
@flag("-f --force", "Leave this node's current cluster first")
@_DRY_RUN
@yes_option
@pass_session
def cluster(session: Session, /, backup: str | None, detach: bool, yes: bool, **given: Any) -> None:
    """Restore a cluster and its volumes from a backup. This node becomes the only manager."""
    if os.path.isfile(given["repository"]):
        raise click.UsageError(
            f"{given['repository']} is a file, not a repository. To restore from a state file, use `shoal "
            "restore managers`"
        )
    names = ("advertise_addr", "listen_addr", "data_path_addr", "state_only")
    own = {_field(name): given.pop(name) or None for name in names}
    consequence = LEAVING if given["force"] else "This node becomes the restored cluster's only manager."
    common = _common(detach=detach, **given)
    _planned(session, "cluster", common, own | {"Backup": backup}, consequence, yes=yes)


@restore.command()
@_IN_A_CLUSTER
@_COMMON
@many("--without", "Skip this volume, node or failed part. Its services start with the existing data, if any")
@pass_session
def resume(session: Session, /, detach: bool, without: tuple[str, ...], **given: Any) -> None:
    """Continue an unfinished restore."""
    _restore(session, "resume", _common(detach=detach, **given), {"Without": without} if without else {})


@restore.command()
@pass_session
def status(session: Session) -> None:
    """Show the steps of an unfinished restore, or the result of the last one."""
    if (current := session.engine.get(_PATH)) is None:
        print_line("No restore is under way.")
        _show_last(session)
        return
    interrupted, stopped = current.get("Interrupted"), current["StoppedBecause"]
    nodes = ", ".join(current.get("AwaitedNodes", ()))
    state = f"waits for {nodes}" if nodes else "is under way"
    if stopped and not current.get("Continues"):
        state = "has stopped"
    elif interrupted:
        state = "was interrupted" if interrupted == "yes" else "is not finished"
    print_line(f"{_capitalized(current['Title'])} {state}.")
    rows = [[s["Kind"], s["Name"], s["Node"], _state(s), s.get("Backup", "")] for s in current["Steps"]]
    table(["STEP", "NAME", "FROM NODE", "STATE", "BACKUP"], rows)
    print_line(f"Waiting services: {', '.join(current['WaitingServices']) or 'none'}")
    if nodes:
        print_line(f"Awaited nodes, which are not up: {nodes}")
    if current.get("Continues"):
        print_line(f"Start {nodes}, and it continues by itself. Only {current['IfLost']}.")
    elif stopped:
        print_line(f"Stopped: {stopped}", f"{_next(current)}.")
    elif interrupted == "maybe":
        print_line(f"Unless the restore is running on another manager, it was interrupted: {_next(current)}.")
    elif interrupted:
        print_line(f"{_next(current)}.")


@restore.command()
@flag("--as-is", "Put nothing back. The services start with whatever their volumes have now")
@_WAITING
@pass_session
def abort(session: Session, /, as_is: bool, detach: bool, timeout: float | None) -> None:
    """Abort an unfinished restore, and put back the data and services that it has replaced."""
    _conclude(_follow(session, "abort", _given(as_is=as_is, detach=detach, timeout=timeout)), {}, ())


@restore.command()
@click.argument("name", metavar="[ID|STACK]", required=False)
@_WAITING
@_DRY_RUN
@yes_option
@pass_session
def undo(session: Session, /, name: str | None, yes: bool, **given: Any) -> None:
    """Undo the restore or database upgrade with this ID, or the last one of STACK.

    Volumes and services get back what they had before it. Whatever was written since is set aside. To bring
    that back, undo the undo by its own ID. If the last restores are of several stacks, the command needs an
    argument, and lists their IDs.
    """
    body = _given(restore=name, **given)
    if given["dry_run"]:
        _follow(session, "undo", body)
        print_line("This was a dry run: nothing was changed.")
        return
    if will_ask(yes=yes):
        body["ID"] = _follow(session, "undo", body | {"DryRun": True})["ID"]
        click.confirm(
            "This stops the services, and sets their current data aside. Continue?", abort=True, err=True
        )
    _conclude(_follow(session, "undo", body), {}, ())


def _given(**values: object) -> Json:
    return {_field(name): value for name, value in values.items() if value}


def _show_last(session: Session) -> None:
    if (last := session.engine.get(f"{_PATH}/last")) is None:
        return
    ended, skipped = last["Time"][:19].replace("T", " "), ", ".join(last["Skipped"])
    print_line(
        f"{_capitalized(last['Title'])} was {last['Outcome']} at {ended} UTC.",
        _LIVE[last["Outcome"]] + (f", except for these skipped parts: {skipped}." if skipped else "."),
    )
    if undo := last.get("Undo"):
        print_line(f"To take this back, run `{undo}`.")
    if "Active" not in last:
        return
    if last["Active"]:
        state = "are being checked"
    else:
        state = "were not all ready" if last["Errors"] or last["Waiting"] else "were ready"
    print_line(f"The services {state}.")
    for line in (*last["Waiting"], *(f"failed: {error}" for error in last["Errors"])):
        print_line(line)
    print_warnings(*last["Warnings"])


def _capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]


def _state(step: Json) -> str:
    if step.get("Failed"):
        return "skipped" if step["Done"] else "failed"
    return "done" if step["Done"] else "pending"


def _consequence(subject: str, backup: str | None) -> str:
    source = f"backup {backup}" if backup else "the newest backup"
    return (
        f"This restores {subject} from {source}. Its services are stopped during the restore, and any "
        "replaced data is kept as a separate copy."
    )


def _common(node: tuple[str, ...], repository: str | None, force: bool, **files: Any) -> Json:
    nodes: dict[str, str] = {}
    for each in node:
        old, equals, new = (part.strip() for part in each.rpartition("="))
        if not new or (equals and not old):
            raise click.UsageError(f"--node takes a node, or OLD=NEW, not {each!r}")
        if nodes.setdefault(old, new) != new:
            raise click.UsageError(
                f"--node gives two destinations, {nodes[old]} and {new}, for {old or 'the same data'}. "
                "Choose one"
            )
    later = {
        _field(name): files.pop(name, None)
        for name in ("dry_run", "detach", "timeout", "allow_unready", "allow_incomplete")
    }
    request = {"Store": store_request(repository, **files), "Nodes": nodes, "Force": force}
    return request | {field: value for field, value in later.items() if value}


def _field(option: str) -> str:
    return option.title().replace("_", "")


def _planned(session: Session, path: str, common: Json, own: Json, consequence: str, *, yes: bool) -> None:
    """Restore, or only show the plan. A person at a terminal sees the plan first, and is asked."""
    if common.get("DryRun"):
        _follow(session, path, common | own)
        print_line("This was a dry run: nothing was changed.")
        return
    if will_ask(yes=yes):
        plan = _follow(session, path, common | own | {"DryRun": True})
        own = own | {"Backup": plan["Backup"], "Confirmed": True}  # a newer one may be made meanwhile
        click.confirm(f"{consequence} Continue?", abort=True, err=True)
    _restore(session, path, common, own)


def _restore(session: Session, path: str, common: Json, own: Json) -> None:
    """Send the request, and resume the restore whenever a node that it waits for has joined."""
    is_cluster = path == "cluster" or (path == "resume" and _unfinished_subject(session) == CLUSTER)
    left = _follow(session, path, common | own)
    if is_cluster:
        eprint(_PAUSED)
    while absent := left["AbsentNodes"]:
        token = session.engine.get("/swarm")["JoinTokens"]["Worker"]
        address = session.engine.get("/info")["Swarm"]["RemoteManagers"][0]["Addr"]
        hostnames = ", ".join(left.get("AbsentHostnames", {}).get(name, name) for name in absent)
        eprint(f"the restore waits for nodes with the hostnames {hostnames}. Join them with:")
        print_line(f"    docker swarm join --token {token} {address}")
        eprint(
            _renaming_advice(absent, set(_ready(session)), waits=not (left["Errors"] or common.get("Detach")))
        )
        if left["Errors"]:
            break
        if common.get("Detach"):
            return
        deadline = time.monotonic() + common.get("Timeout", math.inf)
        while not _has_one_joined(session, left):
            if time.monotonic() > deadline:
                raise Unavailable(f"the restore still waits for {', '.join(absent)}: {_next(left, common)}")
            if session.engine.get(_PATH) is None:
                raise Unavailable("another command has ended the restore: see `shoal restore status`")
            time.sleep(_POLL_SECONDS)
        again = {
            field: value
            for field, value in common.items()
            if field not in ("AllowUnready", "AllowIncomplete")
        }
        left = _follow(session, "resume", again | {"Force": False} if path == "cluster" else again)
    _conclude(left, common, own.get("Without", ()))


def _unfinished_subject(session: Session) -> str:
    """Return what the unfinished restore restores; empty if there is none, or if the node can't tell."""
    with contextlib.suppress(ShoalError):  # the request that follows reports the cause
        return str((session.engine.get(_PATH) or {}).get("Subject", ""))
    return ""


def _renaming_advice(absent: list[str], ready: set[str], *, waits: bool) -> str:
    """Return how to restore the data of the `absent` nodes onto machines with other hostnames."""
    run = "press Ctrl-C and run" if waits else "run"
    choice = " ".join(f"--node {host}=HOSTNAME" for host in absent)
    advice = f"if the new machines have different hostnames, {run} `shoal restore resume {choice}`"
    if len(absent) == len(ready) == 1:
        advice += f". To restore onto {min(ready)}: `shoal restore resume --node {absent[0]}={min(ready)}`"
    return advice


def _conclude(left: Json, common: Json, without: tuple[str, ...]) -> None:
    """Say how a restore has ended. Raises Unavailable if it has failed."""
    for line in left.get("Waiting", ()):
        eprint(line)
    for line in left["Errors"]:
        eprint(f"failed: {line}")
    if undo := left.get("Undo"):
        eprint(f"to take this back, run `{undo}`")
    if left.get("Reverses"):
        _conclude_reversal(left, without)
        return
    dumps, volumes = left.get("DumpsNotLoaded", ()), left.get("VolumesNotRestored", ())
    lacking = ", ".join([*(f"the dump of {name}" for name in dumps), *(f"volume {name}" for name in volumes)])
    unexpected = {*dumps, *volumes} - {*without, *left.get("SidecarDumps", ())}
    if unexpected or (lacking and left["Errors"]):
        raise Unavailable(f"the restore is incomplete: it did not restore {lacking}")
    if left["Errors"] and left.get("Restored"):
        raise Unavailable(
            "the data is restored, but not all services are ready. Correct the cause, or restore another "
            "backup from `shoal backup ls`"
        )
    if left["Errors"]:
        raise Unavailable(f"the restore is not finished, and services may wait for it: {_next(left, common)}")
    if lacking:
        print_line(f"The restore finished, but did not restore {lacking}.")
    elif left.get("Ready"):
        print_line("The restore is complete.")
    elif left.get("Waiting"):
        print_line(
            "This restore has finished, but some services still wait for other nodes, volumes or images."
        )
    else:
        eprint("the services may still be starting. Check them with `shoal service ls`")
        print_line("The data is restored.")


def _conclude_reversal(left: Json, without: tuple[str, ...]) -> None:
    """Say how an abort or an undo has ended. Raises Unavailable if it has failed."""
    what, lacking = left["Reverses"], left.get("VolumesNotPutBack", ())
    if left["Errors"] and not left.get("Restored"):
        raise Unavailable(f"the {what} is not finished, and services wait for it: {_next(left)}")
    if set(lacking) - set(without):
        raise Unavailable(f"the {what} has ended, but did not put back {', '.join(lacking)}")
    if left["Errors"]:
        raise Unavailable("the earlier data is back, but not all services are ready")
    if services := ", ".join(left.get("Services", ())):
        eprint(f"these services will start although their data was not fully restored: {services}")
    is_back = ", and all that it replaced is back" if left.get("Restored") and not lacking else ""
    if gone := ", ".join(left.get("RemovedServices", ())):
        eprint(
            f"these services were removed, and the undo does not create them: {gone}. To get them back, run "
            "`shoal deploy` in their project's folder"
        )
        is_back = is_back and ", and the volumes are as they were before it"
    print_line(f"The restore is {'aborted' if what == 'abort' else 'undone'}{is_back}.")


def _next(left: Json, asked: Json | None = None) -> str:
    """Say how an unfinished restore can go on."""
    command, store = left.get("Resume", _RESUME), (asked or {}).get("Store")
    if left.get("Continues"):
        return "start the missing node, and it continues by itself. `shoal restore status` shows its progress"
    if left.get("Reverses") == "undo":
        return f"`{command}` continues the undo, and `shoal restore abort` takes the undo back"
    if left.get("Reverses"):
        return (
            f"`{command}` continues the abort. `shoal restore abort --as-is` leaves all as it is now, so "
            "services may start on a mixture of old and new data, or on data of another version"
        )
    how = (
        "continues the restore"
        if command == _RESUME
        else "continues the restore without the data that is in no backup"
    )
    if store:
        command += f" --repository {shlex.quote(store['Repository'])}"
    return f"`{command}` {how}, and `shoal restore abort` aborts it"


def _ready(session: Session) -> dict[str, Json]:
    """Return the nodes that are up by hostname, or by id if they share that."""
    nodes = [node for node in session.engine.get("/nodes") if node["Status"]["State"] == "ready"]
    hostnames = [node["Description"]["Hostname"] for node in nodes]
    return {
        name if hostnames.count(name) == 1 else node["ID"]: node
        for name, node in zip(hostnames, nodes, strict=True)
    }


def _has_one_joined(session: Session, left: Json) -> bool:
    """Return whether a node that the restore waits for is up."""
    awaited = left.get("AbsentHostnames", {}).values()
    return any(
        not {name, node.get("ID")}.isdisjoint(left["AbsentNodes"])
        or (node["Description"]["Hostname"] in awaited and node["ID"] not in left["SeenNodes"])
        for name, node in _ready(session).items()
    )


def _follow(session: Session, path: str, body: Json) -> Json:
    what = path if path in ("abort", "undo") else "restore"
    try:
        with contextlib.suppress(Unanswered):  # its advice, to repeat the command, would replace data again
            if (outcome := _read_lines(session, path, body)) is not None:
                return outcome
    except KeyboardInterrupt:
        if not body.get("DryRun"):
            effect = "ends it" if path == "cluster" else "takes it back"
            back = "" if what == "abort" else f", and `shoal restore abort` {effect}"
            eprint(f"\nthe {what} goes on. `shoal restore status` shows its progress{back}")
        raise
    if body.get("DryRun"):
        raise Unavailable("the connection to shoald was lost. Nothing was changed")
    if body.get("Store"):  # the cluster can't open that repository by itself
        raise Unavailable(
            "the connection to shoald was lost, but the restore may be going on. See `shoal restore status` "
            f"on any manager. If the restore has stopped, {_next({}, body)}"
        )
    raise Unavailable(
        f"the connection to shoald was lost. If the {what} had begun, it continues by itself, also after a "
        "restart. Before you repeat the command, see `shoal restore status` on any manager"
    )


def _read_lines(session: Session, path: str, body: Json) -> Json | None:
    """Print a request's progress, and return its outcome, or None if the answer ends without one."""
    warned: set[str] = set()
    with (
        session.engine.stream("POST", f"{_PATH}/{path}", body=body) as response,
        contextlib.suppress(EngineError),  # half a line
    ):
        for line in json_lines(response):
            if "Error" in line:
                error = Unavailable(line["Error"])
                error.overrides = tuple(line.get("Overrides", ()))
                raise error
            if "Status" not in line:
                print_warnings(*(each for each in line["Warnings"] if each not in warned))
                return line
            if "Warning" in line:
                warned.add(line["Warning"])
                print_warnings(line["Warning"])
            else:
                print_line(line["Status"])
    return None
