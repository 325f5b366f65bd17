"""Receives a copy of a replicated volume, and sets aside the data that was there if needed."""

import errno
import logging
import os
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

import msgspec

from cluster.cancellation import whole
from cluster.errors import ShoalError
from cluster.seams import SECOND, Clock
from cluster.volumes import calls
from cluster.volumes.replicated import IMAGE, Named, Wanted
from worker.replicated_volumes.contents import Contents, new_set_aside
from worker.replicated_volumes.copying import rsync
from worker.replicated_volumes.copying.link import HELLO, Link, Offer, Order, Purpose, linked
from worker.replicated_volumes.copying.pipes import CopyFailed, pipe
from worker.replicated_volumes.copying.stamps import Stamps
from worker.replicated_volumes.grace import Grace
from worker.replicated_volumes.local import LocalVolumes, blocking, minding_room
from worker.replicated_volumes.managers import Managers
from worker.replicated_volumes.state import State, replaceable
from worker.runtime.spawn import find_program

log = logging.getLogger("shoal.volumes")

NEWER_DATA_WAIT = 120 * SECOND
"""Data newer than the state of restored managers stays in place this long, for them to adopt it."""


class Source(NamedTuple):
    """A source is the node that has a volume's current data, with its address and the generation."""

    node_id: str
    address: str
    generation: int


class CopyReceiver:
    """The receiver copies volumes to this node. Its callers hold the volume's lock."""

    def __init__(
        self, local: LocalVolumes, managers: Managers, clock: Clock, changed: Callable[[], None]
    ) -> None:
        """`changed` is called when data was set aside."""
        self._local, self._managers, self._clock, self._changed = local, managers, clock, changed
        self._grace = Grace(clock, NEWER_DATA_WAIT)

    async def make_way(self, name: str, generation: int) -> int:
        """See to it that a volume's content may be replaced: set it aside, if it may hold writes that are
        nowhere else. Return the volume's lineage. Raises ShoalError, OSError."""
        contents = await self._local.open(name)
        verdict, state = await calls.VERDICT(self._managers, Named(name)), contents.state
        stale = verdict.owner or not verdict.generation
        newer = state.role == "present" and state.generation > verdict.generation
        if stale or (newer and self._grace.lasts(name, state.generation)):
            self._changed()
            raise CopyFailed(f"this node's data of volume {name} is newer than the managers' state")
        if state.role == "present" and 0 < verdict.handed_over == state.generation:
            await blocking(contents.note, msgspec.structs.replace(state, handed_over=True))
        if self._local.running(name):
            raise CopyFailed("a container of this node uses the copy")
        if not replaceable(contents.state, verdict) and not contents.is_empty():
            await whole(self._set_aside(name, contents))  # a new assignment cancels this one at any time
        return verdict.lineage

    async def _set_aside(self, name: str, contents: Contents) -> None:
        old = new_set_aside("overtaken" if contents.state.generation else "found", self._clock.now())
        await blocking(contents.swap, await blocking(contents.stage), old, State("blank"))
        log.warning("volume %s: this node's data is not the present one, and is set aside", name)
        self._changed()

    async def show_newer(self, name: str, generation: int) -> None:
        """Set aside data that restored managers don't know of, so that users see it while the owner is away.
        What they list as a copy stays, since it takes over. Raises ShoalError, OSError."""
        verdict = await calls.VERDICT(self._managers, Named(name))
        if not verdict.listed:
            await self.make_way(name, generation)

    async def copy(self, name: str, wanted: Wanted, source: Source, purpose: Purpose) -> int:
        """Copy a volume; unless that only prepares a move, the copy becomes the content. Return the time
        (monotonic) up to which it has all writes. Raises ShoalError, OSError."""
        contents = await self._local.create(name, dict(wanted.labels))
        state = State("copy", source.generation, await self.make_way(name, source.generation))
        if not wanted.plain:
            await self._local.try_image(name)
        try:
            for still in (purpose == "last", True):
                begun = self._clock.monotonic()
                order = Order("copy", purpose, still)
                if await self._pass(name, contents, source, order, state) or purpose == "prepare":
                    return begun
        except (ShoalError, OSError) as error:
            if os.strerror(errno.ENOSPC) in str(error):
                await blocking(contents.unstage)
            raise
        raise CopyFailed("the node that has the data gives no point-in-time copy")

    async def _pass(self, name: str, contents: Contents, source: Source, order: Order, state: State) -> bool:
        """Copy once; tell whether that was of one moment."""
        if contents.storage == IMAGE:
            bases = tuple(await blocking(contents.snapshots))
            await blocking(contents.keep_snapshots, bases)
            order = msgspec.structs.replace(order, bases=bases)
        async with self._managers.copy(name, source.node_id, address=source.address) as stream:
            frames = aiter(stream)
            if await anext(frames, b"") != HELLO:
                raise CopyFailed("the node that has the content does not give it: its log says why")
            async with linked(stream, frames) as link:
                await link.send_message(order)
                offer = await link.hear(Offer)
                link.watch = minding_room(contents)
                received = await (_receive if offer.snapshot else _rsync)(link, contents, offer)
        finished = offer.whole and order.purpose != "prepare"
        if offer.snapshot:
            await blocking(contents.mark_whole, offer.snapshot)
            if finished:
                await blocking(contents.adopt, offer.snapshot, state)
            await blocking(contents.keep_snapshots, (offer.snapshot,))
        else:
            await blocking(contents.passed, received)
            if finished:
                await blocking(contents.finish, state)
        return offer.whole


async def _receive(link: Link, contents: Contents, offer: Offer) -> Stamps:
    """Take a snapshot. The command is confined to the snapshots' folder, whatever the stream says."""
    try:
        await pipe((find_program("btrfs"), "receive", "--chroot", str(contents.snapshot_folder)), link)
        await link.ended()
    except BaseException as error:
        await blocking(contents.keep_snapshots, await blocking(contents.snapshots))
        if isinstance(error, CopyFailed):
            link.check()
            await blocking(contents.check_room, 0)
            await blocking(contents.keep_snapshots, ())  # the base may be the cause: the next copy needs none
        raise
    return {}


async def _rsync(link: Link, contents: Contents, offer: Offer) -> Stamps:
    encoded = b"".join([piece async for piece in _pieces(link)])
    try:
        received = msgspec.msgpack.decode(encoded, type=Stamps)
    except msgspec.DecodeError as error:
        raise CopyFailed(f"the other node's list of files can't be read: {error}") from error
    target, like = await blocking(contents.begin, received)
    try:
        await rsync.take(link, target, like, changing=not offer.whole)
    except CopyFailed:
        link.check()
        raise
    await link.ended()
    return received


async def _pieces(link: Link) -> AsyncIterator[bytes]:
    async for piece in link:
        yield piece
    await link.ended()
