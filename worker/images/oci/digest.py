"""Content digests have the form `algorithm:hex` (OCI image spec, descriptor.md)."""

import hashlib
from typing import Protocol

from cluster.values.reference import is_digest
from worker.images.errors import InvalidImage


class Hasher(Protocol):
    """A hasher computes a digest incrementally."""

    def update(self, data: bytes, /) -> None:
        """Add bytes to the hash."""

    def hexdigest(self) -> str:
        """Return the hexadecimal digest of all bytes so far."""


def check_digest(text: str) -> str:
    """Return a valid digest. Raises InvalidImage if it is malformed or of an unknown algorithm."""
    if not is_digest(text):
        raise InvalidImage(f"{text[:80]!r} is not a digest; expected sha256:<64 hexadecimal digits>")
    return text


def digest_of(content: bytes) -> str:
    """Return the SHA-256 digest of some bytes."""
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def hasher(digest: str) -> Hasher:
    """Return a fresh hash object of the algorithm that a (checked) digest names."""
    return hashlib.new(check_digest(digest).partition(":")[0])


def matches(digest: str, content: bytes) -> bool:
    """Return whether the content has that digest."""
    state = hasher(digest)
    state.update(content)
    return state.hexdigest() == hex_of(digest)


def hex_of(digest: str) -> str:
    """Return the hexadecimal part of a digest."""
    return digest.partition(":")[2]


def short(digest: str) -> str:
    """Return a digest's first 12 digits, as docker shows identifiers."""
    return hex_of(digest)[:12]
