"""Performs one run: either a backup followed by the expiry of old backups, or a check of the repository.

A backup changes no existing backup until its manifest is stored, so a run may be interrupted at any step.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.errors import ShoalError
from cluster.objects.backup import (
    BACKUP,
    MAY_BE_DAMAGED,
    BackupSettings,
    VolumeBackup,
)
from cluster.validation.backup import schedule_of
from manager.backup.manifest import Manifest, Origin
from shoal.backup.ancestry import Comparer, Lines
from shoal.backup.catalog import list_backups
from shoal.backup.left_out import summarized
from shoal.backup.manifest import TAG, find_manifest, is_manifest, listing, tag_of, write_manifest
from shoal.backup.pins import pins
from shoal.backup.restic import Snapshot
from shoal.backup.restic_process import Damaged, Full, Locked, ResticError
from shoal.backup.retention import expired, retained
from shoal.backup.room import Stuck, delete, despite_full, with_room
from shoal.backup.settings import Opened
from shoal.backup.storing import UNSAVED, Contents, Control, Storing

log = logging.getLogger("shoal.daemon.backup")


@dataclass(frozen=True)
class Run:
    """One backup or check, with its settings.

    `confirm` raises an error unless the managers still list this run as the active one.

    `after_break` means that an earlier run was interrupted recently, and may have left its restic lock. That
    lock is not removed, because the earlier run may still be working on a manager that has lost contact. If
    the lock blocks the deletion of expired backups, a later run deletes them. A check reads without a lock.

    `damaged` means that a check has found damage in the repository. No backup expires then, because the new
    backup may be damaged too: restic does not upload data again that the repository seems to have.

    With a `stack`, the run backs up only that stack, as a *restore point* before a deployment. The deployment
    is waiting, so a run that has stored the restore point skips the deletion of expired backups.
    """

    id: str
    cluster_id: str
    settings: BackupSettings
    opened: Opened
    now: Callable[[], int]
    confirm: Callable[[], Awaitable[None]]
    after_break: bool = False
    damaged: bool = False
    control: Control = field(default_factory=Control)
    stack: str = ""
    unlock_error: str = ""
    """Why stale locks could not be removed, or "".

    If set, the run takes no exclusive lock: one that stayed behind would block all later backups.
    """
    comparer: Comparer | None = None
    """Detects foreign backups. With None, all backups with the cluster's id count as this cluster's own."""

    async def back_up(self, contents: Contents) -> RunResult:
        """Store a backup, then delete expired backups. Raises ShoalError if no new backup was stored."""
        back_up = partial(self._back_up, contents)
        return await with_room(self.settings, back_up, self._has_pins, damaged=self.damaged)

    async def _has_pins(self) -> bool:
        pinned = pins(await listing(self.opened.repository) or ())
        return any(tag_of(each, "cluster") == self.cluster_id for each in pinned)

    async def _back_up(self, contents: Contents) -> RunResult:
        storing = Storing(
            self.id,
            self.cluster_id,
            self.settings,
            self.opened,
            self.now,
            self.control,
            self.stack,
            self.damaged,
        )
        repository = self.opened.repository
        try:
            origin, _ = await self.control.unless_cancelled(self._compare(self.id))
            manifest = await self.control.unless_cancelled(
                storing.store_all(contents, (origin or Origin()).line)
            )
            # Another machine with the same schedule may have finished its backup meanwhile.
            origin, snapshots = await self._compare(self.id)
            await self.confirm()
            following = schedule_of(self.settings, BACKUP).following
            await write_manifest(repository, replace(manifest, origin=origin), following, snapshots)
        except ShoalError as error:
            try:  # the failed backup's parts must not fill the store
                self.control.begin("removing the incomplete backup", self.now())
                await self._expire()
            except ShoalError as failure:
                if isinstance(error, Full) and isinstance(failure, Stuck):
                    raise
            raise
        result = result_of(manifest, damaged=self.damaged)
        try:
            if not self.stack:
                self.control.begin("removing old backups", self.now())
                await self.control.unless_cancelled(self._expire())
        except ShoalError as error:
            if not (self.control.cancelled.is_set() or (self.after_break and isinstance(error, Locked))):
                return replace(result, warnings=(*result.warnings, f"removing old backups: {error}"))
        return result

    async def _compare(self, run: str) -> tuple[Origin | None, list[Snapshot] | None]:
        """Look for backups that other managers made under this cluster's id, and report them to our managers.

        Return (origin, snapshots). The origin says which history of the cluster's data the backup with the id
        `run` belongs to, and goes into its manifest. The snapshots are the repository's restic snapshots.
        Both are None without a `comparer`.
        """
        if self.comparer is None:
            return None, None
        snapshots = await listing(self.opened.repository)
        return await self.comparer.compare(snapshots, run), snapshots

    async def check(self) -> RunResult:
        """Verify the repository with `restic check`, and the newest full backup against its checksums.

        Damage is reported in the result. Raises ShoalError if the check itself could not be completed.
        """
        try:
            await self.control.unless_cancelled(self._verify())
        except Damaged as error:
            await self.opened.repository.open()  # restic reports a store that went away as damaged, too
            return RunResult(error=str(error), damaged=True)
        return RunResult()

    async def _verify(self) -> None:
        repository = self.opened.repository
        lock = not (self.after_break or self.unlock_error)
        await despite_full(self.settings.store, partial(repository.check, lock=lock))
        snapshots = await self._snapshots()
        if self.comparer:
            await self.comparer.compare(snapshots)
        backups = await list_backups(repository, snapshots, self.opened.catalog)
        own = [each for each in backups if each.cluster_id == self.cluster_id]
        for backup in own:
            if lost := backup.lost(snapshots):
                # Only the manifest, because later backups may use this backup's layers.
                manifest = next(e for e in snapshots if is_manifest(e) and tag_of(e, "backup") == backup.id)
                raise Damaged(
                    f"the snapshot of {lost[0].name} is missing from backup {backup.id}. To discard that "
                    f"backup, run `restic forget {manifest.id[:8]}`"
                )
        whole = [each for each in own if not each.stack]
        for part in (await find_manifest(repository, whole[-1].id)).parts if whole else ():
            async for _ in repository.verified(part):
                pass

    async def _snapshots(self) -> list[Snapshot]:
        """Return the restic snapshots of all Shoal backups.

        Raises Damaged if a snapshot is unreadable, because its backup would otherwise look interrupted and be
        deleted.
        """
        return [each for each in await self.opened.repository.every_snapshot() if TAG in (each.tags or ())]

    async def _expire(self) -> None:
        if self.unlock_error:
            raise ResticError(self.unlock_error)
        if self.damaged or self.settings.keeps_all:
            return
        repository = self.opened.repository
        snapshots = await self._snapshots()
        backups = await list_backups(repository, snapshots, self.opened.catalog)
        own = [each.without(each.lost(snapshots)) for each in backups if each.cluster_id == self.cluster_id]
        lines = await self.comparer.lines(snapshots) if self.comparer else Lines(snapshots, self.cluster_id)
        own, spared = lines.for_retention(own)
        keep = retained(own, self.settings) | spared
        await self.confirm()  # after the listing, so that it has no snapshot of a later run
        for id in (each.id for each in own if each.id not in keep):
            log.info("a backup has expired, and is deleted", extra={"backup": id})
        gone = expired(snapshots, self.cluster_id, keep, backups)
        await delete(self.settings.store, repository, [each.id for each in gone])


def result_of(manifest: Manifest, *, damaged: bool) -> RunResult:
    """Build the result to report to the managers from the manifest of a stored backup.

    `damaged` means that a check has found damage in the repository.
    """
    warnings = [f"{each.what}: {each.reason}" for each in manifest.failed]
    quotes = [each.quote for each in manifest.failed]
    if damaged:
        warnings, quotes = [MAY_BE_DAMAGED, *warnings], ["", *quotes]
    unsaved = [each for each in manifest.left_out if manifest.stack and each.key.startswith(UNSAVED)]
    flawed = [each for each in manifest.volumes if manifest.stack and each.inconsistent]
    return RunResult(
        unsaved=(
            *(f"{each.what} ({each.reason})" for each in unsaved),
            *(f"a consistent copy of {each.what} ({each.inconsistent.rstrip('.')})" for each in flawed),
        ),
        warnings=tuple(warnings),
        left_out=tuple(f"{each.what}: {each.reason}" for each in summarized(manifest.left_out)),
        complete=not (manifest.failed or damaged),
        volumes=tuple(
            VolumeBackup(
                name=each.name,
                node=each.node if each.kind == "local" else "",
                time=each.time,
                inconsistent=each.inconsistent,
                near_limit=each.near_limit,
            )
            for each in manifest.volumes
        ),
        failed=tuple(each.key for each in manifest.failed),
        damaged=damaged,
        quotes=tuple(quotes) if any(quotes) else (),
    )
