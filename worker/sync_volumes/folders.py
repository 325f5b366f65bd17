"""Data passes into and out of a sync volume through plain folders, set aside beside its files.

A folder appears among the set-aside data only once it is whole and on the disk.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.files import sync_directory
from cluster.objects import SetAside
from cluster.system.state_files import write_durably
from cluster.volumes.replicated import IMAGE
from cluster.volumes.sync import FORMER_COPY
from worker import syscalls
from worker.replicated_volumes import disk
from worker.replicated_volumes.contents import Contents, new_set_aside
from worker.replicated_volumes.copying import rsync
from worker.replicated_volumes.local import blocking
from worker.replicated_volumes.state import State
from worker.replicated_volumes.storage import ASIDE, DATA
from worker.runtime.rootfs import remove_tree
from worker.volumes.store import STAGED, size_of

_FILLING = "refilled-from"
"""This is not `worker.runtime.mounts.copy_up`'s mark, for which a starting shoald empties the volume."""


@asynccontextmanager
async def staged(home: Path, record: SetAside) -> AsyncIterator[Path]:
    """Yield an empty folder, which becomes the set-aside data `record` unless the block fails."""
    place = home / STAGED
    await blocking(remove_tree, place)
    try:
        (place / DATA).mkdir(mode=0o755, parents=True)
        yield place / DATA
        await blocking(_publish, place, record)
    finally:
        await blocking(remove_tree, place)


def _publish(place: Path, record: SetAside) -> None:
    write_durably(place / "record.json", msgspec.json.encode(replace(record, size=size_of(place / DATA))))
    syscalls.sync_file_system(str(place))
    (aside := place.with_name(ASIDE)).mkdir(mode=0o700, exist_ok=True)
    place.chmod(0o700)
    place.rename(aside / record.id)
    for folder in (aside, aside.parent):
        sync_directory(folder)


async def copy_into(source: Path, target: Path) -> None:
    """Copy a folder to an empty one on the node's disk, if that has room. Raises CopyFailed, OSError."""
    await blocking(disk.check_room, target, await blocking(size_of, source))
    await rsync.mirror(source, target, changing=False)


def begin_filling(home: Path, source: str) -> None:
    """Note that the volume is filled from set-aside data. Managers from a backup learn it from this."""
    write_durably(home / _FILLING, source.encode())


def filling(home: Path) -> str:
    """Return the id of the set-aside data from which the volume is being filled, or ""."""
    try:
        return (home / _FILLING).read_text()
    except FileNotFoundError:
        return ""


def end_filling(home: Path) -> None:
    """Note that this node fills the volume no more."""
    if filling(home):
        (home / _FILLING).unlink()
        sync_directory(home)


async def drop_async(
    contents: Contents, now: int, *, keep_copy: bool = False, conversion: str = "", saved: bool = False
) -> None:
    """Clear a folder of what it had as an async volume, so that the device can be mounted there.

    Data that may be nowhere else is set aside; with `keep_copy`, a copy is, too, for `conversion`.
    `saved`: the caller has just set all of it aside. It can be repeated after any interruption. `now` is
    in ns.
    """
    home, image = contents.data.parent, contents.storage == IMAGE
    if not image and contents.data.is_mount():
        return
    await blocking(contents.open, idle=True)
    for each in contents.set_aside() if image else ():
        if not (home / ASIDE / each.id).exists():
            async with staged(home, each) as folder:
                await copy_into(contents.path_of(each.id), folder)
    copy = contents.state.role == "copy" or contents.state.handed_over
    if not (saved or contents.state.for_image) and (keep_copy or not copy) and not contents.is_empty():
        record = new_set_aside(FORMER_COPY, now, conversion) if copy else new_set_aside("convert", now)
        async with staged(home, record) as folder:
            await copy_into(contents.data, folder)
    if image or not contents.is_empty() or contents.state.role:
        await blocking(contents.note, State("blank"))
        await blocking(contents.drop_image if image else contents.empty)
