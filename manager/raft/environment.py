"""Defines the environment of a manager's Raft: the real machine, or a simulator."""

import logging
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NoReturn

from cluster.seams import Clock, Random, SystemClock, system_random
from manager.exits import EXIT_FAIL_STOP
from manager.raft.storage.disk import Disk, SystemDisk
from manager.raft.timing import RaftLimits, RaftTiming

log = logging.getLogger("shoal.raft")


def exit_process(reason: str) -> NoReturn:
    """Exit the process, as it can no longer keep Raft's guarantees. This is the default fail-stop."""
    log.critical("raft: fail-stop: %s", reason)
    logging.shutdown()
    os._exit(EXIT_FAIL_STOP)


@dataclass(frozen=True)
class Environment:
    """These are Raft's dependencies. `on_fatal` must not return; without `own_thread` all is on one loop."""

    timing: RaftTiming = field(default_factory=RaftTiming.local)
    limits: RaftLimits = field(default_factory=RaftLimits)
    clock: Clock = field(default_factory=SystemClock)
    random: Random = field(default_factory=system_random)
    disk: Disk = field(default_factory=SystemDisk)
    on_fatal: Callable[[str], None] = exit_process
    own_thread: bool = True
    election_timeout: int = 0
    """The operator wants elections no sooner than after so many ns; see pace.py."""
    admits_older: Callable[[], bool] = lambda: True
    """Return whether managers of an older version may still take part. It is called on Raft's thread."""
