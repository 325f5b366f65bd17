"""Parses stop signals, and waits for a container to exit within its grace period."""

import asyncio
import logging

from cluster.cancellation import cancel_and_wait
from cluster.errors import InvalidArgument
from cluster.seams import Clock
from worker.runtime.process import signal_number
from worker.runtime.table import ContainerTable, Entry

log = logging.getLogger("shoal.runtime")

KILL = 9


def parse_signal(name: str) -> int:
    """Return a signal's number. Raises InvalidArgument for an unknown one."""
    try:
        return signal_number(name)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None


async def ends_within(table: ContainerTable, entry: Entry, grace_ns: int, clock: Clock) -> bool:
    """Return whether the container exits within the grace period (ns; negative: no limit)."""
    ended = asyncio.ensure_future(table.ended(entry))
    if grace_ns < 0:
        await ended
        return True
    bound = asyncio.ensure_future(clock.sleep(grace_ns))
    try:
        await asyncio.wait({ended, bound}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        in_time = ended.done()
        await cancel_and_wait(ended, bound)
    if not in_time:
        log.info("container did not end in time", extra={"container": entry.config.id})
    return in_time
