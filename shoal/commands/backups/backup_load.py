"""`shoal backup load` saves a copy of a service's database, and gives a file to its load command."""

import json
import os
import re
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import IO

import click

from cluster.databases.dumps import dump_command, dumped_engine, load_command
from cluster.databases.scripts import KEEP_PASSWORD, PRUNE_MONGODB, REFUSED, REHEARSE, WATCH_POSTGRES_LOAD
from cluster.databases.table import POSTGRES
from cluster.engine_json import Json
from cluster.errors import FailedPrecondition, ShoalError, Unavailable
from cluster.extensions.backup import AUTO_DUMP, LOAD
from cluster.protocol.frames import MAX_PAYLOAD, Kind
from cluster.spec import ServiceSpec
from cluster.values.task_output import quoted, with_quote
from shoal.backup.dump_files import Dump, checked
from shoal.backup.psql_errors import DatabaseNotEmpty, LoadErrors, StatementsFailed
from shoal.backup.psql_scripts import HEADER, StagedDump
from shoal.backup.psql_staging import clean_up
from shoal.cli.forms import flag
from shoal.cli.output import activity, eprint, eprint_lines, print_line, print_warnings
from shoal.cli.session import Session, pass_session
from shoal.cli.signals import exit_on_signals
from shoal.cli.typed_command import shoal_line
from shoal.client.engine.tunnel import Channel
from shoal.client.engine.tunnel_loss import explained_tunnel
from shoal.client.typed import typed
from shoal.commands.backups.empty_server import empty_server
from shoal.commands.replacing import will_ask, yes_option
from shoal.commands.service_names import only_as_typed

_NO_COPY = "--no-copy"
_ERROR_BYTES = 500
_CAUSE = re.compile(rb"(^ERROR \d+|Failed:) .{,180}", re.MULTILINE)
"""MySQL's client and mongorestore print more lines after this one, which says what has failed."""
_REHEARSAL = "rehearsal's load"
_NOT_PRUNED = "the dump is loaded, but its databases may still have collections that it lacks"


class _Failed(Unavailable):
    """A command has ended with an error, so it no longer runs."""


class _SqlFailed(_Failed):
    """PostgreSQL has refused a statement, and has not put the dump in place."""


class _NoProgram(_Failed):
    """The shell in the task has not found a program, and has exited with 127."""


class _Refused(Unavailable):
    """The table's script has refused the load before it changed anything."""


@click.command()
@click.argument("service")
@click.argument("file", type=click.File("rb"))
@flag(_NO_COPY, "Don't save the present data or rehearse the load; what the load replaces is then lost")
@yes_option
@pass_session
def load(session: Session, service: str, file: IO[bytes], no_copy: bool, yes: bool) -> None:
    """Load the dump in FILE (- for standard input) into the running database of SERVICE.

    The dump can replace the databases that it contains, so their present data is first dumped to a new file
    in the current folder, with mode 0600. Stop the database's clients first: the copy lacks their later
    writes. A dump that is cut short is refused before anything changes. PostgreSQL keeps its present data
    until all of the dump is loaded. MariaDB, MySQL and MongoDB keep theirs until an empty second server has
    loaded the dump. Either way, the disk needs room for both.
    """
    found = only_as_typed(session, service, "shoal backup load {} FILE", session.service)
    spec = typed(found["Spec"], ServiceSpec)
    if not load_command(spec):
        raise FailedPrecondition(
            f"service {spec.name} has no load command: set {AUTO_DUMP.label} or {LOAD.label}, or run "
            f"`shoal exec {spec.name} COMMAND < FILE` with the database's client as COMMAND"
        )
    request = {"Purpose": "exec", "Target": found["ID"], "Dump": True, "Wait": True}
    with checked(file, spec) as dump, exit_on_signals():
        if dump.engine is None:
            print_warnings(
                "Shoal does not know the dump's format, so it can't tell whether the dump is whole"
            )
        if will_ask(yes=yes):
            kept = "and keeps no copy of it" if no_copy else "after saving a copy in this folder"
            click.confirm(
                f"This can replace the data of {spec.name}, {kept}. Continue?", abort=True, err=True
            )
        copy = None if no_copy else _save_copy(session, request, spec)
        if copy and dumped_engine(spec) not in (None, POSTGRES):
            _rehearse(session, spec, dump)
        editor = StagedDump(needs_copy=copy is not None)
        try:
            _load(session, request, spec, dump, editor)
        except _Refused as error:
            raise Unavailable(f"nothing was loaded: {error}") from error
        except ShoalError as error:
            if _is_atomic(spec, editor) and isinstance(error, _SqlFailed):
                raise Unavailable(f"{error}\n{_as_before(spec)}") from error
            raise Unavailable(f"{error}\n{_ways_on(spec, editor, file, copy)}") from error
        except (KeyboardInterrupt, SystemExit):
            eprint_lines(f"shoal: the load was interrupted\n{_ways_on(spec, editor, file, copy)}")
            raise
    print_line(f"the dump is loaded into {spec.name}")


def _save_copy(session: Session, request: Json, spec: ServiceSpec) -> Path:
    """Dump the present data to a file that a load would accept. Raises ShoalError, and then leaves none."""
    prefix = f"{spec.name}-before-load-{time.strftime('%Y%m%d-%H%M%S')}-"
    try:
        if not (command := dump_command(spec)):
            raise FailedPrecondition("the service has no dump command")
        descriptor, name = tempfile.mkstemp(".dump", prefix, Path.cwd())
        try:
            with open(descriptor, "w+b") as target, activity(f"saving the present data of {spec.name}"):
                _run(session, request | {"Command": command}, (), "dump", target)
                target.flush()
                os.fsync(descriptor)
                target.seek(0)
                with checked(target, spec):
                    pass
        except BaseException:
            Path(name).unlink()
            raise
    except (ShoalError, OSError) as error:
        raise Unavailable(
            f"the load would replace the data of {spec.name}, and no copy of it can be saved in this folder: "
            f"{error}"
        ).unless(_NO_COPY) from error
    eprint(f"the present data of {spec.name} is saved in {name}. Delete that file once you don't need it")
    eprint(f"to go back to it, run `{shoal_line('backup', 'load', spec.name, name)}`")
    if dumped_engine(spec) is None:
        eprint("that works only if the service's own dump or load command drops the existing data")
    return Path(name)


def _is_atomic(spec: ServiceSpec, editor: StagedDump) -> bool:
    """A user's own load command may do more than run psql."""
    return dumped_engine(spec) is POSTGRES and editor.is_atomic


def _as_before(spec: ServiceSpec) -> str:
    return f"{spec.name} has its data from before the load."


def _rehearse(session: Session, spec: ServiceSpec, dump: Dump) -> None:
    """Load the dump into an empty server, as the real one can't rename a database and so drops it first."""
    *shell, script = load_command(spec)
    dump.file.seek(0)
    try:
        with activity("loading the dump into an empty server"), empty_server(session.engine, spec.name) as id:
            request = {"Purpose": "exec", "Target": id, "Command": (*shell, REHEARSE, "sh", script)}
            _run(session, request, iter(lambda: dump.file.read(MAX_PAYLOAD), b""), _REHEARSAL)
    except _Failed as error:
        raise Unavailable(f"{error}\n{_as_before(spec)}") from error
    except ShoalError as error:
        raise Unavailable(f"the load can't be rehearsed: {error}").unless(_NO_COPY) from error


def _ways_on(spec: ServiceSpec, editor: StagedDump, file: IO[bytes], copy: Path | None) -> str:
    """Advise commands that save no further copy, as half a database may be impossible to dump."""

    def loading(name: object) -> str:
        return f"`{shoal_line('backup', 'load', _NO_COPY, spec.name, str(name))}`"

    given = Path(str(getattr(file, "name", "")))
    lines = [
        f"{spec.name} has either all its earlier data or, if the load had reached its end, all of the dump's."
        if _is_atomic(spec, editor)
        else f"The data of {spec.name} may have changed, and may be incomplete. Keep its clients stopped.",
        f"To repeat the load, run {loading(given.absolute() if given.is_file() else 'FILE')}",
    ]
    if copy:
        lines.append(f"To go back to the data from before the load, run {loading(copy)}")
    return "\n".join(lines)


def _load(session: Session, request: Json, spec: ServiceSpec, dump: Dump, editor: StagedDump) -> None:
    def pieces() -> Iterator[bytes]:
        yield KEEP_PASSWORD * (dumped_engine(spec) is POSTGRES)
        dump.file.seek(0)
        while piece := dump.file.read(MAX_PAYLOAD):
            yield editor.feed(piece)
        yield editor.end()

    dump.file.seek(0)
    is_staged = dump.file.read(len(HEADER)) == HEADER
    try:
        with _watched(session, request, editor) if is_staged else nullcontext():
            _run(session, request | {"Command": load_command(spec)}, pieces(), "load")
    except _Refused as error:
        if dumped_engine(spec) is None:  # the exit code of the user's own command promises nothing
            raise Unavailable(str(error)) from error
        raise
    if dump.collections:
        pruning = request | {"Command": ("sh", "-c", PRUNE_MONGODB), "Dump": False}
        try:
            _run(session, pruning, [json.dumps(dump.collections).encode()], "load")
        except _NoProgram:
            print_warnings(f"{_NOT_PRUNED}, because the image has no mongosh")
        except ShoalError as error:
            raise Unavailable(f"{_NOT_PRUNED}: {error}") from error


@contextmanager
def _watched(session: Session, request: Json, editor: StagedDump) -> Iterator[None]:
    """Keep the block's load from filling PostgreSQL's disk, and afterwards remove what it has left."""
    name = editor.name.decode()
    command = ("sh", "-c", WATCH_POSTGRES_LOAD, "sh", clean_up(editor.name).decode())
    with explained_tunnel(session.engine, request | {"Command": command, "Dump": False}, "exec") as tunnel:
        try:
            yield
        except BaseException:
            tunnel.main.send(Kind.END)
            try:
                _await_exit(tunnel.main, "clean-up")
            except ShoalError as error:
                if editor.has_work_database:
                    print_warnings(f"databases named {name}… may remain until the next load: {error}")
            raise


def _run(
    session: Session, request: Json, pieces: Iterable[bytes], kind: str, output: IO[bytes] | None = None
) -> None:
    """Run a command of this `kind` with the pieces as its input. Raises ShoalError, OSError."""
    with explained_tunnel(session.engine, request, "exec") as tunnel:
        sender = threading.Thread(target=_send, args=(tunnel.main, pieces), daemon=True)
        sender.start()
        _await_exit(tunnel.main, kind, output)
    sender.join()  # the caller may read the dump again


def _await_exit(channel: Channel, kind: str, output: IO[bytes] | None = None) -> None:
    errors, tail = LoadErrors(), b""
    while (frame := channel.receive()).kind != Kind.EXIT:
        if frame.kind == Kind.STDERR:
            errors.feed(frame.payload)
            tail = (tail + frame.payload)[-_ERROR_BYTES:]
        elif frame.kind == Kind.DATA and output is not None:
            output.write(frame.payload)
    code = int.from_bytes(frame.payload)
    if code or kind != _REHEARSAL:  # the real load has the same warnings
        print_warnings(*errors.notes)
    try:
        if output is None:
            errors.check()
    except StatementsFailed as error:
        hint = ". To replace existing tables, a dump must be taken with `--clean --if-exists`"
        text = with_quote(str(error), error.quote) + hint * isinstance(error, DatabaseNotEmpty)
        raise _SqlFailed(text) from error
    if code:
        tail = cause[0] if (cause := _CAUSE.search(tail)) else tail
        failure = {127: _NoProgram, REFUSED: _Refused}.get(code, _Failed)
        raise failure(f"the {kind} command exited with code {code}: {quoted('it', tail)}")


def _send(channel: Channel, pieces: Iterable[bytes]) -> None:
    with suppress(ShoalError, ValueError):  # `receive` reports the failure, and the file is then closed
        try:
            for piece in pieces:
                channel.write(piece)
        except OSError as error:  # no end is sent: half of the dump must not pass for the whole
            channel.deliver(ShoalError(f"can't read the dump: {error.strerror}"))
        else:
            channel.send(Kind.END)
