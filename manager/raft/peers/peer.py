"""Defines a peer: a member of the managers' Raft group."""

import zlib

from pysyncobj.node import Node as EngineNode


class Peer(EngineNode):  # type: ignore[misc]
    """A peer is a member as pysyncobj knows it; peers are equal by id."""

    def __init__(self, node_id: str, address: str) -> None:
        super().__init__(node_id)
        self.address = address
        self._hash = zlib.crc32(node_id.encode())

    def __hash__(self) -> int:
        """Return a hash that is the same in every process, so that simulations iterate over sets alike."""
        return self._hash
