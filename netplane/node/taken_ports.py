"""Tracks the routing mesh's ports that a program or container of this host had first."""

import asyncio
import logging

from cluster.objects import TakenPort
from netplane.balancing.mesh_ports import MeshPorts
from netplane.errors import NetworkError
from netplane.node.shared import Shared

log = logging.getLogger("shoal.netplane")

LOOK_SECONDS = 5.0  # between looks at ports that others have


class TakenPorts:
    """This class polls the taken ports, so that a service gets its port as soon as it is free."""

    def __init__(self, shared: Shared, mesh_ports: MeshPorts, changed: asyncio.Event) -> None:
        """Args: changed: is set when `ports` changes."""
        self._work = shared.work
        self._balancers = shared.balancers
        self._mesh_ports = mesh_ports
        self._changed = changed
        self._looking = False
        self.ports: tuple[TakenPort, ...] = ()

    def follow(self) -> None:
        """Update the taken ports after the routing mesh changed, and poll while any is taken."""
        if self._mesh_ports.taken != self.ports:
            self.ports = self._mesh_ports.taken
            self._changed.set()
        if self._mesh_ports.unsettled and not self._looking:
            self._looking = True
            self._work.later(self._look_often())

    def look_soon(self) -> None:
        """Recheck the taken ports, after a container released a published port."""
        if self._mesh_ports.unsettled:
            self._work.later(self._look())

    async def _look_often(self) -> None:
        try:
            while self._mesh_ports.unsettled:
                await asyncio.sleep(LOOK_SECONDS)
                await self._look()
        finally:
            self._looking = False

    async def _look(self) -> None:
        async with self._work.lock:
            try:
                await self._work.run(self._balancers.look_at_taken)
            except NetworkError as error:
                log.warning("host ports that others use can't be checked, and will be tried again: %s", error)
            self.follow()
