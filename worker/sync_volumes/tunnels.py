"""Keeps the tunnels of sync volumes for whichever id the node has at present."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from cluster.errors import Unavailable
from cluster.volumes.sync import Twin
from netplane.encryption.volume_tunnels import Ends, VolumeTunnels, remove_all
from worker.sync_volumes.threads import blocking

Place = Callable[[], tuple[str, int] | None]
"""This returns the node's id and the cluster's data path port; None outside of a cluster."""
_RECHECK_SECONDS = 15.0
"""What the kernel has confirmed is believed for this long: a busy volume has many rounds a second."""


class Tunnels:
    """Tunnels has a device while any volume needs it. Methods raise ShoalError."""

    def __init__(self, place: Place, carry: Callable[[bool], Awaitable[None]]) -> None:
        """`carry` tells the network plane whether the tunnels' port is in use."""
        self._place, self._carry = place, carry
        self._users: set[str] = set()
        self._lock = asyncio.Lock()
        self._made: tuple[tuple[str, int], VolumeTunnels] | None = None
        self._inherited = False
        self._key, self._key_until = "", 0.0
        self._opened: dict[int, tuple[Twin, float]] = {}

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
        made = await self._present()
        async with self._lock:
            if not self._key or self._key_until <= _now():
                self._key, self._key_until = await blocking(made.key), _now() + _RECHECK_SECONDS
            return self._key

    async def open(self, volume: str, minor: int, twin: Twin) -> Ends:
        """Make or repair a volume's tunnel."""
        self._users.add(volume)
        ends = await blocking((await self._present()).open, minor, twin)
        self._opened[minor] = twin, _now() + _RECHECK_SECONDS
        return ends

    async def repair(self, volume: str, minor: int, twin: Twin) -> None:
        """Open a tunnel again, unless that was just done. A firewall's reload may have harmed it."""
        known, until = self._opened.get(minor, (None, 0.0))
        if known != twin or until <= _now():
            await self.open(volume, minor, twin)

    async def drop(self, minor: int) -> None:
        """Remove a volume's tunnel."""
        self._opened.pop(minor, None)
        async with self._lock:  # another volume may be removing the device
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
                self._key, self._opened = "", {}
                await blocking(remove_all)
                await self._carry(False)
                self._inherited = False


def _now() -> float:
    return asyncio.get_running_loop().time()
