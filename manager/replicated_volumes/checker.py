"""Checks each write of a replicated volume against the table of transitions.

An illegal write is recorded and still committed: a refusal could block the failover that ends an outage.
"""

import logging
from collections.abc import Iterator

from msgspec.structs import replace

from cluster.objects import ReplicatedVolume
from manager.audit.volumes import new_failovers
from manager.replicated_volumes.states import (
    EXISTING,
    TRANSITIONS,
    Phase,
    ReplicaRole,
    Transition,
    contradiction,
    phase,
    role,
)
from manager.store import Transaction

log = logging.getLogger("shoal.orchestrator.volumes")

MAY_TAKE_OVER = ReplicaRole.IN_SYNC | ReplicaRole.RELEASED
"""A node gets one of these roles, or that of the owner, only by a transition."""


def record_illegal_change(tx: Transaction, name: str) -> None:
    """Record it in the same transaction if its write of this volume is illegal."""
    old, new = tx.base.get(ReplicatedVolume, name), tx.get(ReplicatedVolume, name)
    if not (finding := illegal(old, new)):
        return
    log.error("illegal change of a volume", extra={"reason": finding})
    cluster = tx.cluster()
    # The first finding is kept, since later ones may only be its consequences.
    if cluster is not None and name not in cluster.illegal_volume_changes:
        tx.update(replace(cluster, illegal_volume_changes={**cluster.illegal_volume_changes, name: finding}))


def acknowledge_illegal_change(tx: Transaction, name: str) -> str:
    """Remove a volume's recorded finding, and return it; "" if there is none."""
    cluster = tx.cluster()
    if cluster is None or name not in cluster.illegal_volume_changes:
        return ""
    findings = dict(cluster.illegal_volume_changes)
    finding = findings.pop(name)
    tx.update(replace(cluster, illegal_volume_changes=findings))
    return finding


def illegal(old: ReplicatedVolume | None, new: ReplicatedVolume | None) -> str:
    """Say what is illegal about a write; "" if nothing is. None stands for no record."""
    if (volume := new or old) is None:
        return ""
    name = volume.id
    if new is not None and (why := contradiction(new)):
        return f"volume {name} is in an illegal state: {why}"
    if old is not None and new is not None:
        another = new.node_id != old.node_id and phase(new) is not Phase.OWNER_UNKNOWN
        if new.generation < old.generation + another:
            return f"volume {name} had an illegal state change: its generation number did not increase"
    for change, rows in explained(old or ReplicatedVolume(id=name), new or ReplicatedVolume(id=name)):
        if not rows:
            return f"volume {name} had an illegal state change: {change}"
    return ""


def explained(old: ReplicatedVolume, new: ReplicatedVolume) -> Iterator[tuple[str, list[Transition]]]:
    """Yield each change of a write that needs a transition, with those that allow it."""
    if phase(old) is phase(new) is Phase.ABSENT:
        return
    back_end = "DRBD" if (old if phase(old) in EXISTING else new).sync else "copies"
    loss = next(("user" if each.by else "Shoal" for each in new_failovers(old, new)), "")
    rows = [
        row
        for row in TRANSITIONS
        if row.back_end in (back_end, "both") and row.loss == loss
        if phase(old) in row.before and phase(new) in row.after
    ]
    phases = f"{phase(old).name} to {phase(new).name} ({back_end}{loss and f', a loss by {loss}'})"
    if (old.node_id, old.generation, not old.sync) != (new.node_id, new.generation, not new.sync):
        was, former = role(old, new.node_id), role(new, old.node_id)
        change = f"{phases}, with a new owner that was {was.name}, and a former one that is {former.name}"
        yield change, [row for row in rows if row.former and former in row.former and was in row.was]
        return
    rows = [row for row in rows if row.former is None]
    if phase(old) is not phase(new) or loss:
        yield phases, [row for row in rows if row.becomes is None]
    for node_id in (*(each.node_id for each in new.copies), *([new.sync.secondary] if new.sync else [])):
        was, now = role(old, node_id), role(new, node_id)
        if now is not was and now in MAY_TAKE_OVER:
            change = f"{phases}, with a node from {was.name} to {now.name}"
            yield change, [row for row in rows if row.becomes is now and was in row.was]
