"""The owner of a replicated volume sends copies of it to other nodes."""

import msgspec

from cluster.errors import Conflict
from cluster.volumes.replicated import IMAGE
from worker.replicated_volumes.contents import Contents
from worker.replicated_volumes.copying import rsync
from worker.replicated_volumes.copying.link import Link, Offer, Order
from worker.replicated_volumes.copying.pipes import PIECE, pipe
from worker.replicated_volumes.leases import VolumeLeases
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.ownership import Ownership
from worker.replicated_volumes.point_in_time import PointInTime, PointInTimeViews, reading_snapshots
from worker.runtime.spawn import find_program


class CopySender:
    """The sender sends the current data to nodes that keep a copy or take over the task."""

    def __init__(
        self,
        local: LocalVolumes,
        ownership: Ownership,
        leases: VolumeLeases,
        moments: PointInTimeViews,
    ) -> None:
        self._local, self._ownership, self._leases = local, ownership, leases
        self._moments = moments

    async def copy(self, link: Link, name: str, peer: str, order: Order) -> bool:
        """Give a copy, and tell whether it is of one moment; the caller ends the link's part. Raises
        ShoalError, OSError."""
        contents = await self._ownership.present(name)
        if order.purpose == "renew":
            await self._leases.acquire(name)
            if not self._leases.counts_on(name, peer):
                raise Conflict(f"the managers want no copy of volume {name} on that node any more")
        else:
            await self._check_writers(name, last=order.purpose == "last")
        if contents.storage == IMAGE and order.bases is not None:
            async with reading_snapshots(contents, order.bases):
                await self._send_snapshot(link, name, contents, peer, order.bases)
        elif order.still or (order.purpose != "prepare" and await self._moments.cheap(name, contents)):
            async with self._moments.of(name, contents) as moment:
                await _rsync(link, moment, whole=True)
        else:
            await _rsync(link, await self._moments.live(contents), whole=False)
            return False
        return True

    async def _check_writers(self, name: str, *, last: bool) -> None:
        """Raise Conflict if a container would go on writing here after the data has moved."""
        async with self._local.lock(name):  # one that is starting runs by then
            writing = self._local.writing(name)
        if not last:
            writing = sorted(set(writing).intersection(self._local.standalone(name)))
        if writing:
            raise Conflict(
                f"container {writing[0][:12]} writes to volume {name}: stop it, so that the volume can move"
            )

    async def _send_snapshot(
        self, link: Link, name: str, contents: Contents, peer: str, bases: tuple[str, ...]
    ) -> None:
        own = await blocking(contents.snapshots)
        base = next((each for each in reversed(own) if each in bases), "")
        for label in own:
            if label != base and label.endswith(f"-{peer}"):
                await blocking(contents.drop_snapshot, label)
        async with self._moments.snapshot(name, contents, peer) as path:
            await link.send_message(Offer(whole=True, snapshot=path.name))
            parent = ("-p", str(path.with_name(base))) if base else ()
            await pipe((find_program("btrfs"), "send", "--quiet", *parent, str(path)), link)
            await blocking(contents.mark_whole, path.name)
            await blocking(contents.start_cleaner)  # not earlier: it would prolong the freeze


async def _rsync(link: Link, moment: PointInTime, *, whole: bool) -> None:
    await link.send_message(Offer(whole))
    encoded = msgspec.msgpack.encode(moment.stamps)
    for at in range(0, len(encoded), PIECE):
        await link.send(encoded[at : at + PIECE])
    await link.end()
    await rsync.give(moment.folder, link)
