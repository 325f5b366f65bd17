"""Handles a leader whose disk, or too many followers' disks, are full (see disk_reserve.py)."""

import logging

from cluster.seams import SECOND, Clock
from manager.raft.errors import NoRoom
from manager.raft.hooks import Engine
from manager.raft.leading.hand_over import HAND_OVER, HandOver
from manager.raft.leading.replication import Replication
from manager.raft.peers.peer import Peer
from manager.raft.storage.disk_reserve import DiskReserve, Urgency

log = logging.getLogger("shoal.raft")

RETRY = 5 * SECOND
"""A full leader whose transfer failed tries again after this long."""


class SteppingAside:
    """This class transfers leadership and refuses writes on full disks. follower.py has the other side."""

    def __init__(
        self, core: Engine, room: DiskReserve, replication: Replication, hand_over: HandOver, clock: Clock
    ) -> None:
        self._core = core
        self.room = room
        self._replication = replication
        self._hand_over = hand_over
        self._clock = clock
        self._relief_at = 0

    @property
    def concerned(self) -> bool:
        """Return whether any member's disk is known to be full."""
        return bool(self._replication.full) or self.room.full

    def no_room(self) -> NoRoom | None:
        """Return the error for a write while disks are too full; None if writing is possible."""
        if self.room.full:
            own = self._core.selfNode.id
            return NoRoom(f"the leading manager, {own}, can't keep a write: {self.room.reason}")
        voters = self._core.voters()
        full = self._replication.full & voters
        managers = len(voters) + 1
        if (managers - len(full)) * 2 > managers:
            return None
        names = ", ".join(sorted(peer.id for peer in full))
        return NoRoom(
            f"the disks of managers {names} are full, so no majority can keep a write: free space there, and "
            "they go on by themselves"
        )

    def admit(self, size: int, urgency: Urgency) -> bool:
        """Return whether an entry is taken in spite of `no_room`. Full followers would take none."""
        return not self._core.voters() and self.room.admit(size, urgency)

    def advance(self) -> None:
        """Transfer leadership to a member with free space, if this leader's disk is full."""
        core = self._core
        if not self.room.full or not core.leads() or self._hand_over.under_way:
            return
        now = self._clock.monotonic()
        if now < self._relief_at:
            return
        candidates = (core.voters() & core.connected()) - self._replication.full
        if not candidates:
            return
        self._relief_at = now + HAND_OVER + RETRY
        chosen: Peer = max(candidates, key=lambda peer: (core.match_index()[peer], peer.id))
        log.warning("the disk is full: handing leadership over", extra={"peer": chosen.id})
        self._hand_over.begin(chosen)
