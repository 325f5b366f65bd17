"""Stops the devices of sync volumes that a stopped shoald has left. Their files stay."""

import asyncio
from collections.abc import Iterable
from pathlib import Path

from cluster.errors import Conflict, ShoalError
from worker.replicated_volumes.storage import DATA
from worker.runtime.spawn import find
from worker.sync_volumes.copy import stored
from worker.sync_volumes.drbd import Drbd

_ATTEMPTS, _PAUSE_SECONDS = 40, 0.5
"""Killed processes take a moment to let go of a file system."""


def stop_devices(folders: Iterable[Path]) -> None:
    """Stop the devices of the volumes in these folders. Their containers must have been killed.

    Raises Conflict if a device stays in use.
    """
    for folder in folders if find("drbdsetup") else ():
        known = stored(folder).minor
        for minor in _minors():  # one of another folder has another resource's name, and is not seen
            if known in (0, minor):
                asyncio.run(_stop(Drbd(folder, minor, folder / DATA)))


def _minors() -> list[int]:
    return [int(each.name.removeprefix("drbd")) for each in Path("/sys/block").glob("drbd[0-9]*")]


async def _stop(drbd: Drbd) -> None:
    for left in reversed(range(_ATTEMPTS)):
        try:
            if (await drbd.observe()).suspended:  # as for a deposed primary: no held write reaches the files
                await drbd.disconnect()
                await drbd.detach()
                await drbd.resume()
            return await drbd.down()
        except (ShoalError, OSError) as error:
            if not left:
                raise Conflict(f"{drbd.device} is still in use, at {drbd.target}: {error}") from error
        await asyncio.sleep(_PAUSE_SECONDS)
