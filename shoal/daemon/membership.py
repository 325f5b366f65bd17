"""Stores a node's cluster membership on disk: its id, its managers' addresses and its certificate.

data-root/swarm/state.json                  what follows
data-root/swarm/certificates/node.crt …     certificate, key (0600), root CA
data-root/swarm/worker/                     the agent's memory
data-root/swarm/raft/                       the manager's journal and snapshots

state.json and each certificate file have a spare copy beside them, from which a start repairs them.
"""

import hashlib
import shlex
import shutil
import ssl
from collections.abc import Sequence
from pathlib import Path

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from cluster.errors import ShoalError, Unauthorized, Unavailable
from cluster.files import sync_directory
from cluster.pki.identity import Identity, Peer
from cluster.pki.tls import load_chain
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.states import Role
from cluster.system.state_files import (
    DamagedFile,
    json_of,
    make_folder,
    move_aside,
    read_with_spare,
    write_durably,
    write_with_spare,
)
from manager.certificates import load_identity
from manager.keys.locks import UNLOCKED, Lock, is_locked, lock_tls_key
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
        work, and repairs damaged files. Raises DamagedFile if both copies of a file are damaged."""
        self._sweep()
        for left in (self.restored, *self.root.parent.glob("restore.*")):
            shutil.rmtree(left, ignore_errors=True)
        advice = self._advice()
        try:
            membership = read_with_spare(self._state, json_of(Membership), advice, 0o600)
        except DamagedFile as damage:
            raise DamagedFile(self._state, damage.reason, self._rewriting_advice() or advice) from damage
        if membership is not None and self.certificates.exists():
            for name in ("ca.crt", "node.crt", "node.key"):
                path, check = self.certificates / name, _checked_key if name == "node.key" else _checked_chain
                if read_with_spare(path, check, advice, 0o600) is None:
                    raise DamagedFile(path, "the file is missing", advice)
        return membership

    def _advice(self) -> str:
        advice = (
            f"restore the file from a copy. Without one, run {move_aside(self.root)}, start shoald, and join "
            "the cluster again; volumes stay"
        )
        if self.has_raft():
            advice += (
                ". If this is the only manager, run `shoal restore cluster REPOSITORY --state-only` instead "
                "of joining, and keep the moved folder: it has the only current copy of the cluster's state"
            )
        return advice

    def _rewriting_advice(self) -> str:
        """Say how a manager gets its state.json back: its certificate has all but the addresses."""
        if not self.has_raft():
            return ""
        try:
            peer = self.peer()
        except (OSError, ValueError, ShoalError):
            return ""
        membership = Membership(
            node_id=peer.node_id,
            cluster_id=peer.cluster_id,
            role=Role.MANAGER,
            listen_address="0.0.0.0:2377",
            advertise_address="ADDRESS:2377",
            data_path_address="ADDRESS",
            managers=(ManagerAddress(peer.node_id, "ADDRESS:2377"),),
        )
        template = self.root / "template.json"  # in the log, the quotes of JSON would be escaped
        try:
            write_durably(template, msgspec.json.format(msgspec.json.encode(membership)), 0o600)
        except OSError:
            return ""
        return (
            f"keep {self.raft}, which has the cluster's state, and restore the file from a copy. Or run "
            f"`sudo cp {shlex.join([str(template), str(self._state)])}`, replace each ADDRESS in the file "
            "with this node's IP address, correct the ports if yours differ, and start shoald"
        )

    def exists(self) -> bool:
        """Return whether there is a membership. It changes nothing, so other programs may call it."""
        return self._state.exists()

    def save(self, membership: Membership) -> None:
        """Write the membership durably, because a restart goes by it."""
        make_folder(self.root, 0o700)
        write_with_spare(self._state, msgspec.json.format(msgspec.json.encode(membership)), 0o600)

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
        make_folder(self.root, 0o700)
        serial = hashlib.sha256(identity.certificate).hexdigest()[:16]
        target = self.root / f"certificates.{serial}"
        make_folder(target, 0o700)
        write_with_spare(target / "ca.crt", identity.root_ca, 0o600)
        write_with_spare(target / "node.key", lock_tls_key(identity.key, locks), 0o600)
        write_with_spare(target / "node.crt", identity.certificate, 0o600)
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
            write_with_spare(self.certificates / "node.key", lock_tls_key(identity.key, locks), 0o600)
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
            sync_directory(self.root.parent)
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


def _checked_chain(content: bytes) -> bytes:
    x509.load_pem_x509_certificates(content)
    return content


def _checked_key(content: bytes) -> bytes:
    if not is_locked(content):
        serialization.load_pem_private_key(content, None)
    elif not (content.isascii() and content.rstrip().endswith(b"-----END ENCRYPTED PRIVATE KEY-----")):
        raise ValueError("the encrypted key is incomplete")
    return content


def write_file(path: Path, data: bytes) -> None:
    """Replace a file atomically; only root can read it."""
    write_durably(path, data, 0o600)
