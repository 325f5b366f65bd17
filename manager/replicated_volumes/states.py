"""A replicated volume is in one phase, and each node has one role in it. Both are derived from its record.

`TRANSITIONS` lists every way in which they change. docs/reference/volume-states.md is generated from it, and
checker.py checks each write against it. Pure.
"""

from enum import Flag, auto
from typing import Literal, NamedTuple

from cluster.objects.replicated_volume import UNKNOWN_OWNER, ReplicatedVolume
from manager.replicated_volumes.nodes import Nodes, reached


class Phase(Flag):
    """A volume is in the first of these phases that applies to it."""

    REMOVED = auto()
    """A user has removed it, and its nodes are deleting their folders."""
    ABSENT = auto()
    """It has no record, or no owner yet."""
    OWNER_UNKNOWN = auto()
    """The recorded owner lacks the present data. Only a user, or the node that has them, ends this."""
    OWNER_FAILED = auto()
    """The primary's copy is missing, inconsistent or on a disk that has failed."""
    FAILOVER_ASKED = auto()
    """A user has asked the secondary to take over."""
    OVERDUE = auto()
    """The owner has been down for the failover delay."""
    OWNER_DOWN = auto()
    """The owner's node is down or removed, and the failover delay is running."""
    UNCONFIRMED = auto()
    """The record of a sync volume may be from a backup, so nothing is ordered until its nodes report."""
    FILLING = auto()
    """It is being filled from set-aside data, and nobody may use it."""
    CREATING = auto()
    """A sync volume has no file system yet."""
    SERVING = auto()
    """The owner has the data, and one task may use them."""


class ReplicaRole(Flag):
    """A node has the first of these roles that applies to it."""

    OWNER = auto()
    """It has the present data. In a sync volume it is the primary."""
    IN_SYNC = auto()
    """It is the secondary, and has every acknowledged write."""
    RELEASED = auto()
    """It has a whole copy, the owner is down, and no promise to the owner binds it any more."""
    COPY = auto()
    """It has a whole copy of an earlier moment."""
    LEFT_BEHIND = auto()
    """It has the data of an earlier moment, which are not updated any more."""
    OVERTAKEN = auto()
    """It may have writes that the volume lacks, so it sets its data aside."""
    FAILED = auto()
    """It is the secondary, and its copy is missing, inconsistent or on a disk that has failed."""
    OUTDATED = auto()
    """It is the secondary, and may lack acknowledged writes."""
    RECEIVING = auto()
    """It is to get a copy, and has no whole one yet."""
    SPARE = auto()
    """It has a folder that counts as no copy. That is deleted once it is not needed."""
    NONE = auto()
    """It has nothing of the volume."""


def phase(volume: ReplicatedVolume | None) -> Phase:
    """Return a volume's phase."""
    if volume is None or volume.removed or not volume.node_id:
        return Phase.REMOVED if volume is not None and volume.removed else Phase.ABSENT
    sync = volume.sync
    if volume.node_id == UNKNOWN_OWNER:
        return Phase.OWNER_UNKNOWN
    if sync is not None and volume.node_id in sync.unusable:
        return Phase.OWNER_FAILED
    if sync is not None and sync.failover_by:
        return Phase.FAILOVER_ASKED
    if volume.lost_at:
        over = volume.waited == volume.lost_at or (sync is not None and not volume.delay)
        return Phase.OVERDUE if over else Phase.OWNER_DOWN
    if sync is not None and sync.unheard:
        return Phase.UNCONFIRMED
    if volume.unfinished:
        return Phase.FILLING
    return Phase.SERVING if sync is None or sync.formatted else Phase.CREATING


def role(volume: ReplicatedVolume, node_id: str) -> ReplicaRole:
    """Return a node's role in a volume."""
    if node_id in ("", volume.node_id):
        return ReplicaRole.OWNER if node_id else ReplicaRole.NONE
    sync = volume.sync if volume.sync is not None and volume.sync.secondary == node_id else None
    if sync is not None and sync.in_sync and node_id not in sync.unusable and not sync.unheard:
        return ReplicaRole.IN_SYNC
    if (copy := next((each for each in volume.copies if each.node_id == node_id), None)) is not None:
        promises = volume.delay and volume.leased
        released = phase(volume) in DOWN and (not promises or copy.released == volume.lost_at)
        return ReplicaRole.RELEASED if released else ReplicaRole.COPY
    if any(each.node_id == node_id for each in volume.left_behind):
        return ReplicaRole.LEFT_BEHIND
    if node_id in volume.overtaken or node_id in volume.ahead:
        return ReplicaRole.OVERTAKEN
    if sync is not None:
        return ReplicaRole.FAILED if node_id in sync.unusable else ReplicaRole.OUTDATED
    if node_id in volume.receivers:
        return ReplicaRole.RECEIVING
    return ReplicaRole.SPARE if node_id in volume.folders else ReplicaRole.NONE


def unavailable(nodes: Nodes, volume: ReplicatedVolume) -> bool:
    """Tell whether a volume has data that no task can get at present."""
    now, sync = phase(volume), volume.sync
    if now not in EXISTING:
        return False
    lost = now is Phase.OWNER_FAILED or not reached(nodes, volume.node_id)
    return lost if sync is None else bool(sync.unheard) or (sync.formatted and lost)


def contradiction(volume: ReplicatedVolume) -> str:
    """Name a combination of fields that no record may have; "" if this one is legal."""
    sync, owner = volume.sync, volume.node_id
    secondary = sync.secondary if sync is not None else ""
    replicas = [*(each.node_id for each in volume.copies), *(each.node_id for each in volume.left_behind)]
    listed = [each for each in (owner, secondary, *replicas) if each]
    illegal = {
        "a node has two roles": len(set(listed)) < len(listed),
        "it is removed, and has an owner or a replica": volume.removed and listed,
        "it has no owner, and has a task, a replica or an outage": not owner
        and (listed or volume.task_id or volume.lost_at),
        "it has waited out another outage than the present one": volume.waited not in (0, volume.lost_at),
        "it has waited out an owner that is not known": owner == UNKNOWN_OWNER and volume.waited,
        "it has both a mirror and periodic copies": sync and (volume.copies or volume.receivers),
        "it is in sync without a secondary": sync and sync.in_sync and not secondary,
        "it is both in sync and outdated": sync and sync.in_sync and sync.outdated_at,
    }
    return next((what for what, applies in illegal.items() if applies), "")


UP = Phase.SERVING | Phase.CREATING | Phase.FILLING | Phase.UNCONFIRMED
DOWN = Phase.OWNER_DOWN | Phase.OVERDUE
EXISTING = ~(Phase.ABSENT | Phase.REMOVED)
ANY_ROLE = ~ReplicaRole(0)
KEPT = ReplicaRole.OWNER | ReplicaRole.OVERTAKEN | ReplicaRole.NONE
"""The former owner is the new one, or sets its data aside, or has left the cluster."""


class Transition(NamedTuple):
    """A transition leads from a phase of `before` to one of `after`, and may give one node another role.

    With `former` it ends the owner's generation, and leaves that node in one of these roles. With `loss` it
    records a `Failover`, as made by Shoal or by a user.
    """

    event: str
    back_end: Literal["copies", "DRBD", "both"]
    before: Phase
    after: Phase
    was: ReplicaRole = ANY_ROLE
    becomes: ReplicaRole | None = None
    former: ReplicaRole | None = None
    loss: Literal["", "Shoal", "user"] = ""

    def open_to(self, volume: ReplicatedVolume, node_id: str) -> bool:
        """Tell whether the volume's phase and the node's role let this transition begin."""
        return phase(volume) in self.before and role(volume, node_id) in self.was


_P, _R = Phase, ReplicaRole
# fmt: off
TRANSITIONS = (
    # Everyday life.
    Transition("A task, a user or a node's data begins the volume", "both",
               _P.ABSENT | _P.REMOVED, UP | _P.OWNER_FAILED, ANY_ROLE, _R.OWNER, former=_R.NONE),
    Transition("The primary has made the file system", "DRBD", _P.CREATING, _P.SERVING),
    Transition("The primary reports that both copies are up to date", "DRBD",
               EXISTING, EXISTING, _R.OUTDATED | _R.FAILED, _R.IN_SYNC),
    Transition("A task moves, and its new node has made the last copy", "copies",
               _P.SERVING | DOWN, _P.SERVING, ANY_ROLE, _R.OWNER, former=_R.LEFT_BEHIND),
    Transition("A task moves, and the primary has let go", "DRBD",
               EXISTING, UP, _R.IN_SYNC, _R.OWNER, former=_R.IN_SYNC),
    # A failover.
    Transition("The owner's node goes down", "both", UP, _P.OWNER_DOWN),
    Transition("The owner's node goes down, and the failover delay is 0", "DRBD", UP, _P.OVERDUE),
    Transition("The failover delay is over", "both", _P.OWNER_DOWN, _P.OVERDUE),
    Transition("The delay is changed, or another outage has begun", "both", _P.OVERDUE, _P.OWNER_DOWN),
    Transition("The owner's node is back", "both", DOWN, UP),
    Transition("A node's promises to the owner have run out", "copies",
               EXISTING, DOWN, ANY_ROLE, _R.RELEASED),
    COPY_TAKES_OVER := Transition("The newest copy takes over", "copies",
               _P.OVERDUE, _P.SERVING | _P.FILLING, _R.RELEASED, _R.OWNER,
               former=_R.OVERTAKEN | _R.NONE, loss="Shoal"),
    Transition("The primary's copy fails", "DRBD", EXISTING, _P.OWNER_FAILED),
    Transition("A user asks for a failover without loss", "DRBD", UP | DOWN, _P.FAILOVER_ASKED),
    Transition("The primary's copy is whole again, or the user's request has lapsed", "DRBD",
               _P.OWNER_FAILED | _P.FAILOVER_ASKED, EXISTING),
    SECONDARY_TAKES_OVER := Transition("The secondary has cut its connection, and takes over", "DRBD",
               _P.OVERDUE | _P.OWNER_FAILED | _P.FAILOVER_ASKED, UP, _R.IN_SYNC, _R.OWNER,
               former=_R.OUTDATED | _R.FAILED | _R.OVERTAKEN),
    Transition("A user fails over to a copy", "copies",
               EXISTING, _P.SERVING | _P.FILLING, _R.RELEASED | _R.COPY | _R.LEFT_BEHIND, _R.OWNER,
               former=_R.OVERTAKEN | _R.NONE, loss="user"),
    Transition("A user forces a failover to a copy that may be outdated", "DRBD",
               EXISTING, EXISTING, ~_R.FAILED, _R.OWNER, former=KEPT, loss="user"),
    # Other data.
    Transition("A user begins to fill the volume", "both", _P.SERVING | _P.CREATING, _P.FILLING),
    Transition("The volume is filled", "both", _P.FILLING, _P.SERVING | _P.CREATING),
    Transition("A user imports, restores or converts; a task begins an unformatted volume elsewhere; or a "
               "node turns out to have the present data", "both",
               EXISTING, EXISTING, ANY_ROLE, _R.OWNER, former=KEPT),
    # Managers from a backup.
    Transition("The managers are restored, or a node of the pair has joined anew", "DRBD",
               UP, _P.UNCONFIRMED),
    Transition("The former primary reports that it is the secondary of a later pair", "DRBD",
               EXISTING, _P.UNCONFIRMED | _P.OWNER_FAILED, ANY_ROLE, _R.OWNER,
               former=_R.OUTDATED | _R.FAILED),
    Transition("Both nodes have reported", "DRBD", _P.UNCONFIRMED, UP),
    Transition("The owner lacks the data, or another node has later ones", "copies",
               EXISTING, _P.OWNER_UNKNOWN, former=ANY_ROLE),
    # The end.
    Transition("A user removes the volume", "both", ~Phase(0), _P.REMOVED, former=_R.SPARE | _R.NONE),
    Transition("The last folder is deleted", "both", _P.REMOVED, _P.ABSENT, former=_R.NONE),
)
# fmt: on
