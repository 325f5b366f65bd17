"""Runs the DNS resolver (`netplane.names.resolver`) for as long as a sandbox needs it, and keeps it current.

shoald holds the sandboxes' sockets too, but never reads them. If the resolver dies, queries wait there for
the next one.
"""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path

from cluster.cancellation import whole
from cluster.protocol.dataplane import DataplaneChanges
from netplane.model import SandboxRecord
from netplane.names.resolver.handles import Child, Predecessor, bind
from netplane.names.resolver.messages import Counts, LocalState, Update, full_batch
from netplane.names.resolver.replica import Sockets
from netplane.networks.local import LocalNetworks
from netplane.networks.records import ClusterRecords
from netplane.node.sandboxes import Sandboxes
from netplane.sandbox.resolv import HostServers

log = logging.getLogger("shoal.netplane")

LINGER_SECONDS = 10.0
"""The resolver stays this long after the last sandbox is gone: another container may be about to start."""
_FOLLOW_SECONDS = 2.0
_FIRST_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 0.5, 10.0


@dataclass
class _Running:
    """This is a resolver with what it was told, and the batches of records that it has yet to be told."""

    child: Child
    batches: list[DataplaneChanges]
    counted_before: Counts
    local: LocalState = field(default_factory=LocalState)
    sandboxes: dict[str, SandboxRecord] = field(default_factory=dict)
    sockets: dict[str, Sockets] = field(default_factory=dict)


class Resolver:
    """This class compares the node's state with what the resolver knows, and sends it the difference."""

    def __init__(
        self,
        run_dir: Path,
        namespaces: Path,
        records: ClusterRecords,
        sandboxes: Sandboxes,
        local: LocalNetworks,
        withdrawn: Collection[str],
    ) -> None:
        self._address = run_dir / "resolver.sock"
        self._namespaces = namespaces
        self._records = records
        self._sandboxes = sandboxes
        self._local = local
        self._withdrawn = withdrawn
        self._host_servers = HostServers()
        self._inherited: ClusterRecords | None = None  # until the node applies records itself
        self._predecessor = Predecessor()
        self._running: _Running | None = None
        self._wake = asyncio.Event()
        self._followed = asyncio.Event()  # is set after the next pass, and replaced as that begins
        self._counting = False
        self._ended = False  # no process or file of any resolver is left
        self._needed_at = 0.0
        self.linger_seconds = LINGER_SECONDS
        self.counts = Counts()
        """These are the queries since shoald started, as last reported."""
        self.trouble = ""
        """This says why the resolver can't be started; it is empty otherwise."""

    @property
    def pid(self) -> int:
        """Return the id of the resolver's process, or 0 while there is none."""
        return self._running.child.pid if self._running is not None else 0

    async def inherit(self, saved: DataplaneChanges | None) -> DataplaneChanges | None:
        """Find an earlier run's resolver. Return its records, which are the newest, or else the `saved`."""
        records = await self._predecessor.find(self._address) or saved
        if records is not None:
            self._inherited = ClusterRecords()
            self._inherited.apply(records)
        return records

    def sockets_of(self, record: SandboxRecord) -> Sockets | None:
        """Return the sockets at which the earlier resolver serves a sandbox; the caller owns them."""
        pair = self._predecessor.sockets.get(record.sandbox.id)
        if pair is None or pair[0].getsockname()[1] != record.dns_port:
            return None
        return self._predecessor.sockets.pop(record.sandbox.id)

    def changed(self, batch: DataplaneChanges | None = None) -> None:
        """Have the resolver follow the node's state soon. `batch`: what was just applied to the records."""
        if batch is not None:
            if self._inherited is not None:
                self._inherited, batch = None, full_batch(self._records, self._sandboxes.records.values())
            if self._running is not None:
                self._running.batches.append(batch)
        self._wake.set()

    async def follow(self, *, patiently: bool = False) -> None:
        """Wait until the resolver answers from the node's present state, or has failed to start.

        A slow resolver must not hold up the node's other work, so the wait is short unless `patiently`.
        """
        self._wake.set()
        if not self.trouble:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if patiently else _FOLLOW_SECONDS):
                    await self._followed.wait()

    def check(self) -> None:
        """Ask the resolver for its `counts` soon, even if nothing has changed. One that hangs is replaced."""
        self._counting = True
        self._wake.set()

    async def run(self) -> None:
        """Start, update, restart and end the resolver, until cancelled. Adopt all sandboxes first."""
        self._predecessor.drop_sockets()
        pause = _FIRST_PAUSE_SECONDS
        try:
            while True:
                self._wake.clear()
                followed, self._followed = self._followed, asyncio.Event()
                try:
                    await whole(self._pass())  # a stop must not leave half a handover
                    self.trouble = ""
                except OSError as error:
                    self.trouble = f"The DNS resolver can't be started, so names may not resolve: {error}"
                    log.error("%s; it is tried again in %g s", self.trouble, pause)
                finally:
                    followed.set()
                if self.trouble:
                    await asyncio.sleep(pause)
                    pause = min(2 * pause, _MAX_PAUSE_SECONDS)
                else:
                    pause = _FIRST_PAUSE_SECONDS
                    await self._rest()
        finally:
            self._followed.set()

    async def close(self) -> None:
        """Leave the resolver running for the next daemon if a sandbox needs it; otherwise end it."""
        if not self._sockets():
            await self._end()
        elif self._running is not None:
            await self._running.child.close()
        self._predecessor.close()

    async def _rest(self) -> None:
        lingering = self._running is not None and not self._running.sockets
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(self._needed_at + self.linger_seconds if lingering else None):
                await self._wake.wait()

    async def _pass(self) -> None:
        """Raises OSError if a new resolver fails."""
        now = asyncio.get_running_loop().time()
        if self._running is not None and self._running.sockets:
            self._needed_at = now
        if self._running is not None:
            try:
                await self._tell(self._running)
            except OSError as error:
                log.warning("the DNS resolver has failed (%s): replacing it", error)
                await self._kill()
        if self._sockets():
            if self._running is None:
                await self._start()
        elif not self._ended and (self._running is None or now >= self._needed_at + self.linger_seconds):
            await self._end()

    async def _start(self) -> None:
        self._ended = False
        child = Child(self._address, self._namespaces)
        child.ended.add_done_callback(lambda _: self._wake.set())
        records = full_batch(self._inherited or self._records, self._sandboxes.records.values())
        running = self._running = _Running(child, [records], self.counts)
        try:
            await self._tell(running)
            await self._tell(running, take_office=True)
        except OSError:
            await self._kill()
            raise
        await self._predecessor.retire()

    async def _kill(self) -> None:
        if self._running is not None:
            child, self._running = self._running.child, None
            child.kill()
            await child.close()

    async def _end(self) -> None:
        await self._predecessor.retire()
        self._address.unlink(missing_ok=True)
        await self._kill()
        self._ended = True

    async def _tell(self, running: _Running, *, take_office: bool = False) -> None:
        """Send what has changed. A resolver that has not taken office exits with this shoald, and leaves the
        sandboxes to its predecessor."""
        if running.child.ended.done():
            raise ConnectionResetError("it has exited")
        sandboxes, sockets, local = dict(self._sandboxes.records), self._sockets(), self._local_state()
        update = Update(
            batches=tuple(running.batches),
            local=local if local != running.local else None,
            sandboxes=tuple(each for id, each in sandboxes.items() if running.sandboxes.get(id) is not each),
            removed=tuple(running.sandboxes.keys() - sandboxes.keys()),
            closed=tuple(id for id, pair in running.sockets.items() if sockets.get(id) != pair),
            opened=tuple(id for id, pair in sockets.items() if running.sockets.get(id) != pair),
            listener=take_office,
        )
        if update == Update() and not self._counting:
            return
        running.batches, running.local = [], local
        running.sandboxes, running.sockets, self._counting = sandboxes, sockets, False
        with contextlib.ExitStack() as opened:
            # Copies, because a sandbox may be removed while the update is under way.
            sent: list[socket.socket] = [
                opened.enter_context(each.dup()) for id in update.opened for each in sockets[id]
            ]
            if update.listener:
                sent.append(opened.enter_context(bind(self._address)))
            counts = await running.child.tell(update, [each.fileno() for each in sent])
        before = running.counted_before
        self.counts = Counts(before.answered + counts.answered, before.forwarded + counts.forwarded)

    def _sockets(self) -> dict[str, Sockets]:
        records = self._sandboxes.records
        return {
            id: (handles.dns_udp, handles.dns_tcp)
            for id, handles in self._sandboxes.handles.items()
            if handles.dns_udp is not None and handles.dns_tcp is not None and records[id].dns_port
        }

    def _local_state(self) -> LocalState:
        return LocalState(
            network_names={id: each.name for id, each in self._local.all().items()},
            bridges=tuple(self._local.segments()),
            host_servers=self._host_servers.current(),
            outside_servers=frozenset(map(str, self._local.name_servers)),
            withdrawn=frozenset(self._withdrawn),
            teams=frozenset((self._inherited or self._records).teams or self._records.teams),
        )
