"""A plan leaves out the notes that the last release has told. The cluster keeps their digests."""

import hashlib
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from cluster.api.deployments import ProfileReport
from shoal.compose.syntax.notes import ForSeveralNodes, Note, Reminder

ALL_NOTES = "--all-notes"


class Sifted(NamedTuple):
    """A plan has these lines for its notes, and the next one need not repeat the notes of these digests."""

    lines: list[str]
    digests: list[str]


def sift(
    notes: Sequence[str], told: Collection[str], count_nodes: Callable[[], int], *, show_all: bool
) -> Sifted:
    """Choose the notes to show. `told` has the digests of the last release."""
    relevant: Sequence[str] = [each for each in notes if not isinstance(each, ForSeveralNodes)]
    if len(relevant) < len(notes) and count_nodes() > 1:
        relevant = notes
    digests = {each: _digest(each) for each in relevant if not isinstance(each, Reminder)}
    shown = notes if show_all else [each for each in relevant if digests.get(each) not in told]
    lines = [f"Note: {each}" for each in shown]
    if (hidden := len(relevant) - len(shown)) > 0:
        lines.append(f"{hidden} unchanged note{'s' * (hidden > 1)} not shown: see {ALL_NOTES}")
    return Sifted(lines, sorted(set(digests.values())))


def profile_note(report: ProfileReport) -> Note:
    """Return the note on what a service is taken for. Another reason for the same profile is no news."""
    note = Note(f"{report.service} is {report.text}")
    note.identity = f"profile {report.service} {report.role} {report.data} {report.engine}"
    return note


def _digest(note: str) -> str:
    identity = (note.identity if isinstance(note, Note) else "") or note
    return hashlib.sha256(identity.encode(errors="replace")).hexdigest()[:12]
