"""Runs the loops of a node's sync volumes, and lets containers start only on mounted ones."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, suppress

from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.objects import SetAside
from cluster.seams import SECOND, Clock
from cluster.volumes.replicated import MIN_SIZE
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.managers import Managers
from worker.sync_volumes.devices import Files
from worker.sync_volumes.tunnels import Tunnels
from worker.sync_volumes.volume import SyncVolume

log = logging.getLogger("shoal.volumes")

MOUNT_TIMEOUT_SECONDS = 60.0
MAX_REPORTS = 3
"""So many reports are under way at once. With more, a busy leader would answer each after its timeout."""
_SHUTDOWN_SECONDS = 22.0
"""This is less than systemd waits for shoald."""


class SyncVolumes:
    """This class implements `worker.replicated_volumes.mirrors.Mirrors`."""

    def __init__(
        self,
        local: LocalVolumes,
        managers: Managers,
        tunnels: Tunnels,
        changed: Callable[[], None],
        clock: Clock,
    ) -> None:
        self._local, self._managers, self._changed, self._clock = local, managers, changed, clock
        self._tunnels = tunnels
        tunnels.adopt(each.name for each in local.all() if local.is_sync(each.name))
        self._volumes: dict[str, SyncVolume] = {}
        self._new: asyncio.Queue[SyncVolume] = asyncio.Queue()
        self._reporting = asyncio.Semaphore(MAX_REPORTS)

    async def run(self) -> None:
        """Keep the copies until cancelled. The devices outlive shoald, but not the machine's shutdown."""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    volume = await self._new.get()
                    group.create_task(self._keep(volume), name=f"sync volume {volume.name}")
        finally:
            if self._local.machine_stops:
                await asyncio.gather(*map(self._shut_down, self._volumes.values()))

    async def _keep(self, volume: SyncVolume) -> None:
        await volume.run()
        del self._volumes[volume.name]

    async def _shut_down(self, volume: SyncVolume) -> None:
        """Stop a device while there is a network: without one, unmounting it would hang."""
        try:
            async with asyncio.timeout(_SHUTDOWN_SECONDS):
                while volume.copy.observed.up:
                    with suppress(ShoalError):
                        await volume.stop()
                    await self._clock.sleep(SECOND // 5)
        except OSError as error:
            log.warning("volume %s is not stopped: %s", volume.name, str(error) or "it is still in use")

    def _volume(self, name: str) -> SyncVolume:
        if name not in self._volumes:
            parts = self._local, self._managers, self._tunnels, self._changed, self._clock
            self._volumes[name] = SyncVolume(name, *parts, self._reporting)
            self._new.put_nowait(self._volumes[name])
        return self._volumes[name]

    def follow(self, names: Collection[str]) -> None:
        """Report on these volumes now, and from now on."""
        for name in names:
            self._volume(name).wake.set()

    def include(self, names: Collection[str]) -> None:
        """Begin to report on those of these volumes that are not followed yet."""
        for name in names:
            self._volume(name)

    def folder(self, name: str, labels: Collection[tuple[str, str]]) -> None:
        """Make a volume's folder; the first order gives it its size. Raises ShoalError, OSError."""
        self._volume(name).home.make(dict(labels), MIN_SIZE)

    def usable(self, name: str) -> bool:
        """Tell whether this node is a volume's primary, and has it mounted."""
        return name in self._volumes and self._volumes[name].usable

    async def mounted(self, name: str) -> None:
        """Return once a volume is usable. Raises ShoalError if it does not become so soon."""
        if not self._managers.present:
            raise Conflict(f"volume {name} has replication=sync, which works only in a cluster")
        volume = self._volume(name)
        volume.wake.set()
        try:
            async with asyncio.timeout(MOUNT_TIMEOUT_SECONDS):
                while not volume.usable:
                    volume.progress.clear()
                    await volume.progress.wait()
        except TimeoutError:
            why = volume.trouble or "the managers don't answer, or have made another node its primary"
            raise Unavailable(f"volume {name} is not mounted on this node: {why}") from None

    @asynccontextmanager
    async def serving(self, name: str) -> AsyncIterator[None]:
        """Wait like `mounted`, and keep the volume mounted for the block."""
        await self.mounted(name)
        volume = self._volumes[name]
        volume.copy.holds += 1
        try:
            yield
        finally:
            volume.copy.holds -= 1
            volume.wake.set()

    def fenced(self, name: str, container: str) -> str:
        """Say why a container was killed, if that was for this volume; else ""."""
        if name in self._volumes and container in self._volumes[name].copy.killed:
            return f"killed, since its node is no longer the primary of volume {name}, or its disk has failed"
        return ""

    def set_aside(self, name: str) -> tuple[SetAside, ...]:
        """Return what this node has set aside of a volume, unpacked or not. This blocks."""
        contents = self._local.contents(name)
        by_id = {each.id: each for each in (*Files(contents.data.parent).asides(), *contents.set_aside())}
        return tuple(by_id[id] for id in sorted(by_id))

    async def remove(self, name: str) -> None:
        """Stop a volume's device and delete its files, for a user. Raises ShoalError, OSError."""
        await self._volume(name).remove()
