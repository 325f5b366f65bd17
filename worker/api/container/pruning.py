"""POST /containers/prune removes every stopped container that matches the filters.

Those of tasks are left to their services, which keep them for their logs. A build removes its own.
"""

import asyncio
from typing import Any

from aiohttp import web

from cluster.api.request import parse_filters
from cluster.cancellation import whole
from cluster.errors import ShoalError
from cluster.seams import SystemClock
from worker.containers.containers import Containers
from worker.engine import Engine
from worker.volumes.store import size_of

_FILTERS = {"until", "label", "label!"}


async def pruned(engine: Engine, containers: Containers, request: web.Request) -> dict[str, Any]:
    """Remove the matching stopped containers and return the response body."""
    wanted = parse_filters(request, _FILTERS)
    before = wanted.until(SystemClock().now())
    removed, freed = [], 0
    for config, state in list(engine.runtime.list()):
        if not config.record or config.build_step or state.running or not wanted.labels(config.labels):
            continue
        if containers.restarting(config.id) or (before is not None and config.created_at >= before):
            continue
        size = await asyncio.to_thread(size_of, engine.runtime.upper(config.id))
        try:
            await whole(containers.remove(config.id))
        except ShoalError:
            continue  # it was started meanwhile, or removed by somebody else
        removed.append(config.id)
        freed += size
    engine.events.tell("container", "prune", "", {"reclaimed": str(freed)})
    return {"ContainersDeleted": removed or None, "SpaceReclaimed": freed}
