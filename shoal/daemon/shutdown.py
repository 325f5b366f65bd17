"""Stops a node's containers in order when its machine stops, while there still is a network.

Each as at any other stop: out of traffic, pre-stop hook, stop signal, grace period. Only tasks that others
depend on wait (worker.agent.halt_order). Then the volumes that depend on other machines are unmounted.
Nothing starts any more.
"""

import asyncio
import logging
from collections.abc import Iterable
from pathlib import Path

from cluster.seams import SECOND
from cluster.spec.effective import stop_grace_period
from cluster.values.container_ids import container_id
from shoal.daemon.swarm.parts import SwarmParts
from worker import syscalls
from worker.agent.halt_order import longest_wait
from worker.containers.containers import Containers

log = logging.getLogger("shoal.daemon")

MARGIN = 30 * SECOND
"""What outlasts its grace period by this long can't be killed: it waits for a disk or a file server."""
UNMOUNT_SECONDS = 60.0


def time_limit(grace_periods: Iterable[int]) -> float | None:
    """Return how many seconds to wait for containers with these grace periods (ns); None: without limit."""
    periods = [0, *grace_periods]
    return None if min(periods) < 0 else (max(periods) + MARGIN) / SECOND


async def shut_down(swarm: SwarmParts, standalone: Containers) -> None:
    """Stop all containers, then unmount their volumes. Sync volumes stop with their loop, afterwards."""
    log.info("the machine stops: stopping all containers")
    engine, tasks = swarm.engine, [task for task, _ in swarm.agents.tasks]
    swarm.floating.hand_over()
    swarm.volumes.stop_with_daemon()
    periods = [config.stop_grace_ns for config, state in engine.runtime.list() if state.running]
    periods += [
        longest_wait(task) + stop_grace_period(spec) for task in tasks if (spec := task.spec.container_spec)
    ]
    try:
        async with asyncio.timeout(time_limit(periods)):
            await asyncio.gather(
                standalone.halt(but={container_id(task.id) for task in tasks}), swarm.agents.halt()
            )
    except TimeoutError:
        left = [config.name for config, state in engine.runtime.list() if state.running]
        log.error("containers could not be stopped", extra={"containers": left})
    mounted = [volume.path for volume in engine.volumes.all() if volume.mount_options]
    await asyncio.gather(*map(_unmount, [*mounted, *engine.csi.mount_points()]))


async def _unmount(path: Path) -> None:
    try:
        await asyncio.wait_for(asyncio.to_thread(syscalls.unmount, str(path)), UNMOUNT_SECONDS)
    except OSError as error:
        log.warning("%s is not unmounted: %s", path, str(error) or "it does not answer")
