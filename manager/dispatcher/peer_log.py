"""Logs which nodes' records changed, in order. All nodes need them, so the work is shared.

An agent's hello has digests of the nodes that it knows (`cluster.protocol.peer_digests`), so the first
message of a session leaves those out.
"""

from collections.abc import Iterable, Mapping
from itertools import takewhile
from typing import NamedTuple

from cluster.protocol.dataplane import PeerRecord


class PeerChanges(NamedTuple):
    """These are the changed peers' current records, and the ids of the removed peers."""

    changed: tuple[PeerRecord, ...] = ()
    removed: tuple[str, ...] = ()


class PeerLog:
    """The log holds each node once, at its latest change. A reader keeps only its position."""

    def __init__(self, peers: Mapping[str, PeerRecord]) -> None:
        """Args: peers: a live view of all records by node id; call `note` for each change."""
        self._peers = peers
        self._positions: dict[str, int] = {}
        self._answers: dict[int, PeerChanges] = {}
        self.end = 0
        """This is the position of a reader that is up to date."""

    def note(self, node_id: str) -> None:
        """Record that a node's record was changed, added or removed."""
        self.end += 1
        self._positions.pop(node_id, None)
        self._positions[node_id] = self.end
        self._answers.clear()

    def since(self, position: int) -> PeerChanges:
        """Return the changes after a position. Readers at the same position get the same object."""
        if position not in self._answers:
            ids = list(takewhile(lambda id: self._positions[id] > position, reversed(self._positions)))
            self._answers[position] = PeerChanges(
                tuple(self._peers[id] for id in ids if id in self._peers),
                tuple(id for id in ids if id not in self._peers),
            )
        return self._answers[position]

    def forget(self, position: int) -> None:
        """Drop the entries up to a position that all readers have reached."""
        self._positions = {id: at for id, at in self._positions.items() if at > position}

    def take_over(self, older: "PeerLog", changed: Iterable[str]) -> None:
        """Continue an older log, so that its readers' positions hold. `changed` are the nodes that differ."""
        self._positions, self.end = dict(older._positions), older.end
        self._answers.clear()
        for node_id in changed:
            self.note(node_id)
