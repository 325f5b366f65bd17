"""The target of a move brings its copy of one volume up to date, pass by pass.

The source's listings are kept in files beside the copy. Only a later full pass reads the stamps back.
"""

import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

from cluster.system.state_files import write_durably
from worker.replicated_volumes import disk
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.copying import rsync
from worker.replicated_volumes.copying.link import Link, Order
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.copying.stamps import Stamps
from worker.replicated_volumes.local import blocking, minding_room
from worker.replicated_volumes.moving import tree
from worker.replicated_volumes.moving.listing import Entry, VolumeOffer, decoded
from worker.runtime.mounts import seeding
from worker.volumes.store import Volume, VolumeStore

_LENGTH_BYTES = 8


class Arrival:
    """An arrival is a volume's copy in the folder `home`. `received` of its `size` bytes have arrived."""

    def __init__(self, store: VolumeStore, home: Path) -> None:
        self._store, self._home, self._data = store, home, home / "_data"
        lists = home.parent / ".lists" / home.name
        self._offered, self._copied, self._paths = lists / "offered", lists / "copied", lists / "paths"
        self._has_stamps = False
        """The file `_copied` has the stamps of the copy's files. After a restart it may be incomplete."""
        self._pass_id = ""
        self.size = self.received = 0

    async def receive(self, link: Link, *, last: bool) -> None:
        """Order one pass, and carry it out. Raises ShoalError, OSError."""
        after, self._pass_id = self._pass_id, ""
        await link.send_message(Order("move", "last" if last else "prepare", after=after))
        offer = await link.hear(VolumeOffer)
        await self._hear_listing(link)
        if offer.partial:
            await blocking(self._prepare_partial)
        else:
            await blocking(self._prepare_full, offer.room)
            self.size = offer.size
        await self._fetch(link, offer, last=last)
        await blocking(self._note, offer, last=last)
        self._pass_id, self.received = offer.pass_id, self.size

    async def _hear_listing(self, link: Link) -> None:
        self._offered.parent.mkdir(parents=True, exist_ok=True)
        with self._offered.open("wb") as file:
            async for batch in link:
                await blocking(file.writelines, (len(batch).to_bytes(_LENGTH_BYTES), batch))
        await link.ended()

    def _prepare_full(self, room: int) -> None:
        """Have rsync compare the copy's changed files. It skips those of the same size and time."""
        if not self._data.exists():
            disk.check_room(self._home.parent, room)
            self._data.mkdir(parents=True)
            return
        before, now = _stamps(self._copied) if self._has_stamps else {}, _stamps(self._offered)
        outdated = int.from_bytes(os.urandom(7))  # no file of the source has this time, in the early 1970s
        unfit = []
        for path, status in tree.below(self._data):
            if stat.S_ISREG(status.st_mode) and before.get(path) and before[path] == now.get(path):
                continue
            if not stat.S_ISREG(status.st_mode) and path not in now:
                continue
            if _can_be_updated(status):
                tree.set_time(self._data, path, outdated)
            else:
                unfit.append(path)
        for path in unfit:  # only now, as each removal changes the link count of other names
            tree.remove(self._data, path)

    def _prepare_partial(self) -> None:
        """Remove the listed entries that rsync can't update in place, and write rsync's list."""
        rsync.write_list(self._paths, self._cleared())

    def _cleared(self) -> Iterator[bytes]:
        for path, entry in _entries(self._offered):
            status = None if entry is Entry.KEPT else tree.status_of(self._data, path)
            if status and (isinstance(entry, Entry) or not _can_be_updated(status)):
                tree.remove(self._data, path)
            if entry is not Entry.GONE:
                yield path

    async def _fetch(self, link: Link, offer: VolumeOffer, *, last: bool) -> None:
        mind_room, holes = minding_room(Contents(self._data)), offer.size > 2 * offer.room

        async def watch(piece: bytes) -> None:
            self.received += len(piece)
            await mind_room(piece)

        link.watch = watch
        try:
            if offer.partial:
                await rsync.update_listed(link, self._data, self._paths, changing=not last, holes=holes)
            else:
                await rsync.update(link, self._data, changing=not last, holes=holes)
        except CopyFailed:
            link.check()
            raise
        await link.ended()

    def _note(self, offer: VolumeOffer, *, last: bool) -> None:
        """Keep the stamps of a pass that has succeeded, and describe the volume."""
        had_stamps, self._has_stamps = self._has_stamps, False
        if not offer.partial:
            self._offered.replace(self._copied)
        elif had_stamps:
            _append(self._offered, self._copied)
        self._has_stamps = not last and (had_stamps or not offer.partial)  # the last ones follow no sync
        if offer.seeded:
            write_durably(self._home / seeding.RECORD, offer.seeded)
        name, labels = self._home.name, offer.labels
        volume = Volume(name=name, labels=labels, created_at=offer.created_at, used_at=offer.used_at)
        self._store.describe(self._home, volume)


def _can_be_updated(status: os.stat_result) -> bool:
    """rsync writes in place, which would change a file's other names, so hard links are made anew."""
    return stat.S_ISREG(status.st_mode) and status.st_nlink == 1


def _append(listing: Path, to: Path) -> None:
    with listing.open("rb") as source, to.open("ab") as target:
        shutil.copyfileobj(source, target)


def _entries(listing: Path) -> Iterator[tuple[bytes, int | Entry]]:
    with listing.open("rb") as file:
        while length := file.read(_LENGTH_BYTES):
            yield from decoded(file.read(int.from_bytes(length))).items()


def _stamps(listing: Path) -> Stamps:
    """Return each path's last stamp."""
    return {path: 0 if isinstance(entry, Entry) else entry for path, entry in _entries(listing)}
