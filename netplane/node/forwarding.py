"""A host may become a router while shoald runs. The kernel reports nothing if forwarding is on already."""

import asyncio
import logging

from netplane.errors import NetworkError
from netplane.kernel.host_sysctls import HostSysctls
from netplane.node.shared import Shared

log = logging.getLogger("shoal.netplane")

LOOK_SECONDS = 10.0


async def follow_host(shared: Shared, sysctls: HostSysctls) -> None:
    """Keep the rules for forwarding in line with the host's configuration. Never returns."""
    while True:
        await asyncio.sleep(LOOK_SECONDS)
        try:
            async with shared.work.lock:
                await shared.work.run(sysctls.look_again)
                await shared.work.run(shared.balancers.host.forward)
        except NetworkError as error:
            log.warning("the rules for forwarding follow later: %s", error)
