"""Writes and reads the state file, which is an encrypted backup of the managers' state.

The file consists of magic bytes, the header's length, the unencrypted header as JSON, and the encrypted
state. scrypt derives the key from a passphrase, or from the cluster's unlock key as text. The header is
authenticated together with the encrypted state, so neither can be changed, swapped or truncated unnoticed.
The only I/O is through the given `read` function.
"""

import hashlib
import io
import struct
from collections.abc import Callable, Iterator
from typing import Literal, NamedTuple

import msgspec

from cluster.errors import InvalidArgument, ShoalError, Unauthorized
from cluster.files import exactly
from cluster.objects import Cluster, Node, Secret, Service
from cluster.seams import Random
from manager.keys import sealing
from manager.store import snapshot
from manager.store.entry import UnknownSchema
from manager.store.view import View

MAGIC = b"SHOALBACKUP1\n"
VERSION = 1
_LENGTH = struct.Struct("<I")
_MAX_HEADER = 1 << 16
_SALT = 16
_MAX_MEMORY = 256 << 20  # that making the key may take
MIN_PASSPHRASE_LENGTH = 8
"""A passphrase needs at least this many characters."""

SecretKind = Literal["passphrase", "unlock key"]


class DamagedBackup(ShoalError):
    """The file is not a complete, intact state file. The HTTP status is 400, and nothing was changed."""

    status = 400


class Scrypt(msgspec.Struct, frozen=True):
    """The scrypt parameters that derive the key from the passphrase (RFC 7914). `salt` is hexadecimal."""

    salt: str
    n: int = 1 << 15
    r: int = 8
    p: int = 1

    def key(self, secret: str) -> bytes:
        """Derive the encryption key from `secret`.

        With the default parameters, this takes about 0.1 s and 32 MiB.
        """
        memory = 128 * self.r * (self.n + self.p + 2)
        sensible = self.n > 1 and self.n.bit_count() == 1 and self.r > 0 and 0 < self.p <= 16
        if not sensible or memory > _MAX_MEMORY:
            raise DamagedBackup("the backup's header is damaged: its scrypt parameters are out of range")
        return hashlib.scrypt(
            secret.encode(),
            salt=bytes.fromhex(self.salt),
            n=self.n,
            r=self.r,
            p=self.p,
            maxmem=memory + (1 << 20),
            dklen=sealing.KEY_SIZE,
        )


class Header(msgspec.Struct, frozen=True):
    """The unencrypted header of a state file.

    `taken_at` is Unix time in ns, and `index` is the state's Raft index.
    """

    version: int
    cluster_id: str
    node_id: str
    taken_at: int
    index: int
    sealed_with: SecretKind
    scrypt: Scrypt


class Contents(NamedTuple):
    """The header and the decrypted cluster state of a state file that was read and verified in full."""

    head: Header
    view: View

    @property
    def cluster(self) -> Cluster:
        """Return the backup's cluster object. `read_as_stored` has checked that there is one."""
        cluster = self.view.cluster()
        assert cluster is not None
        return cluster

    def summary(self) -> dict[str, int]:
        """Return the counts of nodes, services and secrets."""
        count = self.view.count
        return {"nodes": count(Node), "services": count(Service), "secrets": count(Secret)}


def check_passphrase(secret: str) -> None:
    """Raise InvalidArgument if a passphrase is too short."""
    if len(secret) < MIN_PASSPHRASE_LENGTH:
        raise InvalidArgument(
            f"the passphrase must have at least {MIN_PASSPHRASE_LENGTH} characters, because the backup "
            "contains the cluster's CA key and all secrets"
        )


def write_backup(
    view: View, node_id: str, secret: str, kind: SecretKind, taken_at: int, random: Random
) -> Iterator[bytes]:
    """Yield the bytes of a state file for `view`, encrypted with `secret`: a passphrase or the unlock key.

    No work is done until the bytes are consumed, which may happen in another thread.
    """
    cluster = view.cluster()
    if cluster is None:
        raise InvalidArgument("there is no state to back up yet")
    salt = random.getrandbits(8 * _SALT).to_bytes(_SALT, "big").hex()
    head = Header(VERSION, cluster.id, node_id, taken_at, view.index, kind, Scrypt(salt))
    encoded = msgspec.json.encode(head)
    yield MAGIC + _LENGTH.pack(len(encoded)) + encoded
    yield from sealing.seal(snapshot.write(view, []), head.scrypt.key(secret), _context(encoded), random)


def read_header(read: Callable[[int], bytes]) -> tuple[Header, bytes]:
    """Read a backup's header, and return it with its raw bytes. Raises DamagedBackup."""
    if exactly(read, len(MAGIC)) != MAGIC:
        raise DamagedBackup("this is not a backup of a Shoal cluster, or its first bytes are damaged")
    try:
        (length,) = _LENGTH.unpack(exactly(read, _LENGTH.size))
        if length > _MAX_HEADER:
            raise DamagedBackup("the backup's header is damaged")
        encoded = exactly(read, length)
        head = msgspec.json.decode(encoded, type=Header)
        bytes.fromhex(head.scrypt.salt)
    except (struct.error, msgspec.MsgspecError, ValueError) as error:
        raise DamagedBackup(f"the backup's header is damaged: {error}") from error
    if head.version > VERSION:
        raise InvalidArgument(
            f"the backup has format {head.version}, but this version of Shoal reads only formats up to "
            f"{VERSION}. Upgrade Shoal first"
        )
    return head, encoded


def read_as_stored(read: Callable[[int], bytes], secret: str) -> Contents:
    """Read, decrypt and verify a whole state file, and return its contents.

    Raises Unauthorized for a wrong passphrase, DamagedBackup for a damaged file, and InvalidArgument for a
    file from a newer version of Shoal.
    """
    head, encoded = read_header(read)
    start = io.BytesIO(exactly(read, sealing.HEADER_SIZE))
    key = _key(head.scrypt, secret, sealing.sealed_with(start.getvalue()))
    try:
        pieces = sealing.unseal(lambda size: start.read(size) or read(size), key, _context(encoded))
        state = snapshot.read(head.index, pieces)
    except sealing.WrongKey as error:
        raise Unauthorized(
            f"cannot decrypt the backup: the {head.sealed_with} is wrong, or the backup's header is damaged"
        ) from error
    except UnknownSchema as error:
        raise InvalidArgument(f"the backup was created by a newer version of Shoal: {error}") from error
    except (sealing.Damaged, snapshot.DamagedSnapshot) as error:
        raise DamagedBackup(f"the backup is damaged: {error}") from error
    cluster = state.view.cluster()
    if cluster is None or cluster.id != head.cluster_id or not cluster.root_ca.certificate:
        raise DamagedBackup("the backup is incomplete: it lacks the cluster's settings or its CA certificate")
    return Contents(head, state.view)


def _key(scrypt: Scrypt, secret: str, key_id: str | None) -> bytes:
    """Return the key with the id `key_id`, derived from `secret` or from a variant of it.

    The variants are `secret` without surrounding whitespace, and `secret` with a byte order mark prepended.
    They are tried because versions of Shoal differ in whether they strip those characters from a passphrase.
    If `key_id` is None or no variant matches, return the key of the unchanged secret.
    """
    key = scrypt.key(secret)
    if key_id in (None, sealing.key_id(key)):
        return key
    others = (scrypt.key(each) for each in (secret.strip(), f"\ufeff{secret}") if each != secret)
    return next((other for other in others if sealing.key_id(other) == key_id), key)


def _context(head: bytes) -> bytes:
    return b"shoal backup 1\0" + head
