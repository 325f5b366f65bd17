"""Builds the messages that say why a capture is inconsistent, or nearly was, and what the user can do.

Pure.
"""

import os

from cluster.quotas.measures import size_text
from worker.replicated_volumes import freezer
from worker.replicated_volumes.capture.messages import Reply

_BY_DUMP = (
    "save its database as a dump: in x-shoal, set backup.exclude, and either backup.auto-dump or "
    "backup.dump and backup.load"
)


def no_room(last_layer: Reply, unheld: str) -> str:
    """Return the message for a file that changed while it was read, as there was no room for a copy of it.

    `unheld` is a remark on a database's failed online backup (see `not_held`), or "".
    """
    return (
        f"the file {_shown(last_layer.uncopied)} changed while it was read, and there was no room for a copy "
        f"of it{unheld}. Free {size_text(last_layer.size)} on the volume's disk, or {_BY_DUMP}"
    )


def too_slow(last_round: Reply, unheld: str) -> str:
    """Return the message for a capture whose containers were, or would have been, paused for too long.

    `unheld` is a remark on a database's failed online backup (see `not_held`), or "".
    """
    return (
        f"its containers would have to be paused for more than {freezer.MAX_FREEZE_SECONDS:.0f} s, because "
        f"{_cause(last_round)}{unheld}. Back it up while less is written, or {_BY_DUMP}"
    )


def not_frozen(error: Exception) -> str:
    """Return the message for a capture whose containers could not be frozen."""
    return f"{error}. Try again while the node's disk is less busy"


def not_held(error: Exception) -> str:
    """Return a remark in parentheses that says why a database's online backup (its hold) has failed.

    The other functions of this module take the remark as `unheld`, and insert it into their messages.
    """
    return f" (PostgreSQL's online backup would avoid this, but it has failed: {error})"


def near_limit(moment: Reply, last_layer: Reply, paused_seconds: float, unheld: str) -> str:
    """Return a warning if a capture nearly became inconsistent, or else "".

    There is a warning if:

    - the containers were paused for over half of the time limit;
    - there was no room for a temporary copy of a file in use; or
    - the temporary copies took over half of the available space.

    `moment` is the reply to the last catch-up round, and `last_layer` the reply to `Finish`.
    """
    if paused_seconds > freezer.MAX_FREEZE_SECONDS / 2:
        return (
            f"its containers were paused for {paused_seconds:.0f} s of at most "
            f"{freezer.MAX_FREEZE_SECONDS:.0f} s, because {_cause(moment)}{unheld}. Back it up while less is "
            f"written, or {_BY_DUMP}"
        )
    if last_layer.uncopied:
        return (
            f"there was no room for a copy of the file {_shown(last_layer.uncopied)}, which is in use"
            f"{unheld}. Free {size_text(last_layer.size)} on the volume's disk, or {_BY_DUMP}"
        )
    if moment.staged > moment.spare:
        return (
            f"the copies of its changing files took {size_text(moment.staged)}, and left only "
            f"{size_text(moment.spare)} free{unheld}. Free space on the volume's disk, or {_BY_DUMP}"
        )
    return ""


def _cause(round: Reply) -> str:
    if not round.is_watched:
        return f"its file system does not report changes, so that {round.paths:,} files must be examined"
    largest = f", the largest being {_shown(round.largest)}" if round.largest else ""
    return f"files of {size_text(round.size)} keep changing{largest}"


def _shown(path: bytes) -> str:
    return ascii(os.fsdecode(path)[-200:])
