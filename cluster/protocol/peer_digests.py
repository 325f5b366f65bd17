"""A node sends digests of its peer records, so that a new session transfers only those that differ.

Peers are in groups by their id, and each group has a sum of its records, which changes with any of them. A
node says its sums; what it lacks are the groups whose sums are others.
"""

import struct
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from itertools import chain
from typing import Any
from zlib import crc32

import msgspec
from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.protocol import codec
from cluster.protocol.dataplane import DataplaneChanges, PeerRecord

GROUP = 16
"""A group has this many peers: a changed node costs as many records, and a group some 8 bytes."""
MAX_GROUPS = 4096
_SIZE = 8
_ALL = 1 << 8 * _SIZE


class OtherPeers(ShoalError):
    """The node's peer records no longer match the digests that it sent."""


def sums(peers: Mapping[str, PeerRecord]) -> bytes:
    """Return the group digests of these peer records."""
    groups = 1
    while groups * GROUP < len(peers) and groups < MAX_GROUPS:
        groups *= 2
    return _joined(_sums(peers.values(), groups))


def whole(known: Mapping[str, PeerRecord], changes: DataplaneChanges) -> DataplaneChanges:
    """Return a full batch, completed with the omitted peers from those that the node knows. Raises OtherPeers
    when the node no longer knows them."""
    if not changes.peer_sums:
        return changes
    groups = len(changes.peer_sums) // _SIZE
    own, wanted = _sums(known.values(), groups), _parted(changes.peer_sums)
    peers = {
        id: record for id, record in known.items() if own[_group(id, groups)] == wanted[_group(id, groups)]
    }
    peers.update((record.node_id, record) for record in changes.peers)
    if _sums(peers.values(), groups) != wanted:
        raise OtherPeers("what the managers left out is not known here any more")
    return replace(changes, peers=tuple(peers.values()), peer_sums=b"")


class PeerDigests:
    """A manager keeps the digests of all peers, for each number of groups that nodes have used."""

    def __init__(self, peers: Mapping[str, PeerRecord]) -> None:
        self._peers = peers
        self._sums: dict[int, list[int]] = {}
        self._groups: dict[int, list[dict[str, PeerRecord]]] = {}

    def changed(self, node_id: str, before: PeerRecord | None, now: PeerRecord | None) -> None:
        """Update the digests after a peer record was changed, added or removed."""
        difference = _sum(now) - _sum(before) if self._sums else 0
        for groups, sums in self._sums.items():
            group = _group(node_id, groups)
            sums[group] = (sums[group] + difference) % _ALL
            if now is None:
                self._groups[groups][group].pop(node_id, None)
            else:
                self._groups[groups][group][node_id] = now

    def lacking(self, said: bytes) -> tuple[tuple[PeerRecord, ...], bytes]:
        """Return the peers that a node with these digests lacks, and the current digests."""
        groups = len(said) // _SIZE
        if groups not in self._sums:
            self._sums[groups] = _sums(self._peers.values(), groups)
            self._groups[groups] = [{} for _ in range(groups)]
            for node_id, record in self._peers.items():
                self._groups[groups][_group(node_id, groups)][node_id] = record
        now = self._sums[groups]
        others = [group for group, each in enumerate(_parted(said)) if each != now[group]]
        return tuple(chain.from_iterable(self._groups[groups][each].values() for each in others)), _joined(
            now
        )


def sound(said: bytes) -> bool:
    """Return whether a node's digests have a valid length."""
    groups = len(said) // _SIZE
    return len(said) % _SIZE == 0 and groups <= MAX_GROUPS and groups & (groups - 1) == 0


def _group(node_id: str, groups: int) -> int:
    return crc32(node_id.encode()) % groups


def _sum(record: PeerRecord | None) -> int:
    """A number for what it says, whichever version reads it."""
    if record is None:
        return 0
    plain = _ordered(msgspec.msgpack.decode(codec.encode(record)))
    return int.from_bytes(blake2b(msgspec.msgpack.encode(plain), digest_size=_SIZE).digest())


def _ordered(value: Any) -> Any:
    """The same without maps, whose order may vary."""
    if isinstance(value, dict):
        return sorted((key, _ordered(item)) for key, item in value.items())
    return value


def _sums(peers: Iterable[PeerRecord], groups: int) -> list[int]:
    sums = [0] * groups
    for record in peers:
        group = _group(record.node_id, groups)
        sums[group] = (sums[group] + _sum(record)) % _ALL
    return sums


def _joined(sums: list[int]) -> bytes:
    return struct.pack(f">{len(sums)}Q", *sums)


def _parted(said: bytes) -> list[int]:
    return list(struct.unpack_from(f">{len(said) // _SIZE}Q", said))
