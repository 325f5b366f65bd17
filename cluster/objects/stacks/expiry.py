"""A stack with an expiry, such as a preview, is removed by the leader when its time has come."""

from cluster.objects.base import Record


class ScheduledExpiry(Record, frozen=True):
    """The stack is removed `at` this time, which is `after` so many ns from its last deployment unless the
    leader has postponed it."""

    at: int = 0
    after: int = 0
    volumes: bool = False
    variables: bool = False
    caller: str = ""
    """The removal has the rights of this caller, as `Caller.header` gives it."""
    generation: int = 0
    """The cluster had been forced anew or restored so often when `at` was set."""
    index: int = 0
    """`at` was set at this Raft index. The stack's version can't tell that, as every write changes it."""
    other_deadlines: tuple[int, ...] = ()
    """`at` was brought forward from these times, by a clock that may turn out to have been behind."""
    counted: int = 0
    """Leaders have counted at least so many ns of `after`. It is stored only for an expiry with `volumes`."""
