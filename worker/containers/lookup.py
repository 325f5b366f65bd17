"""Looks up containers by id, name or id prefix."""

from contextlib import suppress

from cluster.errors import InvalidArgument, NotFound
from worker.model.container import ContainerConfig, ContainerState
from worker.runtime.runtime import Runtime

ConfigAndState = tuple[ContainerConfig, ContainerState]


def find(runtime: Runtime, name: str) -> ConfigAndState:
    """Return a container by id, name or id prefix. Raises NotFound, or InvalidArgument if ambiguous."""
    with suppress(NotFound):
        return runtime.get(name)
    containers = runtime.list()
    plain = name.removeprefix("/")
    for config, state in containers:
        if config.name == plain:
            return config, state
    matching = [entry for entry in containers if entry[0].id.startswith(name)]
    if len(matching) > 1:
        raise InvalidArgument(f"Multiple IDs found with provided prefix: {name}")
    if not matching or not name:
        raise NotFound(f"No such container: {name}")
    return matching[0]
