"""Describes how a problem ended, for the channels that were notified of it. Pure."""

from cluster.objects import Network, Node, ReplicatedVolume, Service
from cluster.objects.base import StoreObject
from cluster.objects.notifications import Told
from cluster.values.problem import OTHER, Problem
from cluster.values.quantities import span
from manager.explain.formatting import sentence
from manager.problems.detectors import DETECTORS, KINDS
from manager.problems.monitor import Look
from manager.problems.shares import SUMMARY
from manager.problems.snapshot import Snapshot

_STORED: dict[str, type[StoreObject]] = {
    "node": Node,
    "manager": Node,
    "service": Service,
    "job": Service,
    "volume": ReplicatedVolume,
    "network": Network,
}


def ending(told: Told, ended_at: int, look: Look | None = None) -> Problem:
    """Return a problem whose text says how it has ended. Without a look, that is its kind's sentence."""
    kind = KINDS.get(told.kind, OTHER)
    text = (look and _outcome(told, look.snapshot)) or kind.ended.format(subject=told.subject or told.text)
    lasted = (
        f" The problem {kind.name} lasted {span(ended_at - told.since)}."
        if 0 < told.since <= ended_at
        else ""
    )
    others = (
        e for e in (look.problems if look and told.subject_id else ()) if e.subject_id == told.subject_id
    )
    still = ", ".join(dict.fromkeys(each.kind.name for each in others if not each.expected))
    return Problem(
        told.key,
        sentence(text) + lasted + (still and f" Remaining problems: {still}."),
        "",
        severity=told.severity,
        kind=kind,
        subject=told.subject,
        subject_id=told.subject_id,
        stack=told.stack,
        since=told.since,
    )


def _outcome(told: Told, snapshot: Snapshot) -> str:
    if (kind := KINDS.get(told.kind)) is None:
        return ""
    if told.key.startswith(SUMMARY):
        return f"No {told.subject} have the problem {kind.name} now."
    if (
        told.subject_id
        and kind.noun in _STORED
        and not snapshot.view.get(_STORED[kind.noun], told.subject_id)
    ):
        return f"{kind.noun} {told.subject} was removed"
    outcome = next(each.outcome for each in DETECTORS if kind in each.kinds)
    return outcome(snapshot, told) if outcome else ""
