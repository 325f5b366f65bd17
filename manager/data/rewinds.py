"""Detects a *rewind*: a whole node was restored from a snapshot, and so has lost writes. Pure.

The node cannot detect the loss, because its records were reverted with its data. The managers can, by
comparing the node's new report with its last one.
"""

from cluster.objects import Node, NodeDescription
from cluster.objects.node import Rewind
from cluster.volumes.holdings import Holding, holdings

MAX_SOURCES = 200
"""The most sources that a rewind lists, so that the node's object fits into one write.

A node reports its most recently used data first, so those sources are the ones listed.
"""


def last_rewind(node: Node, reported: NodeDescription, now: int) -> Rewind | None:
    """Return what to store in `Node.rewind` when a node connects with the description `reported`.

    If any of the node's data is older than in its last report, the result is a new `Rewind`. Otherwise it is
    the present value of `node.rewind`.
    """
    before, after = holdings(node), holdings(reported)
    marks = after.marks
    sources = [each for each in marks if _went_back(before[each], after[each])]
    if not sources:
        return node.rewind
    return Rewind(noticed_at=now, copies={each: marks[each].generation for each in sources[:MAX_SOURCES]})


def _went_back(before: Holding, after: Holding) -> bool:
    """Return whether a node's copy of a volume or folder was reverted between two of the node's reports.

    A reversion shows as an earlier time of last use in `after` than in `before`. If the two times are equal,
    it shows as a lower count of the hours during which tasks could write to the copy. The result is False if
    the reports are not about the same copy.
    """
    old, new = before.mark, after.mark
    if old is None or new is None or not new.is_of_same_copy(old):
        return False
    if new.used_at != old.used_at:
        return new.used_at < old.used_at
    return after.hours is not None and after.hours < (before.hours or 0)
