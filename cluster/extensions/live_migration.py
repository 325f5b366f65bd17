"""Live migration moves a running task to another node with its memory."""

import msgspec

from cluster.extensions.options import Extension, Labels, Modes, Option, Who
from cluster.extensions.parsers import choice

LABEL = "shoal.move"
LIVE = "live"


_MOVE = Option(
    LABEL,
    choice(LIVE),
    "Live migration: a moved task keeps its memory",
    LIVE,
    on_nodes=True,
)
LIVE_MIGRATION = Extension(
    "Live migration", "how-to/live-migration.md", [_MOVE], who=Who.TEAM, modes=Modes.REPLICATED
)


def moves_live(labels: Labels) -> bool:
    """Return whether a service's tasks move by live migration."""
    return _MOVE.get(labels) == LIVE


# --- what nodes ask the managers: POST /following/{node_id}/moving -----------------------------------------


class Pair(msgspec.Struct, frozen=True):
    """A pair is a task, and the one that goes on with its memory. One of them is the asking node's."""

    old: str
    new: str


class Standing(msgspec.Struct, frozen=True):
    """The managers answer with this state of a pair's migration."""

    open: bool = False
    """The old task has its memory still, and the new one may take it."""
    stays: bool = False
    """The new one came to nothing: the old task goes on where it is."""
