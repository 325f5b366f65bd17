"""Writes the node descriptions that agents report to the store, the newest of each node."""

import asyncio
import logging
from functools import partial

from cluster.errors import ShoalError
from cluster.objects import NodeDescription
from cluster.seams import MILLISECOND, Clock
from manager.dispatcher.registration import describe
from manager.store import OVERTAKEN, Store

log = logging.getLogger("shoal.dispatcher")

RETRY_AFTER = 250 * MILLISECOND


class DescriptionWriter:
    """The writer queues descriptions from sessions, and `run` stores them. Each leader's term has one."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._waiting: dict[str, NodeDescription] = {}
        self._arrived = asyncio.Event()

    def take(self, node_id: str, description: NodeDescription) -> None:
        """Queue a node's description for writing."""
        self._waiting[node_id] = description
        self._arrived.set()

    async def run(self) -> None:
        """Write the queued descriptions one by one until cancelled."""
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            while self._waiting:
                node_id = next(iter(self._waiting))
                description = self._waiting.pop(node_id)
                try:
                    await self._store.update_retrying(
                        partial(describe, node_id=node_id, description=description)
                    )
                except OVERTAKEN as error:
                    log.info("description not written yet", extra={"node": node_id, "reason": str(error)})
                    self._waiting.setdefault(node_id, description)
                    await self._clock.sleep(RETRY_AFTER)
                except ShoalError as error:
                    log.error("a description was refused", extra={"node": node_id, "reason": str(error)})
