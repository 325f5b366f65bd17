"""Encodes checksummed frames; a frame is the unit of a log file that one sync made durable.

Sequence number, length, checksum of the header, checksum of the payload; the payload is a list of records,
encrypted. The checksums are of what is on disk: whether a frame is whole is known without any key, and a
whole frame that does not decrypt was not torn by a crash.

A flipped bit in the newest frame looks like a torn write. Telling them apart would take a note of the
durable length, synced after the frame and before the acknowledgement: a second sync for every commit.
"""

import struct
import zlib
from collections.abc import Iterable, Iterator

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from cluster.seams import Random
from manager.keys.sealing import NONCE_SIZE, SALT_SIZE, derived
from manager.raft.storage.keyring import SEALED_LOG, DataKey

_MAGIC = b"SHfr"
_FRAME = struct.Struct("<4sQI")  # magic, sequence number, payload length
_SUMS = struct.Struct("<II")  # crc32 of the 16 bytes before, crc32 of the payload
HEADER_SIZE = _FRAME.size + _SUMS.size
_LENGTH = struct.Struct("<I")
_SEQUENCE = struct.Struct("<Q")

_SEALED_FILE = struct.Struct(f"<10s8s{SALT_SIZE}sI")  # magic, id of the data key, salt, crc32 of these


class BadHead(Exception):
    """A log file's header is damaged, or the file is no log."""


class FrameCipher:
    """This cipher encrypts the payloads of one log file, with a key of its own.

    The nonces are random: after a crash other frames are written under the numbers of torn ones, and no two
    may share a nonce. With at most some 10^5 frames in a file, they never do.
    """

    def __init__(self, key: DataKey, salt: bytes, context: bytes, random: Random) -> None:
        self.key_id = key.id
        self._aead = AESGCM(derived(key.key, salt, context))
        self._random = random
        head = _SEALED_FILE.pack(SEALED_LOG, bytes.fromhex(key.id), salt, 0)[:-4]
        self.head = head + zlib.crc32(head).to_bytes(4, "little")

    @classmethod
    def new(cls, key: DataKey, context: bytes, random: Random) -> "FrameCipher":
        """Return the cipher for a new file, which must begin with its `head`."""
        return cls(key, random.getrandbits(8 * SALT_SIZE).to_bytes(SALT_SIZE, "big"), context, random)

    def encrypt(self, sequence: int, payload: bytes) -> bytes:
        """Encrypt a payload to nonce, ciphertext and tag, bound to the frame's number."""
        nonce = self._random.getrandbits(8 * NONCE_SIZE).to_bytes(NONCE_SIZE, "big")
        return nonce + self._aead.encrypt(nonce, payload, _SEQUENCE.pack(sequence))

    def decrypt(self, sequence: int, payload: bytes) -> bytes | None:
        """Decrypt the payload of the frame with that number; return None if it is not authentic."""
        try:
            return self._aead.decrypt(payload[:NONCE_SIZE], payload[NONCE_SIZE:], _SEQUENCE.pack(sequence))
        except (InvalidTag, ValueError):
            return None


def parse_header(data: bytes) -> tuple[int, str, bytes]:
    """Parse a log file's header into the offset of the first frame, the data key's id, and the salt.

    Raises BadHead.
    """
    if len(data) < _SEALED_FILE.size or not data.startswith(SEALED_LOG):
        raise BadHead
    _, key_id, salt, checksum = _SEALED_FILE.unpack_from(data)
    if zlib.crc32(data[: _SEALED_FILE.size - 4]) != checksum:
        raise BadHead
    return _SEALED_FILE.size, key_id.hex(), salt


def payload_of(records: Iterable[bytes]) -> bytes:
    """Join records into a frame's payload, not yet encrypted."""
    parts = []
    for record in records:
        parts.append(_LENGTH.pack(len(record)))
        parts.append(record)
    return b"".join(parts)


def encode_frame(sequence: int, payload: bytes) -> bytes:
    """Encode a payload as a frame."""
    header = _FRAME.pack(_MAGIC, sequence, len(payload))
    return header + _SUMS.pack(zlib.crc32(header), zlib.crc32(payload)) + payload


def records_of(payload: bytes) -> Iterator[bytes]:
    """Yield the records of a frame's decrypted payload."""
    position = 0
    while position < len(payload):
        (length,) = _LENGTH.unpack_from(payload, position)
        position += _LENGTH.size + length
        yield payload[position - length : position]


def whole_frame(data: bytes, offset: int, sequence: int | None = None) -> tuple[int, bytes] | None:
    """Return number and payload of the intact frame at `offset`, or None. `sequence` must match if set."""
    if offset + HEADER_SIZE > len(data):
        return None
    magic, number, length = _FRAME.unpack_from(data, offset)
    header_sum, payload_sum = _SUMS.unpack_from(data, offset + _FRAME.size)
    if magic != _MAGIC or zlib.crc32(data[offset : offset + _FRAME.size]) != header_sum:
        return None
    payload = data[offset + HEADER_SIZE : offset + HEADER_SIZE + length]
    if len(payload) < length or zlib.crc32(payload) != payload_sum or sequence not in (None, number):
        return None
    return number, payload


def later_frame(data: bytes, offset: int, sequence: int) -> bool:
    """Return whether an intact frame with a number above `sequence` lies after `offset`."""
    start = data.find(_MAGIC, offset + 1)
    while start != -1:
        frame = whole_frame(data, start)
        if frame is not None and frame[0] > sequence:
            return True
        start = data.find(_MAGIC, start + 1)
    return False
