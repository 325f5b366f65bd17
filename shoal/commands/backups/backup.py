"""`shoal backup …` sets up scheduled backups, and makes, lists and checks them."""

import json
import time
from pathlib import Path
from typing import Any

import click

from cluster.errors import NotFound, Unavailable
from cluster.objects.backup import MAX_LINES, ended_by
from cluster.values import quantities
from cluster.values.records import Record
from shoal.cli.archive_files import archive_target, download
from shoal.cli.formats import Columns, format_option, show_list
from shoal.cli.forms import Group, flag, one, value
from shoal.cli.output import ago, binary_size, eprint, parse_time, print_json, print_line, size
from shoal.cli.session import Session, pass_session
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Json
from shoal.commands.backups.backup_flaws import has_several_lines, legend, line_of, status_words, volume_flaws
from shoal.commands.backups.backup_load import load
from shoal.commands.backups.backup_store import (
    new_passphrase_option,
    read_new_passphrase,
    store_options,
    store_request,
)

_POLL_SECONDS = 0.5
_ELECTION_SECONDS = 60
"""How long a command that waits for a run tolerates a cluster without a leader."""
_LACKS = (("failed", "Failed"), ("left out", "LeftOut"))
_COUNT = click.IntRange(0)
_DURATION, _SIZE = value("duration", quantities.duration), value("bytes", quantities.size)
_DETACH = flag("-d --detach", "Return immediately instead of waiting for completion")
_BACKUPS = Columns.of("ID Time Cluster Volumes Images Size Status")
_WITH_LINES = Columns.of("ID Time Cluster Volumes Images Size Status Line")
_PARTS = Columns.of("Kind Name Stack Node Size Snapshot")


@click.group(cls=Group)
def backup() -> None:
    """Manage scheduled backups. To restore from a backup, use `shoal restore`."""


backup.add_command(load)


@backup.command()
@click.argument("repository", required=False)
@store_options
@flag(
    "--shared",
    "The folder is mounted on all managers, as with NFS (default: only on the manager that receives this "
    "command)",
)
@one("--schedule", "Cron schedule of backups (default: 0 3 * * *)")
@one("--check-schedule", "Cron schedule of repository checks (default: 0 5 * * 0)")
@one("--timezone", "Time zone of the schedules (default: UTC)")
@one("--keep-last", "Keep this many of the latest backups (default: 3)", click.IntRange(1))
@one("--keep-daily", "Number of daily backups to keep (default: 7)", _COUNT)
@one("--keep-weekly", "Number of weekly backups to keep (default: 4)", _COUNT)
@one("--keep-monthly", "Number of monthly backups to keep (default: 6)", _COUNT)
@click.option(
    "--expiry/--no-expiry",
    default=None,
    help="Delete old backups, or keep all (default: delete, if the store allows it)",
)
@one("--part-timeout", "Time limit for backing up one volume or image (default: 12h)", _DURATION)
@one("--dump-timeout", "Total time limit for the database dumps of one stack (default: 4h)", _DURATION)
@one("--dump-size", "Maximum size of one database dump (default: 500g)", _SIZE)
@pass_session
def setup(session: Session, /, repository: str | None, **given: Any) -> None:
    """Set up backups to a restic repository, change their settings, or resume them.

    REPOSITORY is s3:https://HOST/BUCKET, rest:https://HOST/PATH, sftp:USER@HOST:/PATH, or a folder on the
    manager. Shoal creates the repository if necessary, and tests that it can write and delete there.
    Settings that you omit keep their values. In a restored cluster, this command also resumes the
    notification channels.
    """
    files = {name: given.pop(name) for name in ("passphrase_file", "env_file", "ssh_key", "known_hosts")}
    wanted = {name.title().replace("_", ""): each for name, each in given.items() if each is not None}
    wanted["Store"] = store_request(repository, confirm=True, **files)
    paused = [each["Name"] for each in session.engine.get("/shoal/notifications") if each.get("Paused")]
    created = _slowly(session, "/shoal/backup/setup", wanted)["Created"]
    _show(state := session.engine.get("/shoal/backup"))
    if not state.get("Expiry", True) and given["expiry"] is None:
        eprint(
            "old backups are never deleted, so the repository will keep growing. Either the storage "
            "forbids deletion, or expiry was turned off. If deletion is allowed, turn expiry on with "
            "`shoal backup setup --expiry`"
        )
    if paused:
        eprint(f"notification channels are resumed too: {', '.join(paused)}")
    if created:
        eprint(
            "the repository was created. Keep its passphrase outside the cluster: you cannot restore "
            "anything without it"
        )
        eprint("run `shoal backup now` to create the first backup")


@backup.command()
@one("--format form", "text or json", click.Choice(["text", "json"]), default="text")
@pass_session
def status(session: Session, form: str) -> None:
    """Show the settings, and the results of the last backup and check."""
    state = session.engine.get("/shoal/backup")
    print_json(state) if form == "json" else _show(state)


@backup.command()
@_DETACH
@pass_session
def now(session: Session, detach: bool) -> None:
    """Create a backup now, and print its id. The exit status is 1 if any part failed."""
    print_line(id := session.engine.post("/shoal/backup/runs", {"Kind": "backup"})["ID"])
    if not detach:
        _follow_backup(session, id)


@backup.command()
@_DETACH
@pass_session
def accept(session: Session, detach: bool) -> None:
    """Declare this cluster's data the right one, although other managers have stored backups of the cluster.

    Use this after a rollback to a VM snapshot that you want to keep, or after you have switched off an old
    server that returned. The command creates a backup, which then counts as the newest. No data is changed.
    """
    accepted = session.engine.post("/shoal/backup/accept")
    if not accepted["Rival"]:
        print_line("The managers have found no backup that others made. Nothing was changed.")
        return
    eprint(f"this cluster's data now takes precedence over backup {accepted['Rival']}")
    if id := accepted["ID"]:
        print_line(id)
        if not detach:
            _follow_backup(session, id)


def _follow_backup(session: Session, id: str) -> None:
    """Wait for a backup, and show its result. Raises Unavailable if any part has failed."""
    state = _until_over(session, id)
    run = _result(state, id, "LastBackup")
    for word, line in () if run["Error"] else volume_flaws(state.get("Volumes", ())):
        eprint(f"{word}: {line}")
    if rival := state.get("Rival"):
        eprint(f"warning: {rival['Message']}")
    for line in run["LeftOut"]:
        eprint(f"left out: {line}")
    for line in run["Warnings"]:
        eprint(f"failed: {line}")
    if max(len(run["LeftOut"]), len(run["Warnings"])) > MAX_LINES:
        eprint(f"run `shoal backup ls {id}` for the full list")
    if run["Error"]:
        raise Unavailable(f"the backup {ended_by(run['Error'])}")
    if run["Warnings"]:
        raise Unavailable("the backup was stored, but with errors")


@backup.command()
@_DETACH
@pass_session
def check(session: Session, detach: bool) -> None:
    """Read all backups back from the repository, and verify them."""
    id = session.engine.post("/shoal/backup/runs", {"Kind": "check"})["ID"]
    if detach:
        return
    if error := _result(_until_over(session, id), id, "LastCheck")["Error"]:
        raise Unavailable(f"the check {ended_by(error)}. Run `shoal top` for advice")
    print_line("The repository was read back without errors.")


@backup.command()
@_DETACH
@pass_session
def cancel(session: Session, detach: bool) -> None:
    """Cancel running and queued backups and checks. The data of an incomplete backup is removed."""
    ids = session.engine.delete("/shoal/backup/runs")["IDs"]
    if not ids:
        print_line("No backup or check is running.")
        return
    last = None if detach else _until_over(session, ids[0])["LastBackup"]
    if last and last["ID"] == ids[0] and not last["Error"]:
        eprint(f"backup {ids[0]} had already been stored, and is kept")
    print_line(*ids)


@backup.command(name="ls")
@click.argument("id", metavar="[BACKUP]", required=False)
@one("--repository", "List this repository instead of the cluster's. Also works outside a cluster")
@store_options
@format_option
@pass_session
def list_backups(
    session: Session, /, id: str | None, repository: str | None, form: str, **files: Any
) -> None:
    """List the backups, newest first, or the contents of BACKUP."""
    listing = _slowly(session, "/shoal/backup/list", {"Store": store_request(repository, **files)})
    if id is None:
        columns = _WITH_LINES if has_several_lines(listing) else _BACKUPS
        show_list(form, columns, [_row(each) for each in listing], listing)
        for line in legend(listing):
            eprint(line)
        if any(each.get("TimeDoubtful") for each in listing):
            eprint(
                "Some dates are unreliable because a clock was wrong. The first backup in this list is the "
                "newest, whatever its date."
            )
        return
    if (one_backup := next((each for each in listing if each["ID"] == id), None)) is None:
        raise NotFound(f"the repository has no backup {id}. List the backups with `shoal backup ls`")
    parts = one_backup["Parts"]
    rows = [Record(part | {"Size": size(part["Size"]), "Snapshot": part["Snapshot"][:8]}) for part in parts]
    show_list(form, _PARTS, rows, one_backup)
    for word, key in _LACKS:
        for line in one_backup[key]:
            eprint(f"{word}: {line}")
    for word, line in volume_flaws(parts):
        eprint(f"{word}: {line}")
    if one_backup.get("Previous"):
        eprint(f"line {line_of(one_backup)}, after backup {one_backup['Previous']}")
    for line in legend([one_backup]):
        eprint(line)


@backup.command()
@click.argument("id", metavar="BACKUP")
@click.argument("service")
@click.argument("file", default="-", type=click.Path())
@one("--repository", "Read this repository instead of the cluster's. Also works outside a cluster")
@store_options
@pass_session
def dump(session: Session, /, id: str, service: str, file: str, repository: str | None, **files: Any) -> None:
    """Write the database dump of SERVICE in BACKUP to FILE (default: standard output).

    FILE is created with mode 0600, and only if the download completes. Load it with `shoal backup load`.
    """
    if not id:
        raise NotFound("a backup id is required. List the backups with `shoal backup ls`")
    asked = {"Backup": id, "Service": service, "Store": store_request(repository, **files)}
    with (
        archive_target(file) as target,
        session.engine.stream("POST", "/shoal/backup/dump", body=asked) as response,
    ):
        download(response, target)


@backup.command()
@click.argument("id", metavar="BACKUP")
@_DETACH
@pass_session
def pin(session: Session, id: str, detach: bool) -> None:
    """Keep BACKUP until you unpin it, whatever the retention says.

    If a backup is running, the command waits for its end, to confirm that BACKUP has not just expired.
    """
    running = _slowly(session, "/shoal/backup/pin", {"Backup": id})["Running"]
    if running and not detach:
        _until_over(session, running)
    if not (running and detach):
        listing = _slowly(session, "/shoal/backup/list", {})
        if not any(each["ID"] == id for each in listing):
            raise NotFound(f"backup {id} expired before it could be pinned")
    print_line(id)


@backup.command()
@click.argument("id", metavar="BACKUP")
@pass_session
def unpin(session: Session, id: str) -> None:
    """Let BACKUP expire again. The next backup deletes it, unless the retention keeps it."""
    _slowly(session, "/shoal/backup/pin", {"Backup": id, "Pinned": False})
    print_line(id)


@backup.command()
@new_passphrase_option
@pass_session
def passphrase(session: Session, new_passphrase_file: Path | None) -> None:
    """Change the repository's passphrase. The old passphrase is not required.

    The new passphrase also opens all earlier backups. If the command is interrupted, repeat it.
    """
    new = read_new_passphrase(new_passphrase_file)
    result = _slowly(session, "/shoal/backup/passphrase", {"Passphrase": new})
    done = "The passphrase was changed." if result["Changed"] else "The managers already use this passphrase."
    print_line(f"{done} It opens all backups. Keep it outside the cluster.")
    if result["OldRemains"]:
        eprint(
            "the old passphrase still opens the repository, because the storage forbids deletion. To remove "
            "it, allow deletion in the repository's folder keys/, and repeat this command"
        )
    elif result["OtherKeys"]:
        eprint("other passphrases open the repository too. List their keys with `restic key list`")
    if clusters := ", ".join(each[:12] for each in result["OtherClusters"]):
        eprint(
            f"the repository also has backups of other clusters ({clusters}). If such a cluster used the old "
            "passphrase, give it the new one with `shoal backup setup REPOSITORY --passphrase-file FILE`"
        )
    eprint(
        "restic keeps its master key, so anyone who has opened the repository before may still decrypt it. "
        "If the old passphrase has leaked, set up a new repository with new credentials"
    )


@backup.command(name="rm")
@pass_session
def remove(session: Session) -> None:
    """Turn backups off and remove their settings. The repository and its backups are kept."""
    session.engine.delete("/shoal/backup")
    print_line("Backups are off. The repository was not changed.")


def _slowly(session: Session, path: str, body: Json) -> Any:
    """Send a POST without the usual time limit: shoald has its own for the store."""
    with session.engine.stream("POST", path, body=body) as response:
        return json.loads(response.read())


def _result(state: Json, id: str, last: str) -> Json:
    """Return the result of a run that is over."""
    run = state[last]
    if not run or run["ID"] != id:
        raise Unavailable(
            f"backup or check {id} has no result: it was cancelled, or the repository setting was changed "
            "before it finished"
        )
    return dict(run)


def _until_over(session: Session, id: str) -> Json:
    """Show a run's progress while it lasts, and return the state of backups after it."""
    answered, shown = time.monotonic(), None
    while True:
        time.sleep(_POLL_SECONDS)
        try:
            state = session.engine.get("/shoal/backup")
        except EngineError as error:
            if error.status != Unavailable.status or time.monotonic() - answered > _ELECTION_SECONDS:
                raise
            continue
        answered = time.monotonic()
        if not any(run and run["ID"] == id for run in (state["Running"], *state["Waiting"])):
            return dict(state)
        if (progress := (run := state["Running"] or {}).get("Progress")) and progress != shown:
            eprint(
                ("" if run["ID"] == id else f"waiting for backup {run['ID']}: ")
                + _progress(shown := progress)
            )


def _progress(progress: Json) -> str:
    """Count the parts that are done: progress is sampled, so a quick part may never be seen under way."""
    done = f"{progress['Number'] - 1} of {progress['Total']} parts done, now " if progress["Total"] else ""
    stored = f", {size(progress['Size'])} so far" if progress["Size"] else ""
    return f"{done}{progress['Part']}{stored}"


def _row(entry: Json) -> Record:
    kinds = [part["Kind"] for part in entry["Parts"]]
    cells = (
        entry["ID"],
        _time(entry["Time"]) + (" (doubtful)" if entry.get("TimeDoubtful") else ""),
        entry["ClusterID"][:12],
        str(sum(kind not in ("state", "image", "dump") for kind in kinds)),
        str(kinds.count("image")),
        size(sum(part["Size"] for part in entry["Parts"])),
        backup_status(entry) + (", pinned" if entry.get("Pinned") else ""),
        line_of(entry),
    )
    return Record(dict(zip(_WITH_LINES.headings, cells, strict=True)))


def backup_status(entry: Json) -> str:
    """Return what a listed backup lacks, or "complete"."""
    scope = [f"only stack {entry['Stack']}"] if entry.get("Stack") else []
    lacks = [f"{len(entry[key])} {word}" for word, key in _LACKS if entry[key]]
    return ", ".join([*scope, *status_words(entry), *lacks]) or "complete"


def _time(text: str) -> str:
    return f"{text[:19].replace('T', ' ')} UTC"


def _show(entry: Json) -> None:
    def schedule(times: str, following: str | None) -> str:
        return f"{times} ({entry['Timezone']}), " + (f"next at {_time(following)}" if following else "paused")

    counts = ", ".join(f"{name.lower()} {count}" for name, count in entry["Keep"].items())
    lines = [
        ("Repository", entry["Repository"] + (f" on {entry['Node']}" if entry["Node"] else "")),
        ("Backups", schedule(entry["Schedule"], entry["NextBackupAt"])),
        ("Checks", schedule(entry["CheckSchedule"], entry["NextCheckAt"])),
        ("Keep", counts if entry.get("Expiry", True) else "all"),
    ]
    if "DumpSize" in entry:
        part, dumps = (quantities.duration_text(entry[key]) for key in ("PartTimeout", "DumpTimeout"))
        lines.append(
            (
                "Limits",
                f"{part} per volume or image, {dumps} for a stack's dumps, {binary_size(entry['DumpSize'])} "
                "per dump",
            )
        )
    if damage := entry.get("Damage"):
        lines.append(
            ("Damaged", f"{damage}. New backups may be damaged too, so old backups are not deleted.")
        )
    if run := entry["Running"]:
        lines.append(
            ("Running", f"{run['Kind']} on {run['Node']}, begun {ago(parse_time(run['StartedAt']))}")
        )
        if progress := run.get("Progress"):
            lines.append(("  Now", f"{_progress(progress)}, begun {ago(parse_time(progress['Since']))}"))
    for name, run in (("Last backup", entry["LastBackup"]), ("Last check", entry["LastCheck"])):
        if run:
            outcome = ended_by(run["Error"]) if run["Error"] else "with errors" if run["Warnings"] else "ok"
            doubt = (
                " (doubtful)" if run is entry["LastBackup"] and entry.get("LastBackupTimeDoubtful") else ""
            )
            lines.append((name, f"{_time(run['StartedAt'])}{doubt}, {outcome}"))
            lines += [("  Failed", line) for line in run["Warnings"]]
            lines += [("  Left out", line) for line in run["LeftOut"]]
    lines += [("Warning", f"{word}: {line}") for word, line in volume_flaws(entry.get("Volumes", ()))]
    if rival := entry.get("Rival"):
        lines.append(("Warning", rival["Message"]))
    for run in {each["Stack"]: each for each in entry.get("RestorePoints", ())}.values():
        outcome = ended_by(run["Error"]) if run["Error"] else f"backup {run['ID']}"
        lines.append(("For release", f"{_time(run['StartedAt'])}, stack {run['Stack']}, {outcome}"))
    print_line(*(f"{name + ':':<13}{text}" for name, text in lines))
