"""A small record is kept in two slots of one file, which are overwritten in turn and in place.

So it can be changed on a full disk, and a torn write leaves the record from before. All of this blocks, and
raises OSError.
"""

import errno
import os
import zlib
from contextlib import suppress
from pathlib import Path

import msgspec

from cluster.files import sync_directory
from cluster.protocol.codec import UNREADABLE
from worker.sync_volumes.devices import overwrite_in_place

SLOT = 4096


class _Slot(msgspec.Struct, frozen=True):
    count: int
    checksum: int
    record: msgspec.Raw


def read(path: Path) -> bytes:
    """Return the JSON that was written last; nothing if there is none."""
    slot = _newest(path.read_bytes())
    return bytes(slot.record) if slot else b""


def write(path: Path, record: bytes) -> None:
    """Store JSON durably. Only the first write needs room on the disk."""
    descriptor = os.open(path, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
    try:
        last = _newest(os.pread(descriptor, 2 * SLOT, 0))
        count = last.count + 1 if last else 0
        line = msgspec.json.encode(_Slot(count, _checksum(count, record), msgspec.Raw(record)))
        assert len(line) < SLOT
        line = line.ljust(SLOT - 1) + b"\n"
        if last is None:
            overwrite_in_place(descriptor)
            line *= 2
        if os.pwrite(descriptor, line, count % 2 * SLOT) < len(line):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(path))
        os.fdatasync(descriptor)
    finally:
        os.close(descriptor)
    if last is None:
        sync_directory(path.parent)


def _newest(content: bytes) -> _Slot | None:
    slots = []
    for start in (0, SLOT):
        with suppress(*UNREADABLE):
            slot = msgspec.json.decode(content[start : start + SLOT], type=_Slot)
            if slot.checksum == _checksum(slot.count, bytes(slot.record)):
                slots.append(slot)
    return max(slots, key=lambda slot: slot.count, default=None)


def _checksum(count: int, record: bytes) -> int:
    return zlib.crc32(b"%d %b" % (count, record))
