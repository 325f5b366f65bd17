"""A decision asks the store for small changes, which read the present object and only ever raise it.

A decision is made on a view; by the time it is written the objects may have moved on. Each change therefore
reads its object again and does nothing when it is no longer needed.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from manager.store import Transaction


class Change:
    """A change is one write."""

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether something has happened since the decision that makes its whole step wrong."""
        return False

    def apply(self, tx: Transaction) -> None:
        """Write the change, or nothing when it is no longer needed."""
        raise NotImplementedError


Step = tuple[Change, ...]


@dataclass
class Plan:
    """A plan is the outcome of a decision.

    `steps` are each written as a whole; `waits` say when the same view would decide otherwise: wall-clock
    time and the longest that it can be until then, in ns; `notes` are the sentences that say why it acted or
    did not, by subject ("slot 3"); `deferred` counts the slots whose first tasks are made later (`backlog`);
    `unserved` are the nodes that may not run a global service, with the reasons.
    """

    steps: list[Step] = field(default_factory=list)
    waits: list[tuple[int, int]] = field(default_factory=list)
    notes: dict[str, str] = field(default_factory=dict)
    deferred: int = 0
    unserved: dict[str, str] = field(default_factory=dict)

    def do(self, *changes: Change) -> None:
        """Add one step."""
        self.steps.append(changes)

    def wake(self, at: int, longest: int) -> None:
        """Decide again at that time at the latest. It was written by a clock that may have been ahead of the
        one here: the wait is never longer than `longest`."""
        self.waits.append((at, longest))

    @property
    def wake_at(self) -> int | None:
        """Return the soonest of the times to wake at."""
        return min((at for at, _ in self.waits), default=None)

    def merge(self, other: "Plan") -> None:
        """Take over another plan's steps, time and notes."""
        self.steps.extend(other.steps)
        self.waits.extend(other.waits)
        self.notes.update(other.notes)
        self.unserved.update(other.unserved)
        self.deferred += other.deferred

    def writes(self) -> Sequence[Callable[[Transaction], None]]:
        """Return one callable per step, for `Store.batch`."""
        return [_write(step) for step in self.steps]


def _write(step: Step) -> Callable[[Transaction], None]:
    def write(tx: Transaction) -> None:
        if any(change.overtaken(tx) for change in step):
            return  # what overtook it makes a new decision
        for change in step:
            change.apply(tx)

    return write
