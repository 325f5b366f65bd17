"""A node carries out the orders that read volumes: for a backup in layers, and for an export as one
archive."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from cluster.cancellation import race
from cluster.errors import Conflict, ShoalError
from cluster.seams import Clock
from cluster.volumes.capture import Captured, Group, Step, Stream
from cluster.volumes.marks import Verdict
from cluster.volumes.replicated import DRIVER
from worker.replicated_volumes.capture.child import Send
from worker.replicated_volumes.capture.groups import groups_on
from worker.replicated_volumes.capture.members import END
from worker.replicated_volumes.capture.session import Output, Session, Subject
from worker.replicated_volumes.copying.link import BROKEN, Done, Link, LinkBroken, Order
from worker.replicated_volumes.copying.pipes import CopyFailed, WriterStarted
from worker.replicated_volumes.local import LocalVolumes, blocking
from worker.replicated_volumes.own_disks.restore import files_of
from worker.replicated_volumes.ownership import Ownership
from worker.replicated_volumes.point_in_time import PointInTimeViews
from worker.volumes import claimed, refill
from worker.volumes.folder_identity import FolderIdentity, identity_of
from worker.volumes.places import place_of


class Captures:
    """This class serves one order. Without `ownership` it reads only local volumes."""

    def __init__(
        self, local: LocalVolumes, moments: PointInTimeViews, clock: Clock, ownership: Ownership | None = None
    ) -> None:
        self._local, self._moments, self._clock, self._ownership = local, moments, clock, ownership
        self._culprit = ""

    async def groups(self, link: Link, name: str, order: Order) -> Done:
        """Say how the volumes that the manager names must be grouped."""
        await link.send_message(await groups_on(self._local, (await link.hear(Group)).volumes))
        return Done()

    async def in_layers(self, link: Link, name: str, order: Order) -> Done:
        """Send a group of volumes as they are at one moment, or else as close to that as possible."""
        group, output = await link.hear(Group), _Layers(link)
        try:
            results = await _while_heard(link, self._capture(group.volumes, output))
        except (ShoalError, OSError):
            if not output.is_sending:
                with suppress(OSError):
                    await link.send_message(Step("failed", self._culprit))
            raise
        await link.send_message(Step("done", results=tuple(results)))
        return Done()

    async def as_archive(self, link: Link, name: str) -> None:
        """Send a tar of a volume as it is at one moment. It lacks its end unless it is of one moment."""
        (captured,) = await _while_heard(link, self._capture((name,), _Archive(link)))
        if captured.inconsistent:
            raise CopyFailed(f"volume {name} can't be read as of one moment: {captured.inconsistent}")
        await link.send(END)

    async def _capture(self, names: tuple[str, ...], output: Output) -> list[Captured]:
        async with AsyncExitStack() as stack:
            subjects = []
            for self._culprit in names:
                subjects.append(await stack.enter_async_context(self._opened(self._culprit)))
            session = Session(self._local, self._moments, self._clock, subjects, output)
            try:
                return await session.run()
            finally:
                self._culprit = session.culprit

    @asynccontextmanager
    async def _opened(self, name: str) -> AsyncIterator[Subject]:
        """Yield a volume. Raises at the end if its folder was replaced or moved away meanwhile."""
        async with AsyncExitStack() as stack:
            if self._ownership is not None and self._local.driver(name) in (DRIVER, ""):
                await self._ownership.confirm(name)
                contents = await self._ownership.present(name)
                subject = Subject(name, contents.data, contents)
            else:
                subject = Subject(name, await self._local_folder(name, stack))
            folder, is_snapshot = subject.folder, subject.image is not None
            before = await blocking(_identity, folder)
            yield subject
            if not is_snapshot and await blocking(_identity, folder) != before:
                self._culprit = name
                raise WriterStarted("its data was replaced or moved while it was read")

    async def _local_folder(self, name: str, stack: AsyncExitStack) -> Path:
        store = self._local.store
        if (volume := store.get(name)).unusable:
            raise Conflict(volume.damage)
        if (place := place_of(store, name)) is None:
            raise Conflict(f"volume {name} of this node is not a plain local volume")
        await blocking(refill.make_whole, store, name)
        if not self._local.running(name):
            verdict = await blocking(claimed.check, store, place)
            # An archive without the data would become the latest backup.
            if verdict in (Verdict.UNMOUNTED, Verdict.BLANK, Verdict.UNMARKED):
                raise CopyFailed(f"volume {name} {verdict}")
        # The volume's own mount goes with its last container, so it is used only if it shows another disk.
        folder = await stack.enter_async_context(files_of(store, place))
        is_same = await blocking(lambda: _identity(folder) == _identity(volume.path))
        return folder if is_same or not self._local.running(name) else volume.path


class _Layers:
    is_flat = False

    def __init__(self, link: Link) -> None:
        self._link = link
        self.is_sending = False

    async def earlier_index(self, volume: str) -> AsyncIterator[bytes]:
        await self._link.send_message(Step("earlier", volume))
        async for piece in self._link:
            yield piece
        await self._link.ended()

    @asynccontextmanager
    async def stream(self, volume: str, kind: Stream) -> AsyncIterator[Send]:
        async def send(piece: bytes) -> None:
            if not self.is_sending:
                self.is_sending = True
                await self._link.send_message(Step(kind, volume))
            await self._link.send(piece)

        yield send
        if self.is_sending:
            if kind != "index":
                await self._link.send(END)
            await self._link.end()
            self.is_sending = False


class _Archive:
    is_flat = True

    def __init__(self, link: Link) -> None:
        self._link = link

    async def earlier_index(self, volume: str) -> AsyncIterator[bytes]:
        nothing: tuple[bytes, ...] = ()
        for piece in nothing:
            yield piece

    @asynccontextmanager
    async def stream(self, volume: str, kind: Stream) -> AsyncIterator[Send]:
        yield self._link.send


async def _while_heard(link: Link, work: Coroutine[Any, Any, list[Captured]]) -> list[Captured]:
    task = asyncio.ensure_future(work)
    if await race(task, link.keep_alive()):  # which ends when the reader is gone
        raise LinkBroken(BROKEN)
    return task.result()


def _identity(folder: Path) -> tuple[int, FolderIdentity] | None:
    with suppress(FileNotFoundError):
        return folder.stat().st_dev, identity_of(folder)
    return None
