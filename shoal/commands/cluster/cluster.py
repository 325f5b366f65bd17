"""`shoal cluster` checks the cluster's health, finalizes upgrades, and writes and reads the state's file."""

import json
import os
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

import click

from cluster.errors import InvalidArgument, Unavailable
from cluster.seams import MILLISECOND, SECOND
from shoal.cli.forms import flag
from shoal.cli.output import eprint, print_advice, print_json, print_line, size, table
from shoal.cli.problem_mark import with_details
from shoal.cli.session import ID_WIDTH, Session, format_option, pass_session
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Json
from shoal.commands.address_options import address_options
from shoal.commands.backups.backup_store import passphrase_option, read_as_written, read_passphrase
from shoal.commands.cluster.notify import PAUSED_BY_RESTORE
from shoal.commands.replacing import LEAVING, confirm_replacing, yes_option

EXIT = {"healthy": 0, "degraded": 3, "danger": 4}
"""`health` exits with these statuses; 1 means that the request itself failed."""


@click.group()
def cluster() -> None:
    """Check the cluster's health; finalize an upgrade; back up its state, for `shoal restore managers`."""


@cluster.command()
@flag("--managers", "Only count the problems of the managers and of replicated volumes")
@format_option
@pass_session
def health(session: Session, form: str, managers: bool) -> int:
    """Show the state of every manager, and all problems; works without a quorum, too.

    The exit code is 0 if the cluster is healthy, and 3 if it has a problem (degraded). It is 4 if the cluster
    cannot accept changes, or would be unable to after one more failure (danger).
    """
    report = session.engine.get("/shoal/cluster/health", managers=managers or None)
    if form == "json":
        print_json(report)
        return EXIT[report["Status"]]
    header = ["ID", "HOSTNAME", "ADDRESS", "ROLE", "TERM", "CONTACT", "LAG", "APPLIED", "SYNC P50/P99"]
    table(
        [*header, "SNAPSHOT", "LOG", "FREE", "CERTIFICATE"], [_row(manager) for manager in report["Managers"]]
    )
    quorum = report["Quorum"]
    may_fail = quorum["MayFail"]
    standing = "writes have stopped" if may_fail < 0 else f"{may_fail} more may fail"
    print_line(
        "",
        f"{report['Status']}: {quorum['Answering']} of {quorum['Managers']} managers take part, "
        f"{quorum['Needed']} are needed; {standing}",
    )
    for problem, details in with_details(report):
        print_advice(f"{'  ' if details.get('PartOf') else ''}- {problem}")
    for advice in report["Advice"]:
        print_line(f"(advice: {advice})")
    return EXIT[report["Status"]]


def _row(manager: Json) -> list[str]:
    first = [manager["ID"][:ID_WIDTH], manager["Hostname"], manager["Address"], manager["Role"]]
    if manager["Role"] == "unreachable":
        return [*first, *[""] * 9]
    age = manager["SnapshotAge"]
    expires = datetime.fromtimestamp(manager["CertificateExpires"] / SECOND, UTC)
    return [
        *first,
        str(manager["Term"]),
        _duration(manager["LastContact"]),
        str(manager["Lag"]),
        str(manager["AppliedIndex"]),
        f"{_duration(manager['SyncP50'])}/{_duration(manager['SyncP99'])}",
        f"{manager['SnapshotIndex']} ({_duration(age)} old)" if age is not None else "none",
        size(manager["JournalBytes"]),
        size(manager["FreeBytes"]),
        f"{expires:%Y-%m-%d}",
    ]


def _duration(nanoseconds: int | None) -> str:
    if nanoseconds is None:
        return "never"
    for unit, length in (("d", 86400 * SECOND), ("h", 3600 * SECOND), ("min", 60 * SECOND), ("s", SECOND)):
        if nanoseconds >= 2 * length:
            return f"{nanoseconds // length}{unit}"
    return f"{nanoseconds / MILLISECOND:.3g}ms"


@cluster.command()
@flag("--dry-run", "Only show each node's version of Shoal, and what prevents finalizing")
@format_option
@pass_session
def finalize(session: Session, dry_run: bool, form: str) -> None:
    """End an upgrade: switch the cluster to the new version's storage format.

    All nodes must have been upgraded. Until you finalize, you can go back to the previous version.
    Afterwards, that requires a backup from before you finalized.
    """
    before = session.engine.get("/shoal/cluster/format")
    after = before if dry_run else session.engine.post("/shoal/cluster/finalize")
    if form == "json":
        print_json(after)
        return
    if dry_run:
        rows = [[node["Hostname"], node["Role"], node["Release"] or "unknown"] for node in after["Nodes"]]
        table(["HOSTNAME", "ROLE", "RELEASE"], sorted(rows))
    if before["Finalized"]:
        print_line(f"Nothing to finalize: the cluster has format {after['Format']}.")
    elif dry_run:
        print_line(f"Finalizing would end the way back to {after['OldestRelease']}.")
        if older := sorted(
            each["Hostname"] for each in after["Nodes"] if 0 < each["Format"] < after["Newest"]
        ):
            print_line(f"First upgrade or remove {', '.join(older)}.")
    else:
        print_line(f"The upgrade is finalized: the cluster has format {after['Format']}.")


@cluster.command()
@click.argument("file")
@passphrase_option
@flag("--unlock-key", "Encrypt with the cluster's unlock key, not a passphrase")
@flag("--verify", "Don't make a backup; check that FILE is complete and can be decrypted")
@pass_session
def backup(session: Session, file: str, passphrase_file: Path | None, unlock_key: bool, verify: bool) -> None:
    """Write the cluster's state to FILE, encrypted (- for standard output).

    To back up volumes too, use `shoal backup now` instead.

    FILE contains the services, the secrets and the key of the cluster's certificate authority, but no
    volumes. You can create it on any manager while the cluster is running, and it is verified as it is
    written. To restore it, use `shoal restore managers`.
    """
    if verify:
        with _opened(file) as source:
            _verify(source.read, read_as_written(passphrase_file), file)
        return
    secret = "" if unlock_key else read_passphrase(passphrase_file, confirm=True)
    body = {"Passphrase": secret, "UnlockKey": unlock_key}
    key = session.engine.get("/swarm/unlockkey").get("UnlockKey", "") if unlock_key else secret
    if file == "-":
        _take(session, body, sys.stdout.buffer, key, "standard output")
        sys.stdout.buffer.flush()
        return
    temporary = Path(f"{file}.part")
    try:
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(descriptor, "wb") as target:
            _take(session, body, target, key, file)
            target.flush()
            os.fsync(target.fileno())
        temporary.replace(file)
    except OSError as error:
        raise Unavailable(f"can't write {file}: {error.strerror or error}") from error
    finally:
        temporary.unlink(missing_ok=True)


def _opened(file: str) -> IO[bytes]:
    try:
        return open(0, "rb", closefd=False) if file == "-" else open(file, "rb")
    except OSError as error:
        raise InvalidArgument(f"can't read {file}: {error.strerror}") from error


def _take(session: Session, body: Json, target: IO[bytes], secret: str, name: str) -> None:
    """Write what comes, and read it again as it goes by."""
    with session.engine.stream("POST", "/shoal/cluster/backup", body=body) as response:

        def read(count: int) -> bytes:
            data = response.read(count)
            target.write(data)
            return data

        _verify(read, secret, name)


def _verify(read: Callable[[int], bytes], secret: str, name: str) -> None:
    from manager.backup.file import read_as_stored  # other commands don't wait for its modules

    contents = read_as_stored(read, secret)
    head = contents.head
    taken = datetime.fromtimestamp(head.taken_at / SECOND, UTC)
    counted = ", ".join(f"{count} {kind}" for kind, count in contents.summary().items())
    eprint(
        f"{name}: whole; cluster {head.cluster_id} at index {head.index}, {taken:%Y-%m-%d %H:%M:%S} UTC; "
        f"{counted}; encrypted with the {head.sealed_with}"
    )


@click.command("managers")
@click.argument("file")
@passphrase_option
@address_options
@flag("-f --force", "Leave the cluster that this node is in")
@yes_option
@pass_session
def restore_managers(
    session: Session,
    file: str,
    passphrase_file: Path | None,
    advertise_addr: str,
    listen_addr: str,
    data_path_addr: str,
    force: bool,
    yes: bool,
) -> None:
    """Restore the managers' state, without volumes, from a FILE of `shoal cluster backup`.

    Stop the old managers first. As with --force-new-cluster, this node becomes the only manager, and the old
    managers are listed as workers. Running workers reconnect automatically if they can reach this node at a
    manager address that they already know. If FILE is -, the command reads standard input.
    """
    if os.path.isdir(file) or (":" in file and not os.path.exists(file)):
        raise InvalidArgument(
            f"{file} is not a file. To restore from a backup repository, use `shoal restore cluster`"
        )
    if force:
        confirm_replacing(session, "/shoal/cluster/restore", LEAVING, yes=yes)
    options = {
        "ListenAddr": listen_addr,
        "AdvertiseAddr": advertise_addr,
        "DataPathAddr": data_path_addr,
        "Passphrase": read_as_written(passphrase_file),
        "Force": force,
    }
    with _opened(file) as source:
        body = _Body(json.dumps(options).encode() + b"\n", source)
        headers = {"Content-Type": "application/octet-stream"}
        with session.engine.stream("POST", "/shoal/cluster/restore", body=body, headers=headers) as response:
            restored = json.loads(response.read())
    print_line(
        f"Cluster {restored['ClusterID']} restored: this node ({restored['NodeID']}) is its only manager."
    )
    eprint(PAUSED_BY_RESTORE)
    try:
        nodes = session.engine.get("/nodes")
    except EngineError as error:
        eprint(f"it is still starting: {error}")
        return
    eprint(f"the restored cluster has {len(nodes)} nodes; `shoal node ls` shows which have reconnected")


class _Body:
    """The options, then the file, as one thing to read."""

    def __init__(self, head: bytes, source: IO[bytes]) -> None:
        self._head = head
        self._source = source

    def read(self, count: int = -1) -> bytes:
        """The next bytes."""
        if self._head:
            head, self._head = self._head, b""
            return head
        return self._source.read(count)
