"""A format says which releases can read a cluster's state (docs/concepts/versions.md).

Each release has its own.
"""

from enum import IntEnum

from cluster.objects.node import NodeDescription


class Format(IntEnum):
    """A release reads its own format and all earlier ones."""

    FIRST = 1
    SECOND = 2
    THIRD = 3
    FOURTH = 4
    FIFTH = 5
    SIXTH = 6
    SEVENTH = 7

    @property
    def release(self) -> str:
        """Return the name of the release that introduced the format."""
        return _RELEASES[self]


NEWEST_FORMAT = max(Format)
PREVIOUS_FORMAT = Format(NEWEST_FORMAT - 1)
"""An upgrade rolls from this format, and the cluster keeps it until the upgrade is finalized."""
_RELEASES = {
    Format.FIRST: "0.1.0 (d44a6e9)",
    Format.SECOND: "0.1.0 (4b1d2732)",
    Format.THIRD: "0.2.0",
    Format.FOURTH: "0.3.0",
    Format.FIFTH: "0.4.0",
    Format.SIXTH: "0.5.0",
    Format.SEVENTH: "0.6.0",
}
KNOWS_NEWEST = f"format-{NEWEST_FORMAT:d}"
KNOWS_PREVIOUS = "sidecars"
"""A node of the format's version has this among what it knows (`EngineDescription.knows`)."""


def format_of(description: NodeDescription) -> int:
    """Return the format of a node's version; 0 if that is before the previous one, or is not known yet."""
    knows = description.engine.knows
    return NEWEST_FORMAT if KNOWS_NEWEST in knows else PREVIOUS_FORMAT if KNOWS_PREVIOUS in knows else 0
