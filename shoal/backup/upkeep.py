"""Changes the passphrase of the cluster's repository, and pins or unpins its backups."""

from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.api.backup import PassphraseResult, PassphraseSwitch
from cluster.errors import Conflict, NotFound
from cluster.objects.backup import NOT_SET_UP, Backups
from cluster.validation.backup import check_store
from shoal.backup import passphrases, pins
from shoal.backup.node import Manager
from shoal.backup.restic_process import Full, Locked
from shoal.backup.room import despite_full
from shoal.backup.settings import CACHE, open_own, read_record


async def change_passphrase(
    proxy: Manager, node_id: str, cluster_id: str, data_root: Path, new: str
) -> PassphraseResult:
    """Change the repository's passphrase to `new`. Raises ShoalError.

    The caller need not know the old passphrase, because the managers have it.
    """
    settings = (await _record(proxy)).settings
    store = settings.store
    check_store(replace(store, passphrase=new))

    async def switch(to: str) -> None:
        wanted = PassphraseSwitch(settings.repository_id, store.passphrase, to)
        await proxy.call("POST", "/shoal/backup/settings/passphrase", msgspec.to_builtins(wanted))

    await switch(store.passphrase)  # the managers refuse now what they would refuse later
    await open_own(proxy, node_id, data_root)
    cache = data_root / CACHE / "restic"
    change = partial(passphrases.change, store, cache, cluster_id, new, partial(switch, new))
    try:
        return await despite_full(store, change)
    except Full as error:
        raise Full(f"{error}. Run `shoal backup now`, which makes room or says how to") from error


async def set_pinned(proxy: Manager, node_id: str, data_root: Path, backup_id: str, *, pinned: bool) -> str:
    """Pin a backup, so that it never expires, or unpin it. Raises ShoalError.

    Return the id of the backup or check that is running now, or "". A running backup may still delete the
    pinned backup, if it chose the expired backups before the pin existed.
    """
    store = (await _record(proxy)).settings.store
    repository = (await open_own(proxy, node_id, data_root)).repository
    try:
        await despite_full(store, partial(pins.set_pinned, repository, backup_id, pinned=pinned))
    except Locked as error:
        raise Conflict(
            "the repository is locked while it is checked or old backups are removed. Repeat this command "
            "when `shoal backup status` shows nothing running"
        ) from error
    running = (await _record(proxy)).running
    return running.id if running else ""


async def _record(proxy: Manager) -> Backups:
    """Return the cluster's backup settings and status. Raises NotFound if backups are not set up.

    Raises FailedPrecondition while the cluster can be downgraded to a version without pins and passphrase
    changes.
    """
    if (record := await read_record(proxy, upkeep=True)) is None:
        raise NotFound(NOT_SET_UP)
    return record
