"""Encrypts and authenticates (AES-256-GCM) streams in chunks, and single small messages.

A stream: magic, the key's id, a random salt, then chunks: length and last-mark, ciphertext, tag. The
stream's own key is derived (HKDF-SHA256) from the key, the salt and a context that says what the stream is,
so one stream's bytes mean nothing in another. The nonce is the chunk's number, and the last chunk is marked
under the tag: a chunk that is missing, swapped, repeated or cut off at the end is noticed.
"""

import struct
from collections.abc import Callable, Iterable, Iterator

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from cluster.errors import ShoalError
from cluster.files import exactly
from cluster.seams import Random, system_random

KEY_SIZE = 32
"""Every key here has this many bytes."""
SALT_SIZE = 32
NONCE_SIZE = 12
TAG_SIZE = 16
CHUNK = 1 << 20
"""A stream is encrypted in chunks of this many bytes."""
MAGIC = b"SHOALSEAL1\n"
_ID_SIZE = 8
_HEADER = struct.Struct(f"{len(MAGIC)}s{_ID_SIZE}s{SALT_SIZE}s")
_CHUNK = struct.Struct("<I?")  # length of the plain text; whether it is the last


class WrongKey(ShoalError):
    """The data was encrypted with another key."""


class Damaged(ShoalError):
    """The data failed authentication: it was changed or truncated, or is something else altogether."""


def new_key(random: Random) -> bytes:
    """Generate a random key."""
    return random.getrandbits(8 * KEY_SIZE).to_bytes(KEY_SIZE, "big")


def key_id(key: bytes) -> str:
    """Return a key's id, 16 hexadecimal digits that reveal nothing of the key."""
    return derived(key, b"", b"shoal key id")[:_ID_SIZE].hex()


def derived(key: bytes, salt: bytes, context: bytes) -> bytes:
    """Derive a key for one purpose only (HKDF-SHA256, RFC 5869)."""
    return HKDF(hashes.SHA256(), KEY_SIZE, salt or None, context).derive(key)


# --- single messages --------------------------------------------------------------------------------------


def seal_message(key: bytes, message: bytes, context: bytes, random: Random) -> bytes:
    """Encrypt a message to nonce, ciphertext and tag. Random nonces allow at most 2^32 messages per key."""
    nonce = random.getrandbits(8 * NONCE_SIZE).to_bytes(NONCE_SIZE, "big")
    return nonce + AESGCM(key).encrypt(nonce, message, context)


def unseal_message(key: bytes, sealed: bytes, context: bytes) -> bytes:
    """Decrypt a message that was encrypted with this key and context. Raises Damaged."""
    try:
        return AESGCM(key).decrypt(sealed[:NONCE_SIZE], sealed[NONCE_SIZE:], context)
    except (InvalidTag, ValueError) as error:
        raise Damaged("its authentication tag is wrong") from error


# --- streams ----------------------------------------------------------------------------------------------


class Sealer:
    """A sealer encrypts one stream: write `head`, then the result of each `add`, then that of `finish`."""

    def __init__(self, key: bytes, context: bytes = b"", random: Random | None = None) -> None:
        salt = (random or system_random()).getrandbits(8 * SALT_SIZE).to_bytes(SALT_SIZE, "big")
        self.head = _HEADER.pack(MAGIC, bytes.fromhex(key_id(key)), salt)
        self._aead = AESGCM(derived(key, salt, context))
        self._buffer = bytearray()
        self._number = 0

    def add(self, data: bytes) -> bytes:
        """Add plaintext, and return the encrypted chunks that became full, often none."""
        self._buffer += data
        sealed = []
        while len(self._buffer) > CHUNK:  # a full last chunk is left to finish, which marks it
            sealed.append(self._chunk(bytes(self._buffer[:CHUNK]), last=False))
            del self._buffer[:CHUNK]
        return b"".join(sealed)

    def finish(self) -> bytes:
        """Return the last encrypted chunk."""
        return self._chunk(bytes(self._buffer), last=True)

    def _chunk(self, data: bytes, last: bool) -> bytes:
        head = _CHUNK.pack(len(data), last)
        sealed = self._aead.encrypt(_nonce(self._number), data, head)
        self._number += 1
        return head + sealed


def seal(
    chunks: Iterable[bytes], key: bytes, context: bytes = b"", random: Random | None = None
) -> Iterator[bytes]:
    """Encrypt the chunks as one stream, and yield it in pieces of about a megabyte.

    `context` says what the stream is (say "shoal backup 1" and the cluster's id); `unseal` needs the same.
    """
    sealer = Sealer(key, context, random)
    yield sealer.head
    for chunk in chunks:
        if sealed := sealer.add(chunk):
            yield sealed
    yield sealer.finish()


def unseal(read: Callable[[int], bytes], key: bytes, context: bytes = b"") -> Iterator[bytes]:
    """Decrypt a stream, and yield pieces of about a megabyte, each authenticated first.

    `read(n)` returns at most n bytes and none at the end, like a file's. Raises WrongKey or Damaged, the
    latter also if the stream is truncated or has trailing bytes: it is complete only when the iterator ends.
    """
    try:
        magic, sealed_with, salt = _HEADER.unpack(exactly(read, _HEADER.size))
    except struct.error as error:
        raise Damaged("it is too short to be a sealed file") from error
    if magic != MAGIC:
        raise Damaged("it is not a sealed file, or its first bytes are damaged")
    if sealed_with.hex() != key_id(key):
        raise WrongKey(f"it is sealed with key {sealed_with.hex()}, and the key given is {key_id(key)}")
    aead = AESGCM(derived(key, salt, context))
    number, last = 0, False
    while not last:
        head = exactly(read, _CHUNK.size)
        if len(head) < _CHUNK.size:
            raise Damaged(f"it ends early, after {number} chunks")
        length, last = _CHUNK.unpack(head)
        if length > CHUNK:
            raise Damaged(f"chunk {number} is damaged")
        try:
            chunk = aead.decrypt(_nonce(number), exactly(read, length + TAG_SIZE), head)
        except (InvalidTag, ValueError) as error:
            raise Damaged(f"chunk {number} is damaged or cut off, or it is of something else") from error
        if chunk:
            yield chunk
        number += 1
    if read(1):
        raise Damaged("there are bytes behind its end")


def sealed_with(head: bytes) -> str | None:
    """Return the id of the key of an encrypted stream with these first bytes; None for other data."""
    if len(head) < _HEADER.size or not head.startswith(MAGIC):
        return None
    kind: bytes = _HEADER.unpack(head[: _HEADER.size])[1]
    return kind.hex()


HEADER_SIZE = _HEADER.size
"""`sealed_with` needs this many bytes."""


def _nonce(number: int) -> bytes:
    return number.to_bytes(NONCE_SIZE, "big")
