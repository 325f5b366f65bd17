"""Holds the node's CSI drivers, and runs the requests of managers and tasks on them."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.objects import CSIDriver
from cluster.protocol.csi import Attachment, Order, Outcome, Verb
from cluster.seams import SECOND, Clock
from worker.csi.errors import DriverError
from worker.runtime.mounts.mountinfo import mounted_within

if TYPE_CHECKING:  # gRPC and protobuf are imported with the first driver: most nodes have none
    from worker.csi.driver import Driver
    from worker.csi.mounts import MountPaths

PROBE_INTERVAL = 5 * SECOND


class CSIVolumes:
    """This set of CSI drivers runs one call for each volume at a time. `run` keeps probing them."""

    def __init__(self, sockets: Mapping[str, str], root: Path) -> None:
        """`sockets` maps driver names to paths. Volumes are mounted below `root`."""
        self._drivers = {name: _client(name, socket) for name, socket in sockets.items()}
        self._root = root
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    @property
    def described(self) -> tuple[CSIDriver, ...]:
        """Return the descriptions of the drivers that answer, for the managers."""
        return tuple(each.described for each in self._drivers.values() if each.described is not None)

    @property
    def names(self) -> frozenset[str]:
        """Return the names of all drivers, including those that do not answer."""
        return frozenset(self._drivers)

    def mount_points(self) -> list[Path]:
        """Return where the drivers have staged and published volumes on this node."""
        return [each for each in mounted_within(self._root) if {"staged", "published"} & {*each.parts[-3:-1]}]

    async def run(self, clock: Clock, changed: Callable[[], None]) -> None:
        """Probe the drivers until cancelled, and call `changed` when their descriptions change."""
        try:
            while True:
                before = self.described
                await asyncio.gather(*(driver.look() for driver in self._drivers.values()))
                if self.described != before:
                    changed()
                await clock.sleep(PROBE_INTERVAL)
        finally:
            self.close()

    def close(self) -> None:
        """Close the connections to the drivers."""
        for driver in self._drivers.values():
            driver.close()

    async def carry_out(self, order: Order) -> Outcome:
        """Run a manager's request on the volume's driver, and return the outcome."""
        from worker.csi import controller, mounts

        try:
            async with self._locks[order.id]:
                driver = await self._driver(order.spec.driver)
                if order.verb is not Verb.RELEASE:
                    return await controller.carry_out(driver, order)
                await mounts.release(driver, self._places(order.spec.driver, order.id), order)
                return Outcome()
        except DriverError as error:
            return Outcome(error=str(error), refused=error.refused)
        except OSError as error:
            return Outcome(error=f"volume {order.spec.name} on this node: {error}")

    async def hold(self, volume: Attachment) -> Path:
        """Publish a volume for a task and return its path. Raises DriverError, OSError."""
        from worker.csi import mounts

        async with self._locks[volume.id]:
            driver = await self._driver(volume.spec.driver)
            return await mounts.hold(driver, self._places(volume.spec.driver, volume.id), volume)

    async def _driver(self, name: str) -> "Driver":
        driver = self._drivers.get(name)
        if driver is None:
            raise DriverError(f"this node has no driver {name}: name it in csi-drivers in its daemon.json")
        if driver.described is None:
            await driver.look()  # it may just have started
        if driver.described is None:
            raise DriverError(f"driver {name} does not answer on {driver.socket}")
        return driver

    def _places(self, driver: str, id: str) -> "MountPaths":
        from worker.csi.mounts import MountPaths

        return MountPaths(self._root, driver, id)


def _client(name: str, socket: str) -> "Driver":
    from worker.csi.driver import Driver

    return Driver(name, socket)
