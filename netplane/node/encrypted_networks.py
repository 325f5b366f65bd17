"""Keeps the WireGuard tunnels of the node's encrypted networks up to date."""

import asyncio
import contextlib
from collections.abc import Callable

from cluster.objects import NodeEncryption
from netplane.encryption.tunnels import Encryption, TunnelEndpoint
from netplane.kernel.links import Link
from netplane.kernel.netlink.route_events import Changes
from netplane.networks.overlay import Tunnel
from netplane.networks.records import ClusterRecords
from netplane.node.shared import Shared

# Between two looks at the tunnels: while handshakes are awaited, at most, and otherwise.
_HANDSHAKE_SECONDS, _MAX_SECONDS, _TEND_SECONDS = 0.25, 2.5, 10.0


class EncryptedNetworks:
    """This class reconciles the tunnels, and does nothing while the node is in no cluster."""

    def __init__(self, shared: Shared, encryption: Encryption, changed: asyncio.Event) -> None:
        """Args: changed: is set when `report` changes."""
        self._work = shared.work
        self._records = shared.records
        self._overlays = shared.overlays
        self._encryption = encryption
        self._changed = changed
        self._end: TunnelEndpoint | None = None
        self._handshaking = asyncio.Event()

    @property
    def report(self) -> NodeEncryption:
        """Return the encryption status for the managers."""
        return self._encryption.report

    def join(self, tunnel: Tunnel) -> None:
        """Set the node's tunnel endpoint, now that it has joined a cluster or has another address."""
        if self._end is not None:
            self._handshaking.set()
        self._end = TunnelEndpoint(tunnel.node_id, tunnel.port, tunnel.mtu)

    def leave(self) -> None:
        """Clear the node's tunnel endpoint, now that it has left its cluster."""
        self._end = None

    async def apply(self) -> None:
        """Reconcile the tunnels with the records, before anything is sent through them."""
        await self._follow(self._encryption.apply)

    async def look(self) -> None:
        """Check the handshakes, and repair what broke."""
        await self._follow(self._encryption.look)

    async def restore(self) -> None:
        """Restore the devices and routes that others changed."""
        await self._follow(self._encryption.restore)

    async def flaw(self, changes: Changes, read: Callable[[int], Link | None]) -> str:
        """Describe how others changed the tunnels; return "" if they are intact."""
        return await self._work.run(self._encryption.flaw, changes, read) if self._encryption.active else ""

    async def tend(self) -> None:
        """Check the tunnels periodically, until cancelled."""
        pause = _HANDSHAKE_SECONDS
        while True:
            if self._encryption.pending:
                await asyncio.sleep(pause)
            else:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_TEND_SECONDS):
                        await self._handshaking.wait()
                self._handshaking.clear()
            before = self._encryption.report
            async with self._work.lock:
                await self.look()
            # A peer that is down may not answer for days.
            same = self._encryption.report == before
            pause = min(1.2 * pause, _MAX_SECONDS) if same else _HANDSHAKE_SECONDS

    async def _follow(self, step: Callable[[TunnelEndpoint, ClusterRecords, set[int]], None]) -> None:
        if self._end is None:
            return
        before = self._encryption.report
        await self._work.run(step, self._end, self._records, self._overlays.encrypted())
        if self._encryption.report != before:
            self._changed.set()
        if self._encryption.pending:
            self._handshaking.set()
