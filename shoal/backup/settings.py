"""Reads and changes the cluster's backup settings, and opens the repository that they name."""

import shlex
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.api.backup import SetupRequest
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, ShoalError
from cluster.objects.backup import NOT_SET_UP, Backups, BackupSettings, BackupStore
from cluster.validation.backup import check_settings
from shoal.backup.node import Manager
from shoal.backup.passphrases import remember
from shoal.backup.restic import Repository
from shoal.backup.restic_process import Full, NoRepository, ResticError, WrongPassphrase
from shoal.backup.room import despite_full
from shoal.backup.trial import is_append_only

CACHE = "backup-cache"
"""The folder below the data root for restic's cache and the cached manifest summaries.

It may be deleted at any time.
"""


class Opened(NamedTuple):
    """A repository that was opened successfully, with its id.

    `catalog` is the folder for its cached manifest summaries.
    """

    repository: Repository
    id: str
    catalog: Path


async def read_record(proxy: Manager, *, upkeep: bool = False) -> Backups | None:
    """Fetch the cluster's backup settings and status, with secrets. Return None if backups are not set up.

    Pass `upkeep` before pinning a backup or changing the passphrase. The request then fails while the cluster
    can still be downgraded to a version without those features. Raises ShoalError.
    """
    record = await proxy.call("GET", "/internal/backup?upkeep=1" if upkeep else "/internal/backup")
    return None if record is None else msgspec.convert(record, Backups)


async def open_store(store: BackupStore, data_root: Path, expected_id: str = "") -> Opened:
    """Open a repository.

    Raises ResticError, also if `expected_id` is given and is not the repository's id.
    """
    repository = Repository(store, data_root / CACHE / "restic")
    try:
        id = await repository.open()
    except WrongPassphrase as error:
        if not expected_id:
            raise
        raise WrongPassphrase(
            f"the managers' passphrase no longer opens the repository {store.repository}. Give them the "
            f"current one with `shoal backup setup {shlex.quote(store.repository)} --passphrase-file FILE`"
            + ("" if store.is_folder else " and the store's options")
        ) from error
    if expected_id not in ("", id):
        raise ResticError(
            f"{store.repository} now contains a different repository than the one that was set up for backups"
        )
    return Opened(repository, id, data_root / CACHE / id)


async def open_own(proxy: Manager, node_id: str, data_root: Path) -> Opened:
    """Open the repository that is set up for the cluster's backups. Raises ShoalError."""
    if (record := await read_record(proxy)) is None:
        raise NotFound(NOT_SET_UP)
    await _check_folder_is_here(proxy, record.settings, node_id, data_root)
    return await open_store(record.settings.store, data_root, record.settings.repository_id)


async def set_up(proxy: Manager, node_id: str, data_root: Path, wanted: SetupRequest) -> bool:
    """Apply a `shoal backup setup` request, and return whether a new repository was created.

    A repository is created only at a new location. If the repository at the configured location is missing,
    the request fails, because its disk may just be unmounted.
    """
    record = await read_record(proxy)
    if record is None and wanted.store is None:
        raise InvalidArgument(NOT_SET_UP)
    old = record.settings if record else BackupSettings()
    settings, created = changed(old, wanted, node_id), False
    check_settings(settings)
    if wanted.store is not None:
        store = settings.store
        try:
            opened = await open_store(store, data_root)
        except WrongPassphrase as error:
            if store.repository != old.store.repository or store.passphrase == old.store.passphrase:
                raise
            raise WrongPassphrase(
                f"{error}. To replace the passphrase, even if you have lost it, run `shoal backup passphrase`"
            ) from error
        except NoRepository as error:
            if store.repository == old.store.repository:
                raise FailedPrecondition(
                    f"{error} any more. Mount or recover the repository. To create a new one instead, first "
                    "run `shoal backup rm`"
                ) from error
            if store.is_folder and not (parent := Path(store.repository).parent).is_dir():
                raise FailedPrecondition(f"the manager has no folder {parent}: mount or create it") from error
            await Repository(store).create()
            opened, created = await open_store(store, data_root), True
        settings = replace(settings, repository_id=opened.id)
        if opened.id == old.repository_id and store.passphrase != old.store.passphrase:
            await despite_full(store, partial(remember, opened.repository, old.store.passphrase))
    elif record is not None and record.paused and settings.node_id:
        await _check_folder_is_here(proxy, settings, node_id, data_root)
        settings = replace(settings, node_id=node_id)
    if wanted.store is not None or (wanted.expiry and not settings.store.is_folder):
        is_busy = bool(record and record.running) and old.repository_id == settings.repository_id
        try:
            settings = await _test_store(settings, data_root, wanted, is_busy=is_busy)
        except Full:
            if settings.repository_id != old.repository_id:  # else the user may be lowering the retention
                raise
    await proxy.call("POST", "/shoal/backup/settings", msgspec.to_builtins(settings))
    return created


async def _test_store(
    settings: BackupSettings, data_root: Path, wanted: SetupRequest, *, is_busy: bool
) -> BackupSettings:
    """Test the store's permissions, and return the settings, with `keeps_all` set if it forbids deletion.

    `is_busy` means that a backup or check is running. Deletion is then not tested, because restic would lock
    the whole repository and break that run. Raises ShoalError, also if `wanted` asks for expiry and the store
    forbids deletion.
    """
    repository = Repository(settings.store, data_root / CACHE / "restic")
    if not await is_append_only(settings.store, repository, try_expiry=not (settings.keeps_all or is_busy)):
        return settings
    if wanted.expiry:
        raise FailedPrecondition(
            f"{settings.store.repository} forbids the deletion of backups, so old backups cannot expire. "
            "Allow deletion there, or omit --expiry to keep all backups"
        )
    return replace(settings, keeps_all=True)


def changed(old: BackupSettings, wanted: SetupRequest, node_id: str) -> BackupSettings:
    """Return the `old` settings with a setup request applied. Raises InvalidArgument.

    `node_id` is the manager that has received the request. A folder that the request names is taken to be on
    that manager, unless the request marks it as shared.
    """
    if wanted.shared and not (wanted.store and wanted.store.store().is_folder):
        raise InvalidArgument("--shared applies only to a folder. Give the folder's path as the repository")
    if wanted.store is not None:
        store = wanted.store.store()
        if store.is_folder:
            store = replace(store, repository=str(Path(store.repository)))
        old = replace(old, store=store, node_id=node_id if store.is_folder and not wanted.shared else "")
    if wanted.expiry is not None:
        old = replace(old, keeps_all=not wanted.expiry)
    times = {name: getattr(wanted, name) for name in ("schedule", "check_schedule", "timezone")}
    counts = {name: getattr(wanted, f"keep_{name}") for name in ("last", "daily", "weekly", "monthly")}
    keep = replace(old.keep, **{name: count for name, count in counts.items() if count is not None})
    given = {
        "timeout": wanted.part_timeout,
        "dump_timeout": wanted.dump_timeout,
        "dump_size": wanted.dump_size,
    }
    old = replace(old, limits=replace(old.limits, **{name: n for name, n in given.items() if n is not None}))
    return replace(old, keep=keep, **{name: text.strip() for name, text in times.items() if text is not None})


async def _can_take_over_folder(proxy: Manager, settings: BackupSettings, data_root: Path) -> bool:
    """Return whether this manager may use the repository folder that was set up on another node.

    The result is True if the other node is no longer a manager, and this manager has the same repository at
    the same path.
    """
    nodes = await proxy.call("GET", "/nodes")
    if any(node["ID"] == settings.node_id and node.get("ManagerStatus") for node in nodes):
        return False
    try:
        await open_store(settings.store, data_root, settings.repository_id)
    except ShoalError:
        return False
    return True


async def _check_folder_is_here(
    proxy: Manager, settings: BackupSettings, node_id: str, data_root: Path
) -> None:
    """Raise FailedPrecondition if the repository is in a folder on a node other than this one, `node_id`.

    Nothing is raised if the folder has since moved to this manager (`_can_take_over_folder`).
    """
    if settings.node_id not in ("", node_id) and not await _can_take_over_folder(proxy, settings, data_root):
        node = (await proxy.call("GET", "/shoal/backup"))["Node"]
        raise FailedPrecondition(
            f"the backups are in the folder {settings.store.repository} on manager {node}. Run this command "
            "on that manager. If the folder is now on this manager, name it with `--repository FOLDER "
            "--passphrase-file FILE` to list or restore backups. To use it permanently, run "
            "`shoal backup setup FOLDER --passphrase-file FILE`, which also resumes paused backups"
        )
