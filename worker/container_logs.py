"""Reads the logs of this node's containers."""

from collections.abc import AsyncGenerator

from cluster.protocol.log_lines import LogEntry
from worker.logs.attributes import attributes
from worker.logs.reader import LogQuery
from worker.runtime.oci import OCIRuntime


class ContainerLogs:
    """The reader finds logs by container id, and follows them until the container has exited."""

    def __init__(self, runtime: OCIRuntime) -> None:
        self._runtime = runtime

    def attributes(self, container_id: str) -> dict[str, str]:
        """Return the attributes that `details` shows before each line. Raises NotFound."""
        return attributes(self._runtime.get(container_id)[0])

    def read(self, container_id: str, query: LogQuery) -> AsyncGenerator[LogEntry, None]:
        """Return a container's log entries. Raises NotFound, or NotImplementedHere if none are kept."""
        return self._runtime.logs(container_id, query)

    def batches(self, container_id: str, query: LogQuery) -> AsyncGenerator[list[LogEntry], None]:
        """Return what `read` does, many entries at a time."""
        return self._runtime.log_batches(container_id, query)
