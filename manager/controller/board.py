"""Controllers post their reasons and failures on a board, which `explain` and the overview read."""

from collections import defaultdict
from collections.abc import Callable, Container
from typing import Any, NamedTuple

from cluster.protocol.floating import Reports
from cluster.system.wall_clock import AgeGuard
from manager.controller.stack_leases import Leases
from manager.failover.downtime import Downtime

AUTOSCALER, CERTIFICATES = "autoscaler", "certificates"
"""The controllers whose reasons `explain` puts into sentences of its own."""
NOTIFICATIONS = "notifications"
"""This controller's reasons are the errors of the last deliveries, by channel."""
DEPLOYER = "deployments"
WHOLE = ""
"""The subject of a failure that no single object caused."""


class Failure(NamedTuple):
    """A controller raised an unexpected error for a subject, `times` times in a row."""

    controller: str
    subject: str
    error: str
    times: int

    def about(self, name: str) -> str:
        """Describe the failure of the subject that has this name."""
        return (
            f"the leader's {self.controller} controller fails{f' for {name}' if name else ''} and retries: "
            f"{self.error}. This is a bug in Shoal; the leader's log has the traceback"
        )


class ControllerError(Exception):
    """A controller failed, and its board has nobody to report that to."""


def _end(failure: Failure, error: Exception) -> None:
    raise ControllerError(failure.about(failure.subject)) from error


class Board:
    """The board holds reasons and failures by controller and subject, for one term of leadership."""

    def __init__(
        self, report: Callable[[Failure, Exception], None] = _end, downtime: Downtime | None = None
    ) -> None:
        """`report` is called for each failed attempt. By default the controller ends, as tests need it to."""
        self.report = report
        self.reasons: defaultdict[str, dict[str, str]] = defaultdict(dict)
        self.failures: dict[tuple[str, str], Failure] = {}
        self.floating = Reports()
        """The nodes have reported this on floating addresses."""
        self.web_port_asked: int | None = None
        """A manager last asked for its web port's certificate at this monotonic time."""
        self.age_guards: dict[str, AgeGuard] = {}
        """The controllers that delete by age keep their guards here, by their names."""
        self.leases = Leases()
        self.downtime = downtime or Downtime()
        """This is the manager's, and outlasts the term."""
        self.carried: defaultdict[str, dict[Any, Any]] = defaultdict(dict)
        """Controllers keep their waits here, by their names. The manager's next term goes on with them if it
        begins soon, so that frequent elections starve none."""

    def reasons_for(self, subject: str) -> dict[str, str]:
        """Return what the controllers say about a subject, by controller."""
        return {name: text for name, reasons in list(self.reasons.items()) if (text := reasons.get(subject))}

    def held_deletions(self) -> list[str]:
        """Say which deletions by age are put off."""
        return [note for guard in list(self.age_guards.values()) if (note := guard.note())]

    def failures_of(self, subjects: Container[str]) -> list[Failure]:
        """Return the failures of these subjects."""
        # A copy, as decisions on big services run in threads.
        return [failure for failure in list(self.failures.values()) if failure.subject in subjects]
