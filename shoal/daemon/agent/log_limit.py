"""A node of a new cluster limits the logs of its standalone containers by default."""

import logging
from pathlib import Path

from msgspec.structs import replace

from cluster.system.state_files import write_durably
from worker.runtime.runtime import Runtime

log = logging.getLogger("shoal.daemon.agent")


class LogLimit:
    """The limit is the cluster's setting. A file keeps it for a start without managers."""

    def __init__(self, runtime: Runtime, folder: Path) -> None:
        self._runtime = runtime
        self._file = folder / "bounded-logs"

    def restore(self) -> None:
        """Apply what the managers said last."""
        self._apply(self._file.exists())

    def set(self, bounded: bool) -> None:
        """Apply the setting to containers that are created from now on, and remember it."""
        self._apply(bounded)
        try:
            if not bounded:
                self._file.unlink(missing_ok=True)
            elif not self._file.exists():
                write_durably(self._file, b"", wait=False)
        except OSError as error:  # the next session says it again
            log.warning("can't store the cluster's log limit", extra={"error": str(error)})

    def _apply(self, bounded: bool) -> None:
        self._runtime.defaults = replace(self._runtime.defaults, bounded_logs=bounded)
