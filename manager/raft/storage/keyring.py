"""The keyring is one small file with the data keys that encrypt a manager's log and snapshots.

The file holds them encrypted with a key-encryption key (KEK). Without autolock the KEK is in the file, too,
so that the manager starts by itself; with autolock the KEK is the cluster's unlock key and is never on disk.
All that a rotation changes is in this file, so it happens as a whole or not at all.

File: magic, a line of JSON, and a line with the SHA-256 of both, which tells damage from a wrong key.
"""

import hashlib
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.protocol.codec import UNREADABLE
from cluster.seams import Random
from manager.keys.locks import UNLOCKED, Lock
from manager.keys.sealing import MAGIC, Damaged, WrongKey, key_id, new_key, seal_message, unseal_message
from manager.raft.errors import RaftCorrupt
from manager.raft.storage.disk import Disk

log = logging.getLogger("shoal.raft.keyring")

KEYRING = "keyring"
"""This is the file's name in the manager's state directory."""
SEALED_LOG = b"SHOALWAL2\n"
"""This magic begins an encrypted log file."""
_MAGIC = b"SHOALKEYS1\n"


class DataKey(NamedTuple):
    """A data key encrypts files, which refer to it by its id."""

    id: str
    key: bytes


class KeyringFile(msgspec.Struct, frozen=True):
    """This is the content of the keyring file."""

    cluster_id: str
    node_id: str
    kek_id: str
    kek: bytes
    """The KEK is empty if the manager is locked at rest."""
    keys: bytes
    """These are the encrypted data keys, the current one last."""
    version: int = 0
    """This is the version of the cluster object that says whether to lock, and with which key."""
    clear: bool = False
    """The encrypted keys are bound to this flag, which a stored keyring can have set."""

    @property
    def context(self) -> bytes:
        """Return the associated data to which the encrypted keys are bound."""
        purpose = "keyring beside files in clear" if self.clear else "keyring"
        return _context(self.cluster_id, self.node_id, purpose)

    @property
    def locked(self) -> bool:
        """Return whether reading the keyring requires the unlock key."""
        return not self.kek

    def kek_among(self, locks: Sequence[Lock]) -> bytes:
        """Return the KEK: the file's own, or the matching one of these locks. Raises WrongKey."""
        for kek in (self.kek,) if self.kek else (lock.key for lock in locks if lock.key):
            if key_id(kek) == self.kek_id:
                return kek
        raise WrongKey(f"the manager's keys are locked with unlock key {self.kek_id}, which was not given")


def parse_keyring(content: bytes, path: Path) -> KeyringFile:
    """Read the file's content. Raises RaftCorrupt."""
    body, _, digest = content.removesuffix(b"\n").rpartition(b"\n")
    if not body.startswith(_MAGIC) or hashlib.sha256(body).hexdigest().encode() != digest:
        raise RaftCorrupt(
            f"{path}, which holds the keys of this manager's Raft log, is damaged: if there is a copy of "
            "this directory, restore the whole of it"
        )
    return msgspec.json.decode(body[len(_MAGIC) :], type=KeyringFile)


class Keyring:
    """This is an open keyring. It lives on the Raft loop."""

    def __init__(self, disk: Disk, directory: Path, file: KeyringFile, kek: bytes, random: Random) -> None:
        """Decrypt the data keys; see `open_keyring`. Raises RaftCorrupt."""
        self._disk = disk
        self._path = directory / KEYRING
        self.random = random
        self._file = file
        self._kek = kek
        self._used: dict[str, frozenset[str]] = {}
        try:
            keys = msgspec.msgpack.decode(unseal_message(kek, file.keys, file.context), type=list[bytes])
        except (Damaged, *UNREADABLE) as error:
            raise RaftCorrupt(f"{self._path} can't be decrypted: {error}") from error
        self._keys = {key_id(key): key for key in keys}
        if not self._keys:
            raise RaftCorrupt(f"{self._path} holds no key")

    @property
    def current(self) -> DataKey:
        """Return the data key for new files."""
        return DataKey(*list(self._keys.items())[-1])

    @property
    def ids(self) -> frozenset[str]:
        """Return the ids of all keys held."""
        return frozenset(self._keys)

    @property
    def lock(self) -> Lock:
        """Return the lock that protects this manager at rest."""
        return Lock(self._kek if self._file.locked else None, self._file.version)

    def context(self, purpose: str) -> bytes:
        """Return the associated data that binds a file to its purpose, cluster and node."""
        return _context(self._file.cluster_id, self._file.node_id, purpose)

    def key(self, id_: str, path: Path) -> bytes:
        """Return the data key that a file names. Raises RaftCorrupt."""
        try:
            return self._keys[id_]
        except KeyError:
            raise RaftCorrupt(
                f"{path} is encrypted with data key {id_}, which is not in {self._path}: the two are not of "
                "the same time, or one is damaged"
            ) from None

    def rotate(self, lock: Lock) -> None:
        """Encrypt the keys with another KEK (without a lock a random one), and use a new data key.

        Durable on return. Raises OSError; then nothing has changed here, but it may have on disk.
        """
        key = new_key(self.random)
        self._write({**self._keys, key_id(key): key}, lock)

    def used(self, by: str, ids: frozenset[str]) -> None:
        """Record the keys that the log or the snapshots use, and drop unused keys."""
        self._used[by] = ids
        needed = frozenset[str]().union(*self._used.values()) | {self.current.id}
        if len(self._used) == len(USERS) and not self.ids <= needed:
            kept = {id_: key for id_, key in self._keys.items() if id_ in needed}
            try:
                self._write(kept, self.lock)
            except OSError as error:  # the next call tries again
                log.warning("an old data key can't be forgotten yet", extra={"reason": str(error)})

    def _write(self, keys: dict[str, bytes], lock: Lock) -> None:
        file, kek = _encrypted(self._file.cluster_id, self._file.node_id, keys, lock, self.random)
        _write(self._disk, self._path, file)
        self._file, self._keys, self._kek = file, keys, kek


USERS = ("log", "snapshots")
"""These components use data keys."""


def open_keyring(
    disk: Disk,
    directory: Path,
    cluster_id: str,
    node_id: str,
    random: Random,
    locks: Sequence[Lock] = (),
) -> Keyring:
    """Open the manager's keyring, or create one under the newest of the locks.

    Several locks may be given, as a rotation may not have finished. Raises WrongKey if the right one is not
    among them, RaftCorrupt for a damaged file or another node's, and OSError.
    """
    path = directory / KEYRING
    disk.remove(path.with_suffix(".new"))
    if not disk.exists(path):
        _check_nothing_sealed(disk, directory)
        key, lock = new_key(random), max(locks, key=lambda lock: lock.version, default=UNLOCKED)
        file, kek = _encrypted(cluster_id, node_id, {key_id(key): key}, lock, random)
        _write(disk, path, file)
        return Keyring(disk, directory, file, kek, random)
    source = disk.open_read(path)
    try:
        file = parse_keyring(source.read(), path)
    finally:
        source.close()
    if (file.cluster_id, file.node_id) != (cluster_id, node_id):
        raise RaftCorrupt(
            f"the Raft state in {directory} belongs to node {file.node_id} of cluster {file.cluster_id}, "
            f"not to node {node_id} of cluster {cluster_id}"
        )
    return Keyring(disk, directory, file, file.kek_among(locks), random)


def _check_nothing_sealed(disk: Disk, directory: Path) -> None:
    """Raise RaftCorrupt if a new keyring would take the place of a lost one."""
    for name in disk.list_files(directory):
        source = disk.open_read(directory / name)
        try:
            head = source.read(len(MAGIC))
        finally:
            source.close()
        if head.startswith((MAGIC, SEALED_LOG)):
            raise RaftCorrupt(
                f"{directory / KEYRING} is missing, and {name} can't be read without the keys in it: if "
                "there is a copy of this directory, restore the whole of it"
            )


def _encrypted(
    cluster_id: str, node_id: str, keys: dict[str, bytes], lock: Lock, random: Random
) -> tuple[KeyringFile, bytes]:
    """The file, and the KEK."""
    kek = lock.key or new_key(random)
    content = msgspec.msgpack.encode(list(keys.values()))
    in_file = b"" if lock.key else kek
    file = KeyringFile(cluster_id, node_id, key_id(kek), in_file, b"", lock.version)
    return replace(file, keys=seal_message(kek, content, file.context, random)), kek


def _write(disk: Disk, path: Path, content: KeyringFile) -> None:
    temporary = path.with_suffix(".new")
    body = _MAGIC + msgspec.json.encode(content)
    file = disk.create(temporary)
    try:
        file.write(body + b"\n" + hashlib.sha256(body).hexdigest().encode() + b"\n")
        file.sync()
    finally:
        file.close()
    disk.rename(temporary, path)


def _context(cluster_id: str, node_id: str, purpose: str) -> bytes:
    return b"\0".join((b"shoal", purpose.encode(), cluster_id.encode(), node_id.encode()))
