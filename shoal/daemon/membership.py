"""Stores a node's cluster membership on disk: its id, its managers' addresses and its certificate.

data-root/swarm/state.json                  what follows
data-root/swarm/certificates/node.crt …     certificate, key (0600), root CA
data-root/swarm/worker/                     the agent's memory
data-root/swarm/raft/                       the manager's journal and snapshots
"""

import hashlib
import shutil
import ssl
from collections.abc import Sequence
from pathlib import Path

import msgspec

from cluster.errors import Unauthorized, Unavailable
from cluster.files import replace_synced, sync_directory
from cluster.pki.identity import Identity, Peer
from cluster.pki.tls import load_chain
from cluster.protocol.codec import UNREADABLE
from cluster.protocol.membership import Membership as Membership
from manager.certificates import load_identity
from manager.keys.locks import UNLOCKED, Lock, lock_tls_key
from manager.keys.sealing import WrongKey
from manager.raft.errors import RaftCorrupt
from manager.raft.storage.keyring import KEYRING, KeyringFile, parse_keyring

LOCKED = (
    "Swarm is encrypted and needs to be unlocked before it can be used. Please use "
    '"docker swarm unlock" to unlock it.'
)


class InvalidUnlockKey(Unauthorized):
    """The manager is locked with another key."""

    def __init__(self) -> None:
        super().__init__("swarm could not be unlocked: invalid key provided")


class MembershipStore:
    """The store keeps the membership and the certificates in the directory data-root/swarm."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.certificates = root / "certificates"
        self.worker = root / "worker"
        self.raft = root / "raft"
        self.locks: tuple[Lock, ...] = (UNLOCKED,)
        """These locks, kept in memory only, may lock the node's manager; there are none while it is
        locked."""
        self.restored = root.with_name(f"{root.name}.restored")
        """A membership restored from a backup lies here until it replaces this one."""
        self._state = root / "state.json"
        self._doomed = root.with_name(f"{root.name}.removed")

    def load(self) -> Membership | None:
        """Return the membership, or None outside of a cluster. Call it at start-up: it clears interrupted
        work."""
        self._sweep()
        for left in (self.restored, *self.root.parent.glob("restore.*")):
            shutil.rmtree(left, ignore_errors=True)
        try:
            return msgspec.json.decode(self._state.read_bytes(), type=Membership)
        except FileNotFoundError:
            return None
        except UNREADABLE as error:
            raise Unavailable(
                f"can't read this node's membership in {self._state} ({error}): restore the file, or remove "
                f"{self.root} and join the cluster again"
            ) from error

    def exists(self) -> bool:
        """Return whether there is a membership. It changes nothing, so other programs may call it."""
        return self._state.exists()

    def save(self, membership: Membership) -> None:
        """Write the membership durably, because a restart goes by it."""
        self.root.mkdir(parents=True, exist_ok=True, mode=0o700)
        write_file(self._state, msgspec.json.format(msgspec.json.encode(membership)))

    def identity(self) -> Identity:
        """Return the node's certificate, key and root CA. Raises OSError, and WrongKey while they are
        locked."""
        return load_identity(self.certificates, self.locks)

    def peer(self) -> Peer:
        """Return the identity in the node's certificate, even while its key is locked."""
        return Identity((self.certificates / "node.crt").read_bytes(), b"", b"").peer

    def trust_root(self) -> str:
        """Return the root certificates that this node trusts; empty when they can't be read."""
        try:
            return (self.certificates / "ca.crt").read_text()
        except (OSError, ValueError):
            return ""

    def save_identity(self, identity: Identity, locks: Sequence[Lock] = ()) -> None:
        """Write certificate, key and root CA; a crash leaves the old three or the new ones.

        They go into a directory of their own; `certificates` is a symlink that is replaced at once. With
        autolock the key is encrypted. `locks`: others than so far. Raises OSError; Unavailable while locked.
        """
        locks = tuple(locks or self.locks)
        if not locks:
            raise Unavailable(LOCKED)
        self.root.mkdir(parents=True, exist_ok=True, mode=0o700)
        serial = hashlib.sha256(identity.certificate).hexdigest()[:16]
        target = self.root / f"certificates.{serial}"
        target.mkdir(exist_ok=True, mode=0o700)
        write_file(target / "ca.crt", identity.root_ca)
        write_file(target / "node.key", lock_tls_key(identity.key, locks))
        write_file(target / "node.crt", identity.certificate)
        if self.certificates.is_dir() and not self.certificates.is_symlink():
            self.certificates.rename(self.root / "certificates.first")
        link = self.root / "certificates.new"
        link.unlink(missing_ok=True)
        link.symlink_to(target.name)
        link.replace(self.certificates)
        sync_directory(self.root)  # before the old ones go
        for old in self.root.glob("certificates.*"):
            if old.name != target.name:
                shutil.rmtree(old)
        self.locks = locks

    def client_context(self) -> ssl.SSLContext:
        """Return the TLS context for connections to managers. The caller checks the peer's name."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False  # nodes are known by the certificate's subject, not by a DNS name
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(self.certificates / "ca.crt")
        try:
            load_chain(context, self.identity())
        except WrongKey as error:
            raise PermissionError(str(error)) from error
        return context

    # --- autolock -----------------------------------------------------------------------------------------

    def look_at_lock(self) -> None:
        """Find out at start-up whether the manager's keys are locked."""
        try:
            file = self._keyring()
        except (RaftCorrupt, OSError):
            file = None  # the manager will say what is wrong, and the node runs its tasks
        self.locks = () if file is not None and file.locked else (UNLOCKED,)

    @property
    def locked(self) -> bool:
        """Return whether the manager needs its unlock key before it can start."""
        return not self.locks

    def unlock(self, key: bytes) -> None:
        """Unlock the manager's keys. Raises InvalidUnlockKey for a wrong key, RaftCorrupt, OSError."""
        file = self._keyring()
        lock = Lock(key, file.version if file is not None else 0)
        try:
            if file is not None:
                file.kek_among((lock,))
            identity = load_identity(self.certificates, (lock,))
        except WrongKey as error:
            raise InvalidUnlockKey from error
        # A crash while autolock was turned on may have left the TLS key in clear.
        self.save_identity(identity, (lock,))

    def keep_locks(self, locks: Sequence[Lock]) -> bool:
        """Replace the locks, and encrypt the TLS key accordingly. Return whether that changed the file.

        Raises OSError, WrongKey, and Unavailable while the manager is locked.
        """
        if self.locked:
            raise Unavailable(LOCKED)
        same = {lock.key for lock in locks} == {lock.key for lock in self.locks}
        before, self.locks = self.locks, tuple(locks)
        if same or not self.certificates.exists():
            return False
        try:
            identity = load_identity(self.certificates, (*before, *locks))
            write_file(self.certificates / "node.key", lock_tls_key(identity.key, locks))
        except BaseException:
            self.locks = (*before, *locks)
            raise
        return True

    def _keyring(self) -> KeyringFile | None:
        path = self.raft / KEYRING
        try:
            return parse_keyring(path.read_bytes(), path)
        except FileNotFoundError:
            return None

    def forget(self) -> None:
        """Remove the membership when the node leaves. A crash leaves all of it, or nothing that counts."""
        if self.root.exists():
            self.root.rename(self._doomed)
        self._sweep()
        self.locks = (UNLOCKED,)

    def take_restored(self) -> None:
        """Replace the membership durably with the one restored from a backup. Raises OSError."""
        self.forget()
        self.restored.rename(self.root)
        sync_directory(self.root.parent)

    def _sweep(self) -> None:
        if self._doomed.exists():
            shutil.rmtree(self._doomed)

    def has_raft(self) -> bool:
        """Return whether the node has any Raft state on disk."""
        return self.raft.is_dir() and any(path.name != KEYRING for path in self.raft.iterdir())

    def forget_raft(self) -> None:
        """Remove the node's Raft state, when it is no longer a manager."""
        if self.raft.exists():
            shutil.rmtree(self.raft)


def write_file(path: Path, data: bytes) -> None:
    """Replace a file atomically; only root can read it."""
    replace_synced(path, path.with_name(path.name + ".tmp"), data, 0o600)
    sync_directory(path.parent)
