"""Times the gaps in which a service that holds its clients has no ready task. It does no I/O.

Each node counts for itself, so a wait also ends while no manager can be reached.
"""

from enum import Enum, auto

from cluster.protocol.dataplane import GAP_HELD_FOR
from cluster.seams import SECOND

UNREADY_HIDDEN_FOR = 30 * SECOND
"""Then early discovery applies again, as a task may get ready only once other services can reach it."""

_Key = tuple[str, str]  # network id, service id


class GapPhase(Enum):
    """A gap goes through these phases. A service without a gap is in the first."""

    HELD = auto()  # all new connections wait
    DISCOVERABLE = auto()  # the virtual IP leads to unready tasks, if there are any
    EXPIRED = auto()  # nobody waits


_NEXT = {
    GapPhase.HELD: (UNREADY_HIDDEN_FOR, GapPhase.DISCOVERABLE),
    GapPhase.DISCOVERABLE: (GAP_HELD_FOR, GapPhase.EXPIRED),
}


class Gaps:
    """This class keeps the beginning and the phase of each open gap. Times are monotonic, in ns."""

    def __init__(self) -> None:
        self.open: dict[_Key, tuple[int, GapPhase]] = {}

    def __len__(self) -> int:
        return len(self.open)

    def phase(self, key: _Key) -> GapPhase:
        """Return the phase of a service's gap."""
        return self.open.get(key, (0, GapPhase.HELD))[1]

    def note(self, key: _Key, now: int, *, in_gap: bool) -> None:
        """Begin a service's gap unless it has one, or end it."""
        if in_gap:
            self.open.setdefault(key, (now, GapPhase.HELD))
        else:
            self.open.pop(key, None)

    def advance(self, now: int) -> list[_Key]:
        """Move each gap whose phase is over to the next one, and return these gaps' services."""
        due = [key for key, end in self._phase_ends().items() if end <= now]
        for key in due:
            began, phase = self.open[key]
            self.open[key] = began, _NEXT[phase][1]
        return due

    def next_change(self) -> int | None:
        """Return when the next phase ends; None if no client waits."""
        return min(self._phase_ends().values(), default=None)

    def _phase_ends(self) -> dict[_Key, int]:
        return {key: began + _NEXT[phase][0] for key, (began, phase) in self.open.items() if phase in _NEXT}
