"""The folder of a stopped manager of Docker's, made of a store that a real dockerd 29.7 had."""

import base64
import struct
from collections.abc import Iterable
from pathlib import Path

from nacl.secret import SecretBox

from shoal.tools.migrate.manager_folder.reading import IN_CHANGE, IN_SNAPSHOT
from shoal.tools.migrate.manager_folder.wire import content, fields

STORE = (Path(__file__).parents[1] / "unit" / "migrate" / "manager-store.bin").read_bytes()
"""A snapshot's content: the swarm that dockerd-29.json beside it shows."""
_NONCE = bytes(range(24))


def varint(value: int) -> bytes:
    """Seven bits a byte."""
    found = bytearray()
    while value > 0x7F:
        found.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes((*found, value))


def field(place: int, value: int | bytes) -> bytes:
    """One field of a message."""
    if isinstance(value, int):
        return varint(place << 3) + varint(value)
    return varint(place << 3 | 2) + varint(len(value)) + value


def changes(store: bytes, action: int = 1) -> bytes:
    """The change that creates (1), updates (2) or removes (3) all objects of a store."""
    found = fields(store)
    places = {kind: place for place, kind in IN_CHANGE.items()}
    return field(1, 7) + b"".join(
        field(2, field(1, action) + field(places[kind], content([each])))
        for place, kind in IN_SNAPSHOT.items()
        for each in found.get(place, ())
    )


def sealed(data: bytes, key: bytes) -> bytes:
    """A record as SwarmKit encrypts it."""
    return field(1, 1) + field(2, SecretBox(key).encrypt(data, _NONCE).ciphertext) + field(3, _NONCE)


def _record(kind: int, data: bytes) -> bytes:
    record = field(1, kind) + field(2, 0) + field(3, data)
    padding = -len(record) % 8
    length = len(record) | (0x80 | padding) << 56 if padding else len(record)
    return struct.pack("<Q", length) + record + bytes(padding)


def journal(found: Iterable[bytes], key: bytes, first: int = 1, committed: int | None = None) -> bytes:
    """A journal file with these changes, in a file that is longer."""
    entries = [
        field(2, 1) + field(3, first + place) + field(4, sealed(each, key))
        for place, each in enumerate(found)
    ]
    last = first + len(entries) - 1 if committed is None else committed
    records = [
        _record(1, b"who"),
        *(_record(2, each) for each in entries),
        _record(3, field(1, 1) + field(3, last)),
    ]
    return b"".join(records) + bytes(512)


def snapshot(store: bytes, index: int, key: bytes) -> bytes:
    """A snapshot file."""
    metadata = field(2, index) + field(3, 1)
    return field(1, 0) + field(2, field(1, sealed(field(3, store), key)) + field(2, metadata))


def write(
    folder: Path, key: bytes, *, journals: Iterable[bytes], snapshots: Iterable[bytes] = (), lock: bytes = b""
) -> None:
    """All files of a manager that a reader needs; `lock` is the key of locked managers."""
    kept = sealed(key, lock) if lock else field(2, key)
    for name in ("certificates", "raft/wal-v3-encrypted", "raft/snap-v3-encrypted"):
        (folder / name).mkdir(parents=True)
    text = (
        f"-----BEGIN PRIVATE KEY-----\nkek-version: 0\nraft-dek: {base64.b64encode(kept).decode()}\n\nMIGH\n"
    )
    (folder / "certificates" / "swarm-node.key").write_text(text)
    for kind, suffix, files in (("wal", "wal", journals), ("snap", "snap", snapshots)):
        for place, data in enumerate(files):
            (folder / "raft" / f"{kind}-v3-encrypted" / f"{place:016x}-{place:016x}.{suffix}").write_bytes(
                data
            )
