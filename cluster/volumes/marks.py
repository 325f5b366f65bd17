"""A node judges its copy of guarded data by the copy's marks, and by its own record of them. Pure.

The marks lie with the data, so a blank, swapped or unmounted disk lacks them. The record stays on the node.
A folder has several marks if it is mounted under several names.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from msgspec.structs import replace

from cluster.objects.data_claim import DataMark, last_uses


class Verdict(StrEnum):
    """Each value ends a sentence that begins with "its volume NAME"."""

    USABLE = "is here"
    MISSING = "is missing"
    MADE_ANEW = "was removed and created again"
    UNMOUNTED = "is empty because its disk is not mounted"
    NO_SHARE = "is empty or missing, but was a network share or a socket when the service last ran"
    BLANK = "is empty because its disk or folder was replaced"
    UNMARKED = "has files of unknown age because its disk or folder was replaced"
    OLDER = "is an older copy than the one that was used last"
    RESTORING = "is being restored"
    OTHER = "contains different data from what the service last used"


@dataclass(frozen=True, kw_only=True)
class Copy:
    """A node finds this under a volume's name, or at a bound path."""

    carried: tuple[DataMark, ...] = ()
    """The data has these marks. Where it can't carry any, the recorded ones stand in."""
    recorded: tuple[DataMark, ...] = ()
    """The node has given these marks to the data in this place, the latest last."""
    missed_renewal: bool = False
    """The node has renewed the marks since this copy was made, as a task went on writing."""
    empty: bool = False
    of_host: bool = False
    """It is a folder or disk of the host, which several owners may mount, and no plain volume."""
    made_anew: bool = False
    """It is a plain volume that no task has mounted and no import has filled."""
    unmounted: bool = False
    """The disk on which the data was last used is not mounted."""
    changed: bool = True
    """Its top folder has changed since the data was last marked."""
    replaceable: bool = False
    """It is an ordinary bound folder, which a checkout or a build may make anew without its marks."""


def judge(copy: Copy | None, wanted: DataMark | None) -> Verdict:
    """Return whether a task that needs the `wanted` data may start on a copy.

    Without a `wanted` mark, the task needs the data that the node has marked last.
    """
    if copy is None:
        return Verdict.MISSING
    if copy.unmounted and copy.empty:
        return Verdict.UNMOUNTED
    wanted = wanted or (copy.recorded[-1] if copy.recorded else DataMark())
    carried, recorded = _of(wanted.identity, copy.carried), _of(wanted.identity, copy.recorded)
    if carried is not None:
        is_behind_record = recorded is not None and (
            recency(carried) < recency(recorded) or (is_same_state(carried, recorded) and copy.missed_renewal)
        )
        return Verdict.OLDER if is_behind_record or carried.generation < wanted.generation else Verdict.USABLE
    if recorded is None:  # the node has never marked this data
        if copy.recorded and not copy.of_host:
            return Verdict.OTHER
        return Verdict.MADE_ANEW if copy.made_anew else Verdict.USABLE
    if copy.empty:
        return Verdict.BLANK
    if any(_of(mark.identity, copy.recorded) is None for mark in copy.carried):
        return Verdict.OTHER
    # Nothing tells the age of files without a mark, unless they lay beneath the disk.
    was_hidden = copy.unmounted and not copy.changed
    if was_hidden or recorded.generation < wanted.generation:
        return Verdict.OLDER
    return Verdict.USABLE if copy.carried or copy.replaceable else Verdict.UNMARKED


def reported(copy: Copy | None) -> DataMark | None:
    """Return the mark that a node reports for a copy; None unless it has what it marked there last."""
    if copy is None or not copy.recorded or judge(copy, None) is not Verdict.USABLE:
        return None
    latest = copy.recorded[-1]
    return replace(_of(latest.identity, copy.carried) or latest, uses=latest.uses)


def renewed(copy: Copy, given: DataMark) -> DataMark:
    """Return a copy's mark once a task with the `given` one has started on it. A mark never goes back."""
    known = [given, *(mark for mark in (*copy.carried, *copy.recorded) if mark.identity == given.identity)]
    return DataMark(
        identity=given.identity,
        generation=max(mark.generation for mark in known),
        used_at=max(mark.used_at for mark in known),
        uses=last_uses(use for mark in known for use in mark.uses),
    )


def recency(mark: DataMark) -> tuple[int, int]:
    """Return the key that sorts marks from the oldest to the newest."""
    return mark.generation, mark.used_at


def is_same_state(one: DataMark, other: DataMark) -> bool:
    """Return whether two marks agree but for their `uses`, which only records and reports hold."""
    return one.identity == other.identity and recency(one) == recency(other)


def _of(identity: str, marks: Iterable[DataMark]) -> DataMark | None:
    return next((mark for mark in marks if mark.identity == identity), None)
