"""This module keeps the tunnels of sync volumes for whichever id the node has at present."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from cluster.errors import Unavailable
from cluster.volumes.sync import Twin
from netplane.encryption.volume_tunnels import Ends, VolumeTunnels, remove_all
from worker.sync_volumes.threads import blocking

Place = Callable[[], tuple[str, int] | None]
"""This returns the node's id and the cluster's data path port; None outside of a cluster."""


class Tunnels:
    """Tunnels has a device while any volume needs it. Methods raise ShoalError."""

    def __init__(self, place: Place, carry: Callable[[bool], Awaitable[None]]) -> None:
        """`carry` tells the network plane whether the tunnels' port is in use."""
        self._place, self._carry = place, carry
        self._users: set[str] = set()
        self._lock = asyncio.Lock()
        self._made: tuple[tuple[str, int], VolumeTunnels] | None = None
        self._inherited = False

    def adopt(self, volumes: Iterable[str]) -> None:
        """Note the volumes for which an earlier shoald may have left tunnels."""
        self._users.update(volumes)
        self._inherited = bool(self._users)

    async def _present(self) -> VolumeTunnels:
        if (place := self._place()) is None:
            raise Unavailable("this node is in no cluster")
        if self._made is not None and self._made[0] != place:
            await self._close()
        async with self._lock:
            if self._made is None:
                await self._carry(True)
                self._made = place, VolumeTunnels(*place)
            return self._made[1]

    async def key(self, volume: str) -> str:
        """Return the node's public key, which lasts until all volumes that asked are released."""
        self._users.add(volume)
        return await blocking((await self._present()).key)

    async def open(self, minor: int, twin: Twin) -> Ends:
        """Make or repair a volume's tunnel."""
        return await blocking((await self._present()).open, minor, twin)

    async def drop(self, minor: int) -> None:
        """Remove a volume's tunnel."""
        if self._made is not None:
            await blocking(self._made[1].drop, minor)
        elif self._inherited and (place := self._place()) is not None:
            await blocking(VolumeTunnels(*place).drop, minor)

    async def release(self, volume: str) -> None:
        """Remove the device if no other volume needs it."""
        self._users.discard(volume)
        if not self._users:
            await self._close()

    async def _close(self) -> None:
        """Remove the device, whichever shoald has made it, under whichever node id."""
        async with self._lock:
            if self._made is not None or self._inherited:
                self._made, self._inherited = None, True  # a failure leaves it to the next call
                await blocking(remove_all)
                await self._carry(False)
                self._inherited = False
