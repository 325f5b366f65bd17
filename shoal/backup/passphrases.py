"""Changes a repository's passphrase, so that the new passphrase alone restores every backup.

Each backup has a file with the managers' state, which stays encrypted with the passphrase of that time. The
repository therefore keeps each former passphrase in a restic snapshot. These snapshots lack the tag that
marks backups, so no version of Shoal deletes them along with old backups.
"""

import asyncio
import contextlib
import io
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from cluster.api.backup import PassphraseResult
from cluster.errors import FailedPrecondition, Unauthorized
from cluster.objects.backup import BackupStore
from manager.backup.file import Contents
from shoal.backup.manifest import TAG, tag_of
from shoal.backup.restic import Repository
from shoal.backup.restic_process import DeletionRefused, ResticError, WrongPassphrase
from shoal.backup.room import despite_full

FORMER_TAG = "shoal-former-passphrase"
MAX_KEYS = 20
"""restic tries at most this many keys to open a repository, so more could lock out a valid passphrase."""
_FILE = "passphrase"


async def former_passphrases(repository: Repository) -> list[str]:
    """Return the repository's former passphrases, newest first. Raises ResticError."""
    found = []
    for snapshot in reversed(await repository.snapshots([FORMER_TAG])):
        content = b"".join([piece async for piece in repository.read(snapshot.id, _FILE)])
        if content.endswith(b"\n"):  # else shoald died while it wrote the file
            found.append(content[:-1].decode())
    return found


async def remember(repository: Repository, passphrase: str) -> None:
    """Add `passphrase` to the former passphrases that the repository stores, unless it is among them.

    Raises ResticError.
    """

    async def content() -> AsyncIterator[bytes]:
        yield f"{passphrase}\n".encode()

    if passphrase not in await former_passphrases(repository):
        await repository.store(_FILE, content(), [FORMER_TAG])


async def open_state(repository: Repository, sealed: bytes, passphrase: str) -> tuple[Contents, str]:
    """Decrypt a backup's state file `sealed`, and return the state and the passphrase that worked.

    `passphrase` is tried first, and then the repository's former passphrases. Raises ShoalError.
    """
    from manager.backup.reading import read_backup

    with contextlib.suppress(Unauthorized):
        return await asyncio.to_thread(read_backup, io.BytesIO(sealed).read, passphrase), passphrase
    for former in await former_passphrases(repository):
        with contextlib.suppress(Unauthorized):
            return await asyncio.to_thread(read_backup, io.BytesIO(sealed).read, former), former
    raise Unauthorized(
        "the passphrase opens the repository, but not the managers' state in this backup. Use the passphrase "
        "that the cluster had when it made the backup"
    )


async def change(
    store: BackupStore, cache: Path, cluster_id: str, new: str, switch: Callable[[], Awaitable[None]]
) -> PassphraseResult:
    """Change the repository's passphrase to `new`. Raises ShoalError.

    `switch` is a callback that makes the managers store `new` as their passphrase.

    The change is safe to interrupt: the passphrase that the managers have stored always opens all backups.
    `new` opens all backups as soon as its restic key is added. Call this function again to complete an
    interrupted change.
    """
    before, after = Repository(store, cache), Repository(replace(store, passphrase=new), cache)
    await before.unlock()
    if new != store.passphrase:
        await remember(before, store.passphrase)
        if await _key_of(after) is None:
            await _check_room_for_key(before)
            await before.add_key(new)
            await after.open()
        await switch()
    try:
        remains = not await despite_full(store, partial(_remove_former_keys, store, cache, after, new))
        keys, snapshots = await after.keys(), await after.snapshots([TAG])
    except ResticError as error:
        raise ResticError(
            f"the new passphrase is in use, but the old one may still open the repository: {error}. Repeat "
            "this command"
        ) from error
    clusters = {tag_of(each, "cluster") for each in snapshots} - {cluster_id}
    return PassphraseResult(new != store.passphrase, remains, len(keys) - 1, tuple(sorted(clusters)))


async def _check_room_for_key(repository: Repository) -> None:
    if len(await repository.keys()) >= MAX_KEYS:
        raise FailedPrecondition(
            f"the repository has {MAX_KEYS} keys, and restic tries no more. Remove unused keys with `restic "
            "key remove`, or run `shoal backup setup` with a new repository"
        )


async def _remove_former_keys(store: BackupStore, cache: Path, repository: Repository, new: str) -> bool:
    """Remove the restic keys of all former passphrases. Return False if the store forbids the deletion."""
    for former in await former_passphrases(repository):
        opener = Repository(replace(store, passphrase=former), cache)
        while former != new and (key := await _key_of(opener)):
            try:
                await repository.remove_key(key)
            except DeletionRefused:
                return False
    return True


async def _key_of(repository: Repository) -> str | None:
    """Return the id of the restic key that `repository`'s passphrase opens, or None if it opens none."""
    with contextlib.suppress(WrongPassphrase):
        return next(each.id for each in await repository.keys() if each.current)
    return None
