"""Tracks Raft's members: as committed, and as this node's own log already has them."""

from collections.abc import Callable
from typing import NoReturn

from manager.raft.hooks import Engine
from manager.raft.membership import Change, parse_change
from manager.raft.peers.peer import Peer
from manager.raft.peers.transport import PeerTransport
from manager.raft.storage.fence import LeftBehind
from manager.raft.storage.journal import Entry
from manager.raft.storage.snapshot import SnapshotMeta, Snapshots


class Members:
    """This class follows the log's membership changes. A change counts once logged, committed or not."""

    def __init__(
        self,
        core: Engine,
        transport: PeerTransport,
        snapshots: Snapshots,
        committed: dict[str, str],
        left_behind: LeftBehind | None,
        fail_stop: Callable[[str], NoReturn],
    ) -> None:
        self._core = core
        self._transport = transport
        self._snapshots = snapshots
        self._fail_stop = fail_stop
        self.committed = committed
        """This maps node id → address, and is never changed in place."""
        self.removed = False
        """This is True once this node's own removal is committed."""
        self.generation = 0
        """This is the generation of forced new clusters, as committed here."""
        self.left_behind = left_behind
        """This is set when a forced new cluster goes on without this node, which takes no further part."""

    def standing(self) -> int:
        """Return the forced-cluster generation that this node is a member in by its log, or -1."""
        members, generation = self.committed, self.generation
        for entry in self._core.journal().from_index(self._core.raftLastApplied + 1):
            change = parse_change(entry[0])
            if change is not None:
                members = change.apply_to(members)
                generation = max(generation, change.generation)
        return generation if self._core.selfNode.id in members else -1

    # -- logged

    def adopt_entry(self, entry: Entry) -> None:
        """Adopt the membership change in a newly logged entry, if it has one."""
        change = parse_change(entry[0])
        if change is not None:
            self.adopt(change)

    def adopt(self, change: Change) -> None:
        """Put a membership change into effect; call this once for each."""
        if change.kind in ("add", "rem"):
            self._core.change_members(change.kind, Peer(change.node_id, change.address))
        elif change.kind == "move":
            self._readdress(change.node_id, change.address)
        elif change.node_id == self._core.selfNode.id:
            self._core.set_others([])
        else:
            self._core.set_others([Peer(change.node_id, change.address)])

    def undo(self, change: Change) -> None:
        """Undo an uncommitted change that is being truncated from the log."""
        if change.kind in ("add", "rem"):
            self._core.change_members(change.kind, Peer(change.node_id, change.address), undo=True)
        elif change.kind == "move":
            self._readdress(change.node_id, change.before)
        else:
            self._fail_stop("the forced new cluster contradicts this manager's log")

    def _readdress(self, node_id: str, address: str) -> None:
        for peer in self._core.voters():
            if peer.id == node_id:
                peer.address = address
                self._transport.readdress(node_id, address)

    # -- committed

    def commit(self, change: Change) -> None:
        """Record a change as committed. Adopting it again would, after a restart, undo later ones."""
        before, self.committed = self.committed, change.apply_to(self.committed)
        own = self._core.selfNode.id
        self.removed = (self.removed or own in before) and own not in self.committed
        if change.kind == "force":
            self._set_generation(change.generation)

    def restore(self, meta: SnapshotMeta) -> None:
        """Set the members to those of a snapshot."""
        own_id = self._core.selfNode.id
        self.removed = self.removed or (own_id in self.committed and own_id not in meta.members)
        before, self.committed = self.committed, dict(meta.members)
        self._set_generation(meta.generation)
        self._core.set_others(
            [Peer(node_id, address) for node_id, address in meta.members.items() if node_id != own_id]
        )
        for node_id, address in meta.members.items():
            if before.get(node_id, address) != address:  # it moved; one that has not may be about to
                self._readdress(node_id, address)

    def _set_generation(self, generation: int) -> None:
        self.generation = self._snapshots.generation = generation
