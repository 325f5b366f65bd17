"""Before each pass of a move, the source sends an offer, and then a listing of paths.

A *full* pass lists the stamps of all regular files, and rsync walks the volume. A *partial* pass lists what
has changed since the pass before, and rsync reads only that.
"""

from collections.abc import Iterable, Iterator
from enum import StrEnum

import msgspec

from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.moving import tree

_BATCH_BYTES, _ENTRY_BYTES = 64 << 10, 16


class VolumeOffer(msgspec.Struct, frozen=True):
    """The source describes a volume. The listed files' `size` counts holes, and `room` does not."""

    labels: dict[str, str]
    created_at: int
    used_at: int
    seeded: bytes
    size: int
    room: int
    pass_id: str
    partial: bool = False


class Entry(StrEnum):
    """A partial pass lists this for a path that is no regular file."""

    GONE = "gone"
    NEW = "new"
    """The copy's entry is removed with all below it, and then copied."""
    KEPT = "kept"
    """The entry is the same directory, with other attributes."""


Listing = dict[bytes, int | Entry]
"""A regular file is listed with its stamp."""


def batches(entries: Iterable[tuple[bytes, int | Entry]]) -> Iterator[bytes]:
    """Encode a listing in batches that fit into a frame."""
    batch: Listing = {}
    size = 0
    for path, entry in entries:
        batch[path] = entry
        if (size := size + len(path) + _ENTRY_BYTES) >= _BATCH_BYTES:
            yield msgspec.msgpack.encode(batch)
            batch, size = {}, 0
    if batch:
        yield msgspec.msgpack.encode(batch)


def decoded(batch: bytes) -> Listing:
    """Decode another node's batch. Raises CopyFailed."""
    try:
        listing = msgspec.msgpack.decode(batch, type=Listing)
    except msgspec.DecodeError as error:
        raise CopyFailed(f"the other node's list of files can't be read: {error}") from error
    if not all(map(tree.is_below, listing)):
        raise CopyFailed("the other node's list of files has a path that is not in the volume")
    return listing
