"""Tasks of a higher priority are scheduled first, and preempt lower ones where no node has room."""

import re

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Labels, Option, Who

LABEL = "shoal.priority"
MAX_PRIORITY = 1000
_NUMBER = re.compile(r"[+-]?[0-9]{1,4}", re.ASCII)


def _parse(text: str) -> int:
    if not _NUMBER.fullmatch(word := text.strip()) or abs(int(word)) > MAX_PRIORITY:
        raise InvalidArgument(f"write a whole number from -{MAX_PRIORITY} to {MAX_PRIORITY}, not {text!r}")
    return int(word)


_PRIORITY = Option(LABEL, _parse, "Priority, -1000 to 1000: higher tasks may preempt lower ones", "100")
PRIORITY = Extension(
    "Priority", "reference/placement.md#priority-and-preemption", [_PRIORITY], who=Who.TEAM, carried=True
)


def priority(labels: Labels) -> int:
    """Return a service's priority; the default is 0."""
    return _PRIORITY.get(labels) or 0
