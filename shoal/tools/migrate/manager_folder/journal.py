"""Reads the changes of SwarmKit's store, in order, from etcd's write-ahead log and snapshots.

A journal file is a row of records, each after its length, in a file that was made larger beforehand.
https://github.com/etcd-io/etcd/tree/main/server/storage/wal
"""

import struct
from collections.abc import Iterable, Iterator
from typing import Any, BinaryIO

from shoal.tools.migrate.manager_folder.sealed import unsealed
from shoal.tools.migrate.manager_folder.wire import Damaged, parse
from worker.protobuf import messages

_ENTRY, _STATE = 2, 3
MAX_RECORD = 64 << 20
_etcd = messages(
    "etcd",
    {
        "Record": "type=1:uint data=3:bytes",
        "HardState": "commit=3:uint",
        "Entry": "type=1:uint index=3:uint data=4:bytes",
        "SnapshotFile": "snapshot=2:bytes",
        "Snapshot": "data=1:bytes metadata=2:bytes",
        "Metadata": "index=2:uint",
        "SwarmSnapshot": "store=3:bytes",
    },
)


def records(file: BinaryIO) -> Iterator[tuple[int, bytes]]:
    """Yield each record's type and data; one that a crash cut off ends the file. Raises Damaged."""
    while len(header := file.read(8)) == 8 and any(header):
        (length,) = struct.unpack("<Q", header)
        size, padding = length & (1 << 56) - 1, length >> 56 & 7 if length >> 63 else 0
        if size > MAX_RECORD:
            raise Damaged("a record of the journal is too long")
        data = file.read(size + padding)
        if len(data) < size + padding:
            return
        record = _unless_torn(_etcd.Record, data[:size])
        yield record.type, record.data


def _unless_torn(kind: Any, data: bytes) -> Any:
    """Decode a message; one that a crash left ending in the file's preallocated zeros counts as empty."""
    try:
        return parse(kind, data)
    except Damaged:
        if data.endswith(b"\0"):
            return kind()
        raise


def entries(files: Iterable[BinaryIO], after: int, keys: list[bytes]) -> Iterator[bytes]:
    """Yield the store's committed changes that are newer than the snapshot at index `after`.

    Raises Damaged, also when some are missing.
    """
    by_index: dict[int, bytes] = {}
    committed = 0
    for file in files:
        for kind, data in records(file):
            if kind == _STATE:
                committed = _unless_torn(_etcd.HardState, data).commit or committed
            elif kind == _ENTRY:
                entry = _unless_torn(_etcd.Entry, data)
                by_index[entry.index] = b"" if entry.type else entry.data  # other types change the members
    for index in range(after + 1, committed + 1):
        if index not in by_index:
            raise Damaged(f"the journal lacks entry {index} of {committed}")
        if change := unsealed(by_index[index], keys) if by_index[index] else b"":
            yield change


def snapshot(data: bytes, keys: list[bytes]) -> tuple[int, bytes]:
    """Return a snapshot file's index and the store in it. Raises Damaged."""
    decoded = parse(_etcd.Snapshot, parse(_etcd.SnapshotFile, data).snapshot)
    index = parse(_etcd.Metadata, decoded.metadata).index
    return index, parse(_etcd.SwarmSnapshot, unsealed(decoded.data, keys)).store
