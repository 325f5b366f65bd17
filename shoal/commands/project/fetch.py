"""`shoal compose fetch` copies what services wrote in their bound folders into the project.

Under Compose those files appear in the project by themselves. In a cluster a bound folder is a volume on a
node, so `run` and `exec` say when a command has written there. `written_files` decides what is copied.
"""

import hashlib
import os
import sys
import tarfile
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path

import click

from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError
from cluster.protocol.tunnels import ListedFile
from shoal.cli.forms import Command, flag
from shoal.cli.output import eprint
from shoal.cli.session import Session, environment_option, pass_session
from shoal.client.engine.requests import Engine, Json
from shoal.commands import here
from shoal.commands.bound_files.merging import deployed_content, merged
from shoal.commands.bound_files.reading import Bind, binds_of, bound_volumes, download, list_volume
from shoal.commands.bound_files.written_files import Fate, Written, local_digest, written_files
from shoal.commands.compose_advice import compose_line
from shoal.commands.project.deployed import Deployed
from shoal.commands.tasks.idle_task import has_running_task, idle_task
from shoal.compose.project.bound_files import MAX_BYTES, MAX_FILES, SQLITE
from shoal.compose.project.confidential import is_confidential

_NAMED = 5
"""A message names so many files."""
_CLOCK_TICK_SECONDS = 0.01
"""A file's times may lag behind the node's clock by this much."""
_WAYS = {
    Fate.CONFLICT: "To combine both versions, add --merge. To overwrite the project's version, add --force",
    Fate.PRIVATE: "The service goes on using it there. To fetch it anyway, name its path",
    Fate.UNLIKELY: "To fetch it anyway, name its path",
    Fate.DATA: "To copy it to another place, use `shoal compose cp`",
    Fate.SPECIAL: "To copy it to another place, use `shoal compose cp`",
}


@click.command(cls=Command)
@click.argument("service", required=False)
@click.argument("paths", metavar="[PATH…]", nargs=-1, type=click.Path(path_type=Path))
@flag("--force", "Overwrite files that were also changed in the project")
@flag("--merge", "Merge the files that were also changed in the project, with Git")
@flag("--dry-run", "Show what would be fetched, but write nothing")
@environment_option
@pass_session
def fetch(
    session: Session,
    service: str | None,
    paths: tuple[Path, ...],
    force: bool,
    dry_run: bool,
    merge: bool,
) -> int:
    """Copy the settings that services wrote in their bound folders into the project's folders.

    Without PATH, the command copies small text files, and leaves data, logs and private files in the volume.
    PATH is a file or folder as the project would have it, such as files/app.key. The exit code is 1 if a
    file was changed in the project too, or if a named file cannot be fetched.
    """
    if force and merge:
        raise InvalidArgument("choose either --force or --merge")
    deployed = Deployed.of(session)
    keys = deployed.chosen([service] if service else ())
    if not keys:
        raise Conflict(f"{f'service {service}' if service else 'the project'} is not deployed")
    session.project.services = tuple(keys)
    project, named = here.load(session), [Path(os.path.abspath(each)) for each in paths]
    binds = {key: binds_of(project, key, dict(deployed.services[key])) for key in keys}
    for path in named:
        if not any(path.is_relative_to(bind.folder) for bind in binds[keys[0]]):
            raise InvalidArgument(
                f"{os.path.relpath(path)} is in no folder that {service} binds and can write"
            )
    seen: set[Path] = set()
    fates: list[Fate] = []
    try:
        for key in keys:
            if not (own := [bind for bind in binds[key] if bind.folder not in seen]):
                continue
            seen.update(bind.folder for bind in own)
            with _task_of(session.engine, dict(deployed.services[key])) as task:
                for bind in own:
                    base = (
                        partial(deployed_content, session.engine, deployed.services[key]) if merge else None
                    )
                    fates += _fetch(session.engine, task, bind, named, base, force=force, dry_run=dry_run)
    except OSError as error:
        raise ShoalError(f"{error.filename}: {error.strerror}") from error
    if named and not fates and not all(each.exists() for each in named):
        raise NotFound(f"{service} has written nothing there that can be fetched")
    if not fates:
        eprint("Nothing to fetch: the services have written no file that the project lacks.")
    return int(Fate.CONFLICT in fates or Fate.MARKED in fates or bool(named and set(fates) - {Fate.FETCH}))


def tell_written(
    session: Session, key: str, service: Json, began: float, *, target: str = "", slot: int = 1
) -> None:
    """Say which files have been written in a service's bound folders since `began`, by `time.monotonic`.

    `target` is a running task to look into. The command's own result matters more than this advice, so the
    user's lack of a right or an older cluster only leaves the advice out.
    """
    if not bound_volumes(service):
        return
    engine = session.engine
    with suppress(ShoalError, OSError):
        session.project.services = (key,)
        binds = binds_of(here.load(session), key, service)
        if not target and has_running_task(engine, service):
            target = service["Spec"]["Name"]
        with nullcontext(target) if target else idle_task(engine, service, slot) as task:
            for bind in binds:
                listing = list_volume(engine, task, bind)
                elapsed = time.monotonic() - began + _CLOCK_TICK_SECONDS
                new = [
                    each for each in written_files(listing, bind.folder) if each.listed.age_seconds <= elapsed
                ]
                _tell(session, key, bind, new, also_data=not target)


def _tell(session: Session, key: str, bind: Bind, new: Sequence[Written], *, also_data: bool) -> None:
    """Without `also_data`, logs and databases are no news: the running service writes them all the time."""
    settings = [each for each in new if each.fate in (Fate.FETCH, Fate.CONFLICT)]
    private = [each for each in new if each.fate is Fate.PRIVATE]
    if not (settings or private or (also_data and new)):
        return
    eprint(f"Written in the volume {bind.volume}, and not in the project: {_listed(bind, new)}")
    if settings:
        eprint(f"To copy the settings into the project, run `{compose_line(session, 'fetch', key)}`")
    elif private:
        line = compose_line(session, "fetch", key, *map(bind.shown, private[:_NAMED]))
        eprint(f"The service finds them there. To copy the private files into the project, run `{line}`")
    else:
        line = compose_line(session, "cp", f"{key}:{bind.target}", "FOLDER")
        eprint(f"The service finds them there. To copy them to this machine, run `{line}`")


def _listed(bind: Bind, files: Sequence[Written]) -> str:
    more = f" and {len(files) - _NAMED} more" if len(files) > _NAMED else ""
    return ", ".join(map(bind.shown, files[:_NAMED])) + more


def _task_of(engine: Engine, service: Json) -> AbstractContextManager[str]:
    if has_running_task(engine, service):
        return nullcontext(service["Spec"]["Name"])
    return idle_task(engine, service, 1)


def _fetch(
    engine: Engine,
    task: str,
    bind: Bind,
    named: Sequence[Path],
    base: Callable[[str], bytes] | None,
    *,
    force: bool,
    dry_run: bool,
) -> list[Fate]:
    """Fetch the files of one folder, report on them, and return their fates. Raises ShoalError, OSError.

    With `base`, which returns the deployed content of a path in the task, conflicts are merged.
    """
    listing = list_volume(engine, task, bind)
    files = [
        each._replace(fate=Fate.FETCH) if force and each.fate is Fate.CONFLICT else each
        for each in written_files(listing, bind.folder, named)
    ]
    _check_room(bind, listing, [each for each in files if each.fate is Fate.FETCH])
    done = []
    try:
        for file in files:
            if file.fate is Fate.FETCH:
                file = _copied(engine, task, bind, file, is_named=bool(named), dry_run=dry_run)
            elif file.fate is Fate.CONFLICT and base:
                file = _merged(engine, task, bind, file, base, dry_run=dry_run)
            done.append(file)
    finally:
        taken = {
            each.listed.path: each.listed.digest for each in done if each.fate in (Fate.FETCH, Fate.MARKED)
        }
        if taken and not dry_run:
            list_volume(engine, task, bind, taken)
    for fate, way in _WAYS.items():
        if left := [each for each in done if each.fate is fate]:
            eprint(f"Left in the volume, because it {fate.value}: {_listed(bind, left)}. {way}.")
    return [each.fate for each in done]


def _check_room(bind: Bind, listing: Sequence[ListedFile], wanted: Sequence[Written]) -> None:
    """Raise Conflict if the folder would be too large for a deployment."""
    files = {*(each for each in listing if each.seeded), *(each.listed for each in wanted)}
    if len(files) > MAX_FILES or sum(each.size for each in files) > MAX_BYTES:
        raise Conflict(
            f"{os.path.relpath(bind.folder)} would have more than {MAX_FILES} files or {MAX_BYTES >> 20} "
            "MiB, which is too much to deploy, so nothing was fetched from it. Name the service and the "
            "files that you want to edit"
        )


def _copied(
    engine: Engine, task: str, bind: Bind, file: Written, *, is_named: bool, dry_run: bool
) -> Written:
    """Copy a file, unless its content shows it to be a database or a key. Return it with its fate."""
    before = local_digest(bind.folder, file.path)
    entry, data = _as_listed(engine, task, bind, file)
    if data.startswith(SQLITE):
        return file._replace(fate=Fate.DATA)
    if not (is_named or before) and is_confidential(Path(file.path.name), data, ()):
        return file._replace(fate=Fate.PRIVATE)
    if local_digest(bind.folder, file.path) != before:
        return file._replace(fate=Fate.CONFLICT)
    if not dry_run:
        _write(bind.folder / file.path, data, entry, is_private=file.is_private)
    replaced = ", in place of the project's version" if before else ""
    eprint(f"{'Would fetch' if dry_run else 'Fetched'} {bind.shown(file)}{replaced}")
    return file


def _merged(
    engine: Engine, task: str, bind: Bind, file: Written, base: Callable[[str], bytes], *, dry_run: bool
) -> Written:
    """Merge the volume's version of a text file into the project's. Return the file with its fate."""
    local = bind.folder / file.path
    if not (file.listed.text and local.exists()):
        return file
    entry, theirs = _as_listed(engine, task, bind, file)
    common = base(f"{bind.target}/{file.path}")
    if file.listed.doubtful or hashlib.sha256(common).hexdigest() != file.listed.base:
        common = b""  # the base's content is not known, so the user decides about each difference
    data, is_clean = merged(local.read_bytes(), common, theirs)
    if not dry_run:
        is_private = file.is_private or not local.stat().st_mode & 0o004
        _write(local, data, entry, is_private=is_private)
    left = (
        "" if is_clean else ", with conflicts: edit the lines between <<<<<<< and >>>>>>> before you deploy"
    )
    eprint(f"{'Would merge' if dry_run else 'Merged'} {bind.shown(file)}{left}")
    return file._replace(fate=Fate.FETCH if is_clean else Fate.MARKED)


def _as_listed(engine: Engine, task: str, bind: Bind, file: Written) -> tuple[tarfile.TarInfo, bytes]:
    entry, data = download(engine, task, f"{bind.target}/{file.path}")
    if hashlib.sha256(data).hexdigest() != file.listed.digest:
        raise Conflict(f"{bind.shown(file)} changed in the volume while it was copied: try again")
    return entry, data


def _write(path: Path, data: bytes, entry: tarfile.TarInfo, *, is_private: bool) -> None:
    """Replace a file at once. Its mode ignores the umask, because the mode decides how it is deployed."""
    for folder in reversed([each for each in path.parents if not each.exists()]):
        folder.mkdir()
        folder.chmod(0o755)
    mode = (0o640 & (entry.mode | 0o600) if is_private else 0o644) | (
        entry.mode & (0o110 if is_private else 0o111)
    )
    temporary = path.with_name(f".shoal-cp-{os.urandom(6).hex()}")
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(data)
        if is_private and sys.platform != "win32":
            with suppress(OSError):  # only root may; otherwise the node knows the owner
                os.chown(temporary, entry.uid, entry.gid)
        temporary.chmod(mode)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
