"""Encodes messages to agents as frames. A record for thousands of nodes is encoded once."""

from collections import deque
from collections.abc import Sequence

from msgspec import Raw
from msgspec.structs import replace

from cluster.protocol import codec
from cluster.protocol.messages import Assignments, ManagerMessage

FEW = 8
"""A message with at most this many records is encoded without the cache."""
KEPT = 1 << 17
"""The cache is cleared when it holds more records than this."""

_encoded: dict[int, Raw] = {}
_records: list[object] = []
"""Those whose identities are the keys: they are frozen, and while they live no other has the same."""
_lists: deque[tuple[Sequence[object], Raw]] = deque(maxlen=8)
"""The latest lists of peers, each as a whole: most nodes are sent the very same one."""


def frame_of(message: ManagerMessage) -> bytes:
    """Encode a message to the same bytes as `cluster.protocol.messages.manager_messages` does."""
    if isinstance(message, Assignments):
        changes = message.dataplane
        if len(changes.peers) + len(changes.endpoints) > FEW:
            changes = replace(changes, peers=_whole(changes.peers), endpoints=_each(changes.endpoints))
            message = replace(message, dataplane=changes)
    return codec.encode(message)


def _whole(records: Sequence[object]) -> Raw | tuple[()]:
    if not records:
        return ()
    encoded = next((encoded for each, encoded in _lists if each is records), None)
    if encoded is None:
        encoded = Raw(codec.encode(_each(records)))
        _lists.appendleft((records, encoded))
    return encoded


def _each(records: Sequence[object]) -> tuple[Raw, ...]:
    try:
        return tuple(map(_encoded.__getitem__, map(id, records)))
    except KeyError:
        _learn(records)
    return _each(records)


def _learn(records: Sequence[object]) -> None:
    if len(_records) > KEPT:
        _records.clear()
        _encoded.clear()
    for record in [each for each in records if id(each) not in _encoded]:
        _records.append(record)
        _encoded[id(record)] = Raw(codec.encode(record))
