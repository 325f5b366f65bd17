"""A problem is something wrong with the cluster. Every report and notification has this one shape of it."""

from enum import IntEnum, StrEnum
from typing import NamedTuple

from cluster.seams import SECOND

HOLD = 15 * SECOND
AFTER_NODE_DOWN = 45 * SECOND
"""What a lost node may cause is held for so long, so that the loss of the node is known first."""
DRAINED_FOR = 30 * 60 * SECOND
"""Copies and standbys may be missing for so long as planned work, because of a drained or paused node."""
REPORT_BUG = "Report it, with the file that `sudo shoal support-bundle` writes on the leader."
FIRST_COPY_TIMEOUT = 300 * SECOND
MIN_COPY_RATE = 5 << 20


def copy_time(size: int) -> int:
    """Return for how long (ns) a copy of so many bytes is planned work."""
    return FIRST_COPY_TIMEOUT + size * SECOND // MIN_COPY_RATE


class Area(IntEnum):
    """Problems are listed and sent in this order."""

    QUORUM = 1
    NODES = 2
    DATA = 3
    CLUSTER = 4
    SERVICES = 5


class Level(StrEnum):
    """The API calls this a problem's severity."""

    CRITICAL = "critical"  # something is down, or data is at risk
    WARNING = "warning"
    INFO = "info"  # planned work: it is shown, and alarms nobody


class Kind(NamedTuple):
    """A kind has all that its problems have in common. docs/reference/problems.md is made of these."""

    name: str
    noun: str
    """The subject is such a thing, as "node"."""
    area: Area
    level: Level
    meaning: str
    cure: str
    ended: str
    """This sentence says that it has ended. It may name the `{subject}`."""
    hold: int = HOLD
    """A problem is sent once it has lasted so long."""
    critical_from: int | None = None
    """It is critical from this `Problem.severity` on."""
    explained: bool = False
    """The explanations of `Problem.services` show it."""
    admins_only: bool = False
    """Users who are restricted to stacks don't see it."""
    shown: int = 20
    """Lists for people show so many of one stack, and sum up the rest."""
    is_event: bool = False
    """It tells of the latest event under its key, so `Problem.since` does not go back to an earlier one."""


OTHER = Kind("other", "problem", Area.CLUSTER, Level.WARNING, "", "", "This has ended: {subject}")
"""A problem has this kind if it names none, or one that this version does not have."""


class Problem(NamedTuple):
    """A problem says what is wrong and why in `text`, and what to do in `advice`, in whole sentences.

    `key` stays the same while the fault lasts, whatever the text says.
    """

    key: str
    text: str
    advice: str
    parts: "tuple[Problem, ...]" = ()
    """A summary is one line for these problems."""
    expected: bool = False
    """It is a normal part of planned work so far."""
    severity: int = 0
    """This small number ranks the states of one key. Notifications tell when it grows."""
    plain: str = ""
    """If `text` quotes what a task printed, this is the text without that."""
    kind: Kind = OTHER
    subject: str = ""
    """People call the subject so."""
    subject_id: str = ""
    """The subject has this id in the store, if it is an object there."""
    stack: str = ""
    since: int = 0
    """It began at this Unix time, in ns. Where a detector can't tell, the monitor does."""
    causes: tuple[str, ...] = ()
    """These short, steady names tell apart the causes under one key. Notifications tell of each new one."""
    services: tuple[str, ...] = ()
    """It concerns the services that have these ids."""
    nodes: tuple[str, ...] = ()
    """If one of the nodes that have these ids is down, that is its cause."""
    part_of: str = ""
    """The problem that has this key is its cause."""
    effects: "tuple[Problem, ...]" = ()
    """In a notification, these are the problems that are part of it."""
    planned_for: int = 0
    """If it is `expected` and has lasted longer than this, the monitor counts it as stuck. 0: no bound."""
    affects: tuple[str, ...] = ()
    """It affects these stacks besides `stack`. The monitor adds them."""

    def __str__(self) -> str:
        return f"{self.text} {self.advice}" if self.advice else self.text

    def planned(self, at_most: int = 0) -> "Problem":
        """Return it as planned work, for `at_most` so long."""
        return self._replace(expected=True, planned_for=at_most)

    @property
    def level(self) -> Level:
        """Return how bad it is."""
        if self.expected:
            return Level.INFO
        critical = self.kind.critical_from is not None and self.severity >= self.kind.critical_from
        return Level.CRITICAL if critical else self.kind.level
