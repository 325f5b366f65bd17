"""Looks for databases in a running task's guarded data, and in what it would share with other replicas."""

from cluster.errors import NotFound
from cluster.objects import Task
from cluster.seams import SECOND, Clock
from cluster.volumes.databases import EMBEDDED, common_data, guarded_data, with_databases
from worker.model.container import ContainerStatus
from worker.model.task_ids import container_id
from worker.runtime.oci import OCIRuntime
from worker.volumes.databases import databases_of
from worker.volumes.foreign import probed

MAX_INTERVAL = 60 * SECOND
_SERVICE = "com.docker.swarm.service.id"


async def present_databases(runtime: OCIRuntime, task: Task) -> dict[str, str] | None:
    """Return the servers by the sources of their mounts, or None if the task's container does not run."""
    identifier, common = container_id(task.id), {each.source for each in common_data(task)}
    sources = common | {each.source for each in guarded_data(task)}
    if not _runs(runtime, identifier):
        return None
    config, (cgroups, path) = runtime.get(identifier)[0], runtime.cgroup(identifier)
    neighbours = [
        other
        for other, state in runtime.list()
        if other.labels.get(_SERVICE, task.service_id) != task.service_id
        and (state.running or state.status is ContainerStatus.CREATED)
    ]
    try:
        found = await probed(lambda: databases_of(config, sources, cgroups.processes(path), neighbours))
    except OSError:  # the container's cgroup was removed meanwhile
        return None
    # An embedded database matters only where others may write it too.
    found = {source: name for source, name in found.items() if name != EMBEDDED or source in common}
    return found if _runs(runtime, identifier) else None


async def new_databases(runtime: OCIRuntime, clock: Clock, task: Task) -> dict[str, str]:
    """Look at growing intervals, until there is a database that the task's status lacks."""
    interval = SECOND
    while True:
        found = await present_databases(runtime, task)
        if found and with_databases(task.status, found) != task.status:
            return found
        await clock.sleep(interval)
        interval = min(2 * interval, MAX_INTERVAL)


def _runs(runtime: OCIRuntime, identifier: str) -> bool:
    try:
        return runtime.get(identifier)[1].running
    except NotFound:
        return False
