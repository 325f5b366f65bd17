"""Reports requests for services that are scaled to zero, so that the leader activates them."""

import logging
from collections.abc import Awaitable, Callable, Collection

from cluster.errors import ShoalError
from cluster.protocol.messages import Visited
from cluster.seams import SECOND, Clock
from worker.agent.find_leader import Channel, SessionClosed

log = logging.getLogger("shoal.agent.visits")

RequestedServices = Callable[[], Awaitable[Collection[str]]]
"""A callback like `NetPlane.visited` returns the services that clients requested."""
REPORT_INTERVAL = SECOND


async def tell_visits(channel: Channel, look: RequestedServices, clock: Clock) -> None:
    """Report requested services until the session closes. A lost report is harmless: clients retry."""
    while True:
        try:
            if services := await look():
                await channel.send(Visited(services=tuple(sorted(services))))
        except SessionClosed:
            return  # the session's own loop reports it
        except (ShoalError, OSError) as error:
            log.warning(
                "can't read the requests for services that are scaled to zero", extra={"reason": str(error)}
            )
        await clock.sleep(REPORT_INTERVAL)
