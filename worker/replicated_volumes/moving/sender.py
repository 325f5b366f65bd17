"""The source of a move lets the target copy a local volume."""

import asyncio
import logging
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.cancellation import race
from cluster.seams import SECOND, Clock
from cluster.volumes.marks import Verdict
from worker.replicated_volumes.copying import rsync
from worker.replicated_volumes.copying.link import Link, Order
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.copying.stamps import stamp
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.moving import tree
from worker.replicated_volumes.moving.listing import VolumeOffer, batches
from worker.replicated_volumes.moving.tracker import Changed, Tracker, Untracked
from worker.runtime.mounts import seeding
from worker.runtime.mounts.mountinfo import mounted_within
from worker.syscalls import sync_file_system
from worker.volumes.claimed import check
from worker.volumes.places import Place
from worker.volumes.store import Volume

log = logging.getLogger("shoal.volumes")


class Unmovable(CopyFailed):
    """No target could copy the volume. The target tells this by the status."""

    status = 423


class MoveSender:
    """The sender serves the passes of moves, and keeps each volume's tracker from one pass to the next."""

    def __init__(self, local: LocalVolumes, clock: Clock) -> None:
        self._local, self._clock = local, clock
        self._expected: dict[str, asyncio.Event] = {}
        """A volume's event is set when its move is over."""
        self._trackers: dict[str, Tracker] = {}
        """A pass takes its volume's tracker out, and puts it back only if all went well."""
        self._changed = asyncio.Event()

    def expect(self, names: set[str]) -> None:
        """Take note that these volumes, and no others, are on their way from this node."""
        for name in self._expected.keys() - names:
            self._expected[name].set()
        self._expected = {name: self._expected.get(name) or asyncio.Event() for name in names}
        self._changed.set()

    async def run(self) -> None:
        """End the trackers of moves that are over; when cancelled, end all."""
        try:
            while await self._changed.wait():
                self._changed.clear()
                await self._end_trackers(self._trackers.keys() - self._expected.keys())
        finally:
            await self._end_trackers(set(self._trackers))

    async def _end_trackers(self, names: set[str]) -> None:
        if trackers := [self._trackers.pop(name) for name in names]:
            await blocking(_end, trackers)

    async def send(self, link: Link, name: str, order: Order) -> None:
        """Serve one pass; the caller ends the link's part. Raises CopyFailed, OSError."""
        volume = _movable(self._local, name, last=order.purpose == "last")
        tracker = self._trackers.pop(name, None) or Tracker(volume.path, self._clock)
        over = self._expected.get(name) or asyncio.Event()  # the target may have its order first
        try:
            # rsync waits for ever if a task puts a named pipe in the place of a file that rsync has listed.
            if await race(self._pass(link, volume, order, tracker), over.wait()):
                raise CopyFailed(f"volume {name} does not move any more")
        except BaseException:
            await blocking(tracker.end)
            raise
        if self._trackers.setdefault(name, tracker) is not tracker:  # two passes have overlapped
            await blocking(tracker.end)
        self._changed.set()

    async def _pass(self, link: Link, volume: Volume, order: Order, tracker: Tracker) -> None:
        name, last = volume.name, order.purpose == "last"
        verdict = await blocking(check, self._local.store, Place(name, volume.path, {}))
        if verdict not in (Verdict.USABLE, Verdict.MADE_ANEW):  # a volume may move before its first task
            raise Unmovable(f"volume {name} {verdict}")
        since = await self._settled(volume, last=last) if order.after == tracker.pass_id != "" else None
        changed = await blocking(_changes, tracker, name, since) if since is not None else None
        tracker.pass_id = os.urandom(8).hex()
        if since is not None and changed is not None:
            await _partial_pass(link, volume, tracker.pass_id, changed)
            is_written = last and await blocking(_changes, tracker, name, since) != Changed()
        else:
            await blocking(tracker.end if last else tracker.begin)
            before = await _full_pass(link, volume, tracker.pass_id, await self._settled(volume, last=last))
            is_written = last and await blocking(_survey, volume.path) != before
        if last and (is_written or _movable(self._local, name, last=True) != volume):
            raise CopyFailed("it was written to while its last changes were copied")

    async def _settled(self, volume: Volume, *, last: bool) -> int:
        """Return the time before which a file's stamp is reliable. No task writes after the last pass."""
        now = self._clock.now()
        if last:
            return now + SECOND
        await blocking(sync_file_system, str(volume.path))  # only then does a mapping's next write count
        return now


def _end(trackers: Iterable[Tracker]) -> None:
    for tracker in trackers:
        tracker.end()


def _changes(tracker: Tracker, name: str, since: int) -> Changed | None:
    try:
        return tracker.take(since)
    except Untracked as why:
        log.info("a move compares all files of a volume", extra={"volume": name, "reason": str(why)})
        return None


def _movable(local: LocalVolumes, name: str, *, last: bool) -> Volume:
    if not local.driver(name):
        raise Unmovable(f"volume {name} is not there any more")
    volume, running = local.store.get(name), local.running(name)
    if volume.driver != "local" or volume.mount_options:
        raise Unmovable(f"volume {name} has driver options")
    if plain := set(running).intersection(local.standalone(name)):
        raise Unmovable(f"container {min(plain)[:12]} uses volume {name}, and is no task: stop it")
    if last and running:
        raise CopyFailed(f"container {running[0][:12]} still uses volume {name}")
    if inside := set(mounted_within(data := volume.path.resolve())) - {data}:
        raise Unmovable(f"a file system is mounted in volume {name}, at {min(inside)}")
    return volume


class _Survey(NamedTuple):
    """The `digest` changes with any regular file's name, inode or ctime."""

    size: int
    room: int
    digest: int


def _survey(folder: Path) -> _Survey:
    size = room = digest = 0
    for path, status in tree.below(folder):
        room += status.st_blocks * 512
        if stat.S_ISREG(status.st_mode):
            size += status.st_size
            digest ^= hash((path, status.st_ino, status.st_ctime_ns))
    return _Survey(size, room, digest)


async def _partial_pass(link: Link, volume: Volume, pass_id: str, changed: Changed) -> None:
    offer = await blocking(_offer, volume, changed.size, changed.room, pass_id, partial=True)
    await _give(link, volume, offer, batches(changed.listing.items()))


async def _full_pass(link: Link, volume: Volume, pass_id: str, since: int) -> _Survey:
    """Return how the volume was before the pass."""
    survey = await blocking(_survey, volume.path)
    offer = await blocking(_offer, volume, survey.size, survey.room, pass_id, partial=False)
    entries = (
        (path, stamp(status, since))
        for path, status in tree.below(volume.path)
        if stat.S_ISREG(status.st_mode)
    )
    await _give(link, volume, offer, batches(entries))
    return survey


def _offer(volume: Volume, size: int, room: int, pass_id: str, *, partial: bool) -> VolumeOffer:
    record = volume.path.with_name(seeding.RECORD)
    seeded = record.read_bytes() if record.exists() else b""
    return VolumeOffer(volume.labels, volume.created_at, volume.used_at, seeded, size, room, pass_id, partial)


async def _give(link: Link, volume: Volume, offer: VolumeOffer, frames: Iterator[bytes]) -> None:
    await link.send_message(offer)
    while frame := await blocking(lambda: next(frames, b"")):
        await link.send(frame)
    await link.end()
    await rsync.give(volume.path, link)
