"""Frees space in a full repository.

restic must write before it can delete: a lock, an index, and new copies of the data that is still needed from
files it deletes. A repository in a folder therefore has a *reserve file*, which only occupies disk space, and
is deleted to make room for those writes. In every kind of store, a prune that lacks room proceeds in small
steps.
"""

import asyncio
import contextlib
import logging
import os
import shutil
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

from cluster.objects.backup import BackupSettings, BackupStore, Retention
from shoal.backup.restic import Repository
from shoal.backup.restic_process import Full, ResticError

log = logging.getLogger("shoal.daemon.backup")

RESERVE_FILE = "shoal-reserve"
STEP = 32 << 20
"""A step of a prune rewrites at least this many bytes, which is more than one of restic's data files."""
_PIECE = 1 << 20
_FEWEST = Retention(last=1, daily=0, weekly=0, monthly=0)
T = TypeVar("T")


class Stuck(ResticError):
    """The store is so full that restic can't even delete old backups."""


async def keep_reserve(store: BackupStore, released: int = 0) -> None:
    """Create or grow the reserve file, which holds back disk space in a repository folder for emergencies.

    Nothing is done if the store is not a folder. The file grows to its full size only if that takes at most
    half of the free space. Otherwise it grows to `released` bytes: the size that the file had before the
    caller deleted it to make room.
    """
    if store.is_folder:
        try:
            await asyncio.to_thread(_fill, Path(store.repository), released)
        except OSError as error:
            log.info("the repository's reserve is incomplete", extra={"error": str(error)})


async def despite_full(
    store: BackupStore, work: Callable[[], Awaitable[T]], second_try: Callable[[], Awaitable[T]] | None = None
) -> T:
    """Run `work`, which needs little space, and return its result.

    If the store is full, delete the reserve file, run `second_try` (or `work` again), and recreate the
    reserve file.
    """
    try:
        return await work()
    except Full:
        released = await asyncio.to_thread(_release, Path(store.repository)) if store.is_folder else 0
        try:
            return await (second_try or work)()
        finally:
            await keep_reserve(store, released)


async def delete(store: BackupStore, repository: Repository, snapshots: list[str]) -> None:
    """Remove restic snapshots, and free the space of all unused data.

    Raises Stuck if the store is too full even for that, and ResticError.
    """
    try:
        await despite_full(store, partial(repository.forget, snapshots))
        await despite_full(store, repository.prune, partial(_prune_in_steps, repository))
    except Full as error:
        raise Stuck(
            f"{error}, and restic needs room even to delete old backups. Free 100 MB there, or raise its "
            "quota by that much"
        ) from error


async def with_room(
    settings: BackupSettings,
    back_up: Callable[[], Awaitable[T]],
    has_pins: Callable[[], Awaitable[bool]],
    *,
    damaged: bool = False,
) -> T:
    """Run `back_up` and return its result. If the repository is full, retry once.

    The retry may succeed because a failing `back_up` deletes the expired backups. So there is no retry if
    backups never expire: the repository is `damaged`, or the settings keep all backups.

    If the last attempt finds the repository full, raises Full with advice for the user. `has_pins` returns
    whether there are pinned backups, which the advice can suggest unpinning.
    """
    expires = not (damaged or settings.keeps_all)
    if expires:
        await keep_reserve(settings.store)
    try:
        if expires:
            try:
                return await back_up()
            except Full as error:
                log.info("a backup is tried again in a full repository", extra={"error": str(error)})
        return await back_up()
    except Full as error:
        raise Full(f"{error}. {await _advice(settings, expires, has_pins)}") from error


async def _advice(settings: BackupSettings, expires: bool, has_pins: Callable[[], Awaitable[bool]]) -> str:
    if not expires:
        return "No backup expires there. Enlarge it, or run `shoal backup setup` with a new repository"
    if settings.keep == _FEWEST:
        if await has_pins():
            return "Enlarge it, or unpin backups with `shoal backup unpin`"
        return "Enlarge it, or run `shoal backup setup` with a larger repository"
    return (
        "Enlarge it, or keep fewer backups. For example, `shoal backup setup --keep-last 1 --keep-daily 0 "
        "--keep-weekly 0 --keep-monthly 0` keeps only the newest complete backup and the pinned ones"
    )


async def _prune_in_steps(repository: Repository) -> None:
    """Prune a nearly full repository: delete unused files, then repack partly used ones a few at a time.

    The amount per step doubles until the store is full, and is then halved after each failure.
    """
    await repository.prune_within(0)
    size, grows = STEP, True
    while size >= STEP:
        try:
            if not await repository.prune_within(size):
                return
            size *= 2 if grows else 1
        except Full:
            await repository.prune_within(0)  # deletes what the failed step has written
            size, grows = size // 2, False


def _release(folder: Path) -> int:
    """Delete a repository folder's reserve file, and return its size in bytes, or 0 if that fails."""
    with contextlib.suppress(OSError):
        size = (folder / RESERVE_FILE).stat().st_size
        (folder / RESERVE_FILE).unlink()
        return size
    return 0


def _fill(folder: Path, released: int) -> None:
    disk = shutil.disk_usage(folder)
    wanted = min(STEP, disk.total // 8) + sum(each.stat().st_size for each in (folder / "index").iterdir())
    with (folder / RESERVE_FILE).open("ab", buffering=0) as file:
        goal = wanted if disk.free >= 2 * (wanted - file.tell()) else released
        while (missing := goal - file.tell()) > 0:
            file.write(os.urandom(min(missing, _PIECE)))  # zeros take no room on a compressing file system
