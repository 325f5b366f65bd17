"""Nodes with real disks, programs and managers' decisions, joined by queues instead of connections."""

import asyncio
import hashlib
import os
import random
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from pathlib import Path
from types import SimpleNamespace

import msgspec

from cluster.seams import SystemClock
from cluster.volumes.leases import Grant, Leases
from cluster.volumes.replicated import Allowed, Mounted, Replaced, Verdict, Wanted
from worker.replicated_volumes.copying.link import HELLO, Done, Order, linked
from worker.replicated_volumes.receiver import Source
from worker.replicated_volumes.volumes import ReplicatedVolumes
from worker.replicated_volumes.watchdog import ProcessWatchdog
from worker.volumes.store import VolumeStore

NAME = "data"


class End:
    """One end of a connection. It counts what it sends, and breaks after `limit` bytes."""

    def __init__(self, incoming, outgoing):
        self._incoming, self._outgoing = incoming, outgoing
        self.sent, self.limit, self.closed = 0, None, False

    def __aiter__(self):
        return self

    async def __anext__(self):
        if self.closed or (piece := await self._incoming.get()) is None:
            self.closed = True
            raise StopAsyncIteration
        return piece

    async def send(self, data):
        self.sent += len(data)
        if self.closed or (self.limit is not None and self.sent > self.limit):
            self.close()
            raise ConnectionError("gone")
        self._outgoing.put_nowait(data)
        await asyncio.sleep(0)

    def close(self):
        self._outgoing.put_nowait(None)


class Node:
    """A node's volumes, and what the managers would answer it."""

    present = True

    def __init__(self, root: Path, name: str, others: dict[str, "Node"]):
        self.root, self.name, self._others = root, name, others
        others[name] = self
        self.verdict = Verdict(generation=1, lineage=7)
        self.limit, self.received, self.capacity = None, 0, 0
        self.start()

    def start(self):
        """Begin as a shoald that has just started."""
        clock, runtime = SystemClock(), SimpleNamespace(list=list, holding_execs=nullcontext)
        self.store = VolumeStore(self.root / "volumes", clock, random.Random(1))
        self.volumes = ReplicatedVolumes(self.store, runtime, self, clock, ProcessWatchdog(self.root / "run"))
        self.local = self.volumes._local

    @property
    def contents(self):
        return self.local.contents(NAME)

    @property
    def data(self) -> Path:
        return self.contents.data

    async def ask(self, path, request, kind, *, patient=True):
        return {
            "/verdict": self.verdict,
            "/allow": Allowed(True, True),
            "/lease": Leases((Grant(NAME, 1, 0, capacity=self.capacity),)),
            "/mount": Mounted(True, generation=1, plain=True),
            "/replace": Replaced(1, plain=True, capacity=self.capacity),
        }.get(path) or kind()

    @asynccontextmanager
    async def copy(self, volume, source, *, address=""):
        there, back = asyncio.Queue(), asyncio.Queue()
        near, far = End(back, there), End(there, back)
        far.limit = self.limit

        async def serve():
            with suppress(ConnectionError):
                await self._others[source].volumes.serve(far, volume, self.name)
            far.close()

        serving = asyncio.create_task(serve())
        try:
            yield near
        finally:
            near.close()
            await serving
            self.received = far.sent

    async def own(self, *, image: bool) -> Path:
        """Make the volume here."""
        await self.local.create(NAME, {})
        if image:
            await asyncio.to_thread(self.contents.pack)
        await self.volumes.gate.own(NAME, 1)
        return self.data

    async def take(self, source: "Node", *, image: bool, purpose="renew"):
        """Copy the volume to this node."""
        await self.volumes._taking.copy(NAME, Wanted(plain=not image), Source(source.name, "", 1), purpose)

    @asynccontextmanager
    async def _ordered(self, order: Order) -> AsyncIterator:
        async with self.copy(NAME, self.name) as stream:
            assert await anext(stream) == HELLO
            async with linked(stream, stream) as link:
                await link.send_message(order)
                yield link

    async def export(self, set_aside: str = "", *, sync: bool = False) -> bytes:
        async with self._ordered(Order("export", set_aside=set_aside, sync=sync)) as link:
            pieces = [piece async for piece in link]
            await link.ended()
        return b"".join(pieces)

    async def order(self, action, archive: bytes | None = None, **fields) -> str:
        """Give an order; return the id of what it has set aside, and keep its `warnings`."""
        async with self._ordered(msgspec.convert({"action": action, **fields}, Order)) as link:
            if archive is not None:
                await link.hear(Done)
                for at in range(0, len(archive), 100_000):
                    await link.send(archive[at : at + 100_000])
                await link.end()
            done = await link.hear(Done)
            self.warnings = done.warnings
            return done.set_aside


def tree(folder: Path) -> dict[str, tuple]:
    """All that a copy must keep of a folder's files."""
    found = {}
    for path in (folder, *folder.rglob("*")):
        status = path.lstat()
        content = b""
        if stat.S_ISREG(status.st_mode):
            content = hashlib.sha256(path.read_bytes()).digest(), status.st_nlink, status.st_mtime_ns // 10**6
        elif stat.S_ISLNK(status.st_mode):
            content = os.readlink(path)
        names = os.listxattr(path, follow_symlinks=False)
        attributes = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
        found[str(path.relative_to(folder))] = (
            status.st_mode,
            status.st_uid,
            status.st_gid,
            content,
            attributes,
        )
    return found


def fill(folder: Path) -> None:
    """Put one of each kind of file there."""
    folder.chmod(0o750)
    os.chown(folder, 70, 71)
    (folder / "deep" / "er").mkdir(parents=True)
    (folder / "deep" / "er" / "odd \n name é").write_text("odd")
    (folder / "pages").write_bytes(random.Random(1).randbytes(4 << 20))
    (folder / "small").write_text("one")
    os.chown(folder / "small", 1234, 99)
    (folder / "small").chmod(0o4710)
    os.setxattr(folder / "small", "user.colour", b"green")
    os.link(folder / "small", folder / "same")
    (folder / "link").symlink_to("/etc/passwd")
    os.mkfifo(folder / "pipe")
    for path in (folder / "pages", folder / "small", folder / "deep" / "er" / "odd \n name é"):
        os.utime(path, ns=(0, 1_700_000_000_123_500_000))
