"""A node decides what to report of a sync volume, and which step brings its copy nearer to an order.

A round is: take each `urgent_step`, `report`, get an order, `obey` it, and take `next_step` until there is
none or one comes again. An order's `alone` must not be used once another report was sent.
"""

from typing import Literal

import msgspec
from msgspec.structs import replace

from cluster.volumes.sync import Disk, Order, Report, Twin

Step = Literal[
    "create",  # make the files; the disk is inconsistent
    "enlarge",  # give the files room for the order's size
    "up",  # attach the files to the device
    "connect",
    "connect-discarding",  # after a split brain, this copy's changes are dropped
    "disconnect",  # by force: the peer is not told, and no disk is marked outdated
    "promote",  # fails unless the peer is connected
    "promote-alone",
    "resume",
    "format",
    "mount",
    "grow",
    "verify",
    "kill",  # SIGKILL for all processes of the containers that use the volume
    "detach",  # by force
    "unmount",
    "demote",
    "down",
    "forget",  # write new metadata, so that the twin sends everything
    "set-aside",
    "delete",
]
MAX_REFUSALS = 3
"""After this many, an outdated copy counts as too old for DRBD to relate it to the primary's."""
_WHOLE = ("consistent", "uptodate")
_BAD = ("inconsistent", "failed")


class Obeyed(msgspec.Struct, frozen=True):
    """A node stores this durably beside its copy, before it acts on an order."""

    epoch: int = 0
    primary: bool = False
    twin: str = ""
    paired_in: int = 0
    minor: int = 0
    cluster: str = ""
    formatted: bool = False
    unwanted: bool = False
    """The order was to keep nothing, so the folder goes once nothing else needs it."""
    linked: Twin | None = None
    """The device was last told to connect to this node."""
    grown: int = 0
    verifying: int = 0
    """The verification that was asked for at this time has begun."""
    verified: int = 0
    different: int = 0


class Seen(msgspec.Struct, frozen=True):
    """A node observes this of its copy. `disk` is `missing` without files, and `unknown` until it is `up`."""

    disk: Disk = "missing"
    room: int = 0
    up: bool = False
    link: Literal["standalone", "connecting", "connected"] = "standalone"
    peer_disk: Disk = "unknown"
    promoted: bool = False
    peer_promoted: bool = False
    suspended: bool = False
    mounted: bool = False
    used: bool = False
    """A container runs on the volume, or is being started."""
    writers: bool = False
    """A container runs on the volume, and was not killed."""
    refusals: int = 0
    """DRBD has dropped this many connections in a row during their handshakes."""
    to_copy: int = 0
    stalled: bool = False
    """The copy has missed a write, and gets it only on a new connection."""
    resting: bool = False
    """It is too early to try a failed disk again."""
    damaged: bool = False
    """The mounted file system has met errors."""


def obey(obeyed: Obeyed, order: Order) -> Obeyed | None:
    """Return what to store before acting on an order; None if the order is to be ignored."""
    moved = "" != obeyed.cluster != order.cluster != ""  # the epochs of two clusters are unrelated
    if not order.epoch or (order.epoch < obeyed.epoch and not moved):
        return None
    return replace(
        obeyed,
        epoch=order.epoch,
        primary=order.role == "primary",
        twin=order.twin.node_id if order.twin else "",
        paired_in=order.twin.paired_in if order.twin else 0,
        minor=order.minor or obeyed.minor,
        cluster=order.cluster or obeyed.cluster,
        unwanted=order.role == "none" or order.removed or (order.role == "keep" and obeyed.unwanted),
        formatted=obeyed.formatted or order.formatted,
    )


def report(volume: str, obeyed: Obeyed, order: Order | None, seen: Seen) -> Report:
    """Return the report on a copy. `order` is the last one obeyed; None after a restart of shoald."""
    connected = seen.link == "connected" and _linked_to_twin(obeyed)
    stuck = seen.suspended if seen.promoted else _promotable(obeyed, seen)
    return Report(
        volume,
        epoch=obeyed.epoch,
        was_primary=obeyed.primary,
        twin=obeyed.twin,
        paired_in=obeyed.paired_in,
        minor=obeyed.minor,
        cluster=obeyed.cluster,
        disk=seen.disk,
        peer_disk=seen.peer_disk if connected else "unknown",
        connected=connected,
        promoted=seen.promoted,
        wants_alone=obeyed.primary and seen.link != "connected" and stuck,
        ready=order is not None and _ready(order, seen, connected),
        mounted=seen.mounted,
        formatted=obeyed.formatted and seen.disk != "missing",
        room=seen.room,
        grown=obeyed.grown,
        to_copy=seen.to_copy,
        verified=obeyed.verified,
        different=obeyed.different,
    )


def _linked_to_twin(obeyed: Obeyed) -> bool:
    linked = obeyed.linked
    return linked is not None and (linked.node_id, linked.paired_in) == (obeyed.twin, obeyed.paired_in)


def _ready(order: Order, seen: Seen, connected: bool) -> bool:
    if seen.promoted:
        return False
    if order.take_over:
        return seen.link == "standalone" and seen.disk in _WHOLE
    return order.release and connected and seen.disk == seen.peer_disk == "uptodate"


def _promotable(obeyed: Obeyed, seen: Seen) -> bool:
    """Tell whether the copy can serve alone. By force, DRBD would promote half a copy, too."""
    return seen.disk in (*_WHOLE, "outdated") or (seen.disk == "inconsistent" and not obeyed.formatted)


def usable(order: Order | None, seen: Seen) -> bool:
    """Tell whether a container may start on the volume's folder."""
    serving = order is not None and order.role == "primary" and not order.release and order.formatted
    return serving and seen.promoted and seen.mounted and seen.disk not in _BAD and not seen.damaged


def urgent_step(seen: Seen) -> Step | None:
    """Return the step that needs no order, and comes before any report.

    A primary whose disk has failed goes on acknowledging writes that only the secondary has.
    """
    return "kill" if seen.promoted and seen.disk in _BAD and seen.writers else None


def next_step(obeyed: Obeyed, order: Order, seen: Seen) -> Step | None:
    """Return the next step for an order that `obey` has accepted; None if there is nothing to do for now."""
    if step := urgent_step(seen):
        return step
    if seen.promoted and (order.role != "primary" or seen.disk in _BAD):
        return _depose(seen)
    if order.role == "primary":
        return _as_primary(obeyed, order, seen)
    if order.role == "secondary":
        return _as_secondary(obeyed, order, seen)
    if order.check and seen.disk != "missing" and seen.link == "standalone":
        return None if seen.up else "up"
    if seen.up:
        return _stop(seen)
    if order.role == "none":
        return "delete" if seen.disk != "missing" or obeyed.formatted else None
    return "set-aside" if (order.set_aside or order.converted) and seen.disk != "missing" else None


def _stop(seen: Seen) -> Step:
    """A graceful end of the connection would let a primary go on alone, unrecorded."""
    return "down" if seen.link == "standalone" else "disconnect"


def _depose(seen: Seen) -> Step | None:
    """Resuming completes the pending writes as successes, so nobody may be left to hear of them."""
    if seen.writers:
        return "kill"
    if seen.suspended:
        if seen.link != "standalone":
            return "disconnect"
        return "resume" if seen.disk == "failed" else "detach"
    if seen.used:
        return None
    return "unmount" if seen.mounted else "demote"


def _as_secondary(obeyed: Obeyed, order: Order, seen: Seen) -> Step | None:
    if seen.disk == "missing":
        if seen.up:
            return _stop(seen)
        return None if order.in_sync else "create"
    # DRBD's bitmap is for one peer. It lacks what the primary has written while it had another.
    returned = obeyed.linked is not None and obeyed.linked.paired_in != obeyed.paired_in
    unrelated = (returned or seen.refusals >= MAX_REFUSALS) and not order.in_sync
    if not seen.up:
        return "forget" if unrelated else "up"
    if order.take_over:
        return None if seen.link == "standalone" else "disconnect"
    if seen.disk == "failed" or seen.stalled:  # attached anew, it could look whole despite missed writes
        return None if order.in_sync or seen.resting else _stop(seen)
    if unrelated:
        return _stop(seen)
    step = _link(obeyed, order, seen) or ("enlarge" if 0 < seen.room < order.size else None)
    if step == "connect" and not order.in_sync:
        return "connect-discarding"
    # A suspended primary that meets a copy which was attached anew completes its held writes alone.
    return None if step == "connect" and seen.disk == "consistent" else step


def _as_primary(obeyed: Obeyed, order: Order, seen: Seen) -> Step | None:
    if not seen.up:
        if seen.disk == "missing":
            return None if obeyed.formatted else "create"
        return "up"
    if _misdirected(obeyed, order, seen):
        return "disconnect"
    if not seen.promoted:
        return _promotion(obeyed, order, seen)
    if seen.suspended and order.alone and seen.link != "connected":
        return "resume"
    if step := _link(obeyed, order, seen):
        return step
    if seen.suspended:
        return None
    if order.release:
        return None if seen.used else "unmount" if seen.mounted else "demote"
    return _serve(obeyed, order, seen)


def _promotion(obeyed: Obeyed, order: Order, seen: Seen) -> Step | None:
    if seen.disk == "failed":
        return None if order.in_sync else _stop(seen)
    if seen.link == "connected" and order.in_sync and not seen.peer_promoted:
        # DRBD does not suspend writes at the loss of a peer that it knows to be behind.
        return "promote" if seen.disk == seen.peer_disk == "uptodate" and not order.release else None
    if not _promotable(obeyed, seen):
        return _link(obeyed, order, seen) if order.in_sync else None
    if seen.link == "connected" or (order.alone and seen.link == "connecting"):
        return "disconnect"
    return "promote-alone" if order.alone else None


def _serve(obeyed: Obeyed, order: Order, seen: Seen) -> Step | None:
    if not obeyed.formatted:
        return "format"
    if not seen.mounted:
        return "mount"
    if seen.damaged and not seen.used:
        return "unmount"  # it is checked when it is mounted again
    if 0 < seen.room < order.size:
        return "enlarge"
    if seen.link != "connected" or not seen.disk == seen.peer_disk == "uptodate":
        return None
    if order.grow_to > obeyed.grown:
        return "grow"
    return "verify" if order.verify > max(obeyed.verified, obeyed.verifying) else None


def _misdirected(obeyed: Obeyed, order: Order, seen: Seen) -> bool:
    """Tell whether the device looks for another node than the twin, or in the wrong place."""
    twin, linked = order.twin, obeyed.linked
    if seen.link == "standalone":
        return False
    if twin is None or not _linked_to_twin(obeyed):
        return True
    return seen.link == "connecting" and bool(twin.key and twin.address) and twin != linked


def _link(obeyed: Obeyed, order: Order, seen: Seen) -> Step | None:
    if _misdirected(obeyed, order, seen):
        return "disconnect"
    reachable = order.twin is not None and order.twin.key and order.twin.address
    return "connect" if reachable and seen.link == "standalone" else None
