"""The audit log and events report a replicated volume's failovers, and data that is set aside. Pure."""

from collections.abc import Iterator
from datetime import UTC, datetime

from cluster.objects.replicated_volume import Failover, Mirror, ReplicatedVolume
from cluster.seams import SECOND
from cluster.values.quantities import duration_text
from cluster.volumes.replicated import ASYNC, SYNC, size_option


def missing(failover: Failover) -> int:
    """Return the length of the span whose writes a failover lacks, in ns. It ends with the failover: a node
    that was only cut off accepts writes until just before."""
    return max(0, failover.at - failover.copy_at)


def failover_text(failover: Failover) -> str:
    """Describe a failover and its missing span; the words follow the volume's name.

    The span up to the node's loss comes first: a node that is off writes nothing while it is waited for.
    """
    by = f" by {failover.by}" if failover.by else ""
    end, cut_off = max(failover.at, failover.copy_at), ""
    if failover.copy_at < failover.lost_at < end:
        cut_off = (
            f"; {failover.from_host} was considered down from then on. If it was still running "
            "but disconnected, what it wrote "
            f"until {utc(_rounded_up(end))} is missing, too"
        )
        end = failover.lost_at
    return (
        f"failed over from {failover.from_host} to the copy on {failover.to_host}{by} at {utc(failover.at)}: "
        f"what was written from {utc(failover.copy_at)} to {utc(_rounded_up(end))} "
        f"({duration_text(_rounded_up(end - failover.copy_at))}) is missing{cut_off}"
    )


def utc(at: int) -> str:
    """Format a time in ns to the second: `2026-01-02 15:04:05 UTC`."""
    return f"{datetime.fromtimestamp(at // SECOND, UTC):%Y-%m-%d %H:%M:%S} UTC"


def new_failovers(old: ReplicatedVolume, new: ReplicatedVolume) -> list[Failover]:
    """Return the failovers that a change adds."""
    known = {each.generation for each in old.failovers}
    return [each for each in new.failovers if each.generation not in known]


def newly_acknowledged(old: ReplicatedVolume, new: ReplicatedVolume) -> list[Failover]:
    """Return the failovers that a change acknowledges."""
    known = {each.generation for each in old.failovers if each.acknowledged_at}
    return [each for each in new.failovers if each.acknowledged_at and each.generation not in known]


def taken_over(old: ReplicatedVolume, new: ReplicatedVolume) -> bool:
    """Tell whether a change is a sync volume's failover without loss, which leaves no `Failover`."""
    was, now = old.sync, new.sync
    if was is None or now is None or was.unheard or now.unheard or new_failovers(old, new):
        return False
    return was.in_sync and not now.in_sync and new.node_id == was.secondary


def audited(old: ReplicatedVolume, new: ReplicatedVolume) -> Iterator[str]:
    """Yield what the audit log records of a change; nothing of routine copies and moves."""
    if new.removed and not old.removed:
        yield "removed, with its copies"
    if old.sync is not None and taken_over(old, new):
        by = f", as {old.sync.failover_by} asked" if old.sync.failover_by else ""
        yield (
            f"failed over from {old.hostname or old.node_id} to its secondary {new.hostname or new.node_id}"
            f"{by}: no acknowledged write is missing"
        )
    yield from map(failover_text, new_failovers(old, new))
    for failover in newly_acknowledged(old, new):
        yield f"acknowledged that it {failover_text(failover)}"
    before, after = ({each.id: each for each in volume.set_aside} for volume in (old, new))
    for id in sorted(after.keys() - before.keys()):
        yield f"data set aside as {id} ({after[id].reason})"
    for id in sorted(before.keys() - after.keys()):
        yield f"data {id} is no longer set aside"
    if old.unfinished and not (new.unfinished or new.removed):
        yield f"filled from the data {old.unfinished}"
    if not (old.removed or new.removed):
        yield from _asked_of_mirror(old.sync, new.sync)
    if new.capacity > old.capacity:
        yield f"size: {size_option(old.capacity) if old.capacity else 'none'} → {size_option(new.capacity)}"


def _asked_of_mirror(old: Mirror | None, new: Mirror | None) -> Iterator[str]:
    if old is None or new is None:
        if old is not new:
            yield f"converted to replication={ASYNC if new is None else SYNC}"
        return
    if old.size != new.size:
        yield f"size: {size_option(old.size)} → {size_option(new.size)}"
    if new.verification and new.verification.asked_at != (old.verification and old.verification.asked_at):
        yield "asked to compare its two copies"
    if new.verification and new.verification.repaired and old.verification and old.verification.different:
        yield "asked to set the secondary's differing copy aside, and to make it anew"


def _rounded_up(nanoseconds: int) -> int:
    return -(-nanoseconds // SECOND) * SECOND
