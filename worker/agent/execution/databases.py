"""Looks for databases in a running task's guarded data, its writable layer, and what replicas would share."""

import asyncio

from cluster.errors import NotFound
from cluster.extensions.keep_files import is_keeping
from cluster.objects import Task
from cluster.seams import SECOND, Clock
from cluster.values.container_ids import container_id
from cluster.volumes.databases import (
    EMBEDDED,
    LOOSE,
    WRITTEN,
    common_data,
    guarded_data,
    may_have_loose_databases,
    with_databases,
)
from worker.model.container import ContainerStatus
from worker.runtime.oci import OCIRuntime
from worker.volumes.databases import databases_of
from worker.volumes.foreign import probed
from worker.volumes.layer_databases import search_layer

MAX_INTERVAL = 60 * SECOND
LAYER_DELAY = 5 * SECOND
"""A task without data is first searched this late, which spares a node that starts many tasks at once."""
_SERVICE = "com.docker.swarm.service.id"


async def present_databases(runtime: OCIRuntime, task: Task) -> dict[str, str] | None:
    """Return the findings for `with_databases`, or None if the task's container does not run."""
    identifier = container_id(task.id)
    if not _runs(runtime, identifier):
        return None
    try:
        found = await _in_mounts(runtime, task)
    except OSError:  # the container's cgroup was removed meanwhile
        return None
    if may_have_loose_databases(task):
        layer = await asyncio.to_thread(search_layer, runtime.upper(identifier))
        found |= {LOOSE + folder: name for folder, name in layer.databases.items()}
        if layer.written and is_keeping(task):
            found[WRITTEN] = layer.written
    return found if _runs(runtime, identifier) else None


async def _in_mounts(runtime: OCIRuntime, task: Task) -> dict[str, str]:
    """Return the servers by the sources of a running task's mounts. Raises OSError."""
    identifier, common = container_id(task.id), {each.source for each in common_data(task)}
    if not (sources := common | {each.source for each in guarded_data(task)}):
        return {}
    config, (cgroups, path) = runtime.get(identifier)[0], runtime.cgroup(identifier)
    neighbours = [
        other
        for other, state in runtime.list()
        if other.labels.get(_SERVICE, task.service_id) != task.service_id
        and (state.running or state.status is ContainerStatus.CREATED)
    ]
    found = await probed(lambda: databases_of(config, sources, cgroups.processes(path), neighbours))
    # An embedded database matters only where others may write it too.
    return {source: name for source, name in found.items() if name != EMBEDDED or source in common}


async def new_databases(runtime: OCIRuntime, clock: Clock, task: Task) -> dict[str, str]:
    """Look at growing intervals, until the databases differ from those in the task's status."""
    interval = SECOND
    if not common_data(task) and not guarded_data(task):
        await clock.sleep(LAYER_DELAY)
        interval = LAYER_DELAY
    while True:
        found = await present_databases(runtime, task)
        if found is not None and with_databases(task.status, found) != task.status:
            return found
        await clock.sleep(interval)
        interval = min(2 * interval, MAX_INTERVAL)


def _runs(runtime: OCIRuntime, identifier: str) -> bool:
    try:
        return runtime.get(identifier)[1].running
    except NotFound:
        return False
