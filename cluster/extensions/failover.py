"""The failover delay is how long a service's tasks are waited for when their node is down."""

from contextlib import suppress

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Option, Who
from cluster.seams import SECOND
from cluster.values.quantities import duration

LABEL = "shoal.failover.after"
NEVER = 1 << 62
"""This delay, in ns, never ends."""
AWAITED = "waited for"
"""The API shows this status message for a task while it is waited for: it does not count as running."""
MIN_REPLICATED_DELAY, MAX_DELAY = 10 * SECOND, 365 * 86400 * SECOND


def _delay(text: str) -> int:
    if (word := text.strip().lower()) == "never":
        return NEVER
    with suppress(InvalidArgument):
        if (delay := duration(word)) <= MAX_DELAY:
            return delay
    raise InvalidArgument(f"write a time as 90s or 5m, 0, or never, not {text!r}")


AFTER = Option(
    LABEL,
    _delay,
    "Failover delay: how long to wait before replacing a task whose node is down, or never",
    "90s",
)
FAILOVER = Extension("Failover", "reference/placement.md#when-a-node-is-down", [AFTER], who=Who.TEAM)
