"""Tracks the host's subnets for the managers, so that no cluster network overlaps them."""

import asyncio
import logging
import time
from collections.abc import Callable

from cluster.objects import NodeSubnet
from netplane.errors import NetworkError
from netplane.networks.host_subnets import read_subnets

log = logging.getLogger("shoal.netplane")

_LOOK_SECONDS = 10.0


class HostSubnets:
    """This class holds the host's connected and routed subnets."""

    def __init__(self, changed: asyncio.Event) -> None:
        """Args: changed: is set when `found` changes."""
        self._changed = changed
        self.found: tuple[NodeSubnet, ...] = ()

    async def look(self) -> float:
        """Read the host's subnets again, and return the CPU seconds that it took."""

        def look() -> tuple[tuple[NodeSubnet, ...], float]:
            began = time.thread_time()
            return read_subnets(), time.thread_time() - began

        subnets, took = await asyncio.to_thread(look)
        if subnets != self.found:
            self.found = subnets
            self._changed.set()
        return took

    async def follow(self, in_cluster: Callable[[], bool]) -> None:
        """Read the subnets periodically while the node is in a cluster, until cancelled."""
        while True:
            took = 0.0
            try:
                if in_cluster():
                    took = await self.look()
            except NetworkError as error:
                log.warning("this node's subnets can't be read, and will be tried again: %s", error)
            # With a million routes a look takes seconds.
            await asyncio.sleep(max(_LOOK_SECONDS, 100 * took))
