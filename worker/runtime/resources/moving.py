"""Has the kernel ready to move a process into a cgroup of version 1 by the time that an OCI runtime asks.

Unless a process was moved a moment ago, the kernel first waits for an RCU grace period
(cgroup_threadgroup_rwsem in kernel/cgroup/cgroup.c). That takes some 12 ms, as long as all else that crun
does. So the daemon moves itself to the group where it is already, which changes nothing, and that wait passes
while the container's network and files are made. With version 2 alone, crun can make a process in its group.
"""

import logging
import os
from concurrent.futures import Future, ThreadPoolExecutor

from worker.runtime.resources.controllers import ROOT

log = logging.getLogger("shoal.runtime")

_HIERARCHY = "pids"


class MoveAhead:
    """This class takes the kernel's wait in a thread, one at a time."""

    def __init__(self, *, unified: bool) -> None:
        self._wanted = not unified
        self._thread = ThreadPoolExecutor(1, "cgroup")
        self._moving: Future[None] | None = None

    def begin(self) -> None:
        """Begin the wait, as a process is about to be started in a container."""
        if self._wanted and (self._moving is None or self._moving.done()):
            self._moving = self._thread.submit(self._move)

    def close(self) -> None:
        """End the thread."""
        self._wanted = False
        self._thread.shutdown()

    def _move(self) -> None:
        try:
            with open("/proc/self/cgroup", "rb", buffering=0) as file:
                group = own_group(os.fsdecode(file.readall()))
            with open(f"{ROOT}/{_HIERARCHY}{group}/cgroup.procs", "r+b", buffering=0) as members:
                own = str(os.getpid()).encode()
                if own not in members.readall().split():  # what is mounted is another part of the tree
                    raise LookupError(f"the daemon is not in {group}")
                members.write(own)
        except (OSError, LookupError) as error:
            self._wanted = False
            log.debug("starts will wait for the kernel's cgroups", extra={"why": str(error)})


def own_group(listing: str) -> str:
    """Return a process's group by its /proc/PID/cgroup (cgroups(7)). Raises LookupError."""
    lines = (line.split(":", 2) for line in listing.splitlines())
    return {names: path for _, names, path in lines}[_HIERARCHY]
