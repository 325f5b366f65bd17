"""The manager shares the node's certificate files with the node daemon."""

from collections.abc import Sequence
from pathlib import Path

from cluster.pki.identity import Identity
from cluster.system.state_files import make_folder, write_durably
from manager.keys.locks import UNLOCKED, Lock, lock_tls_key, unlock_tls_key

_FILES = {"root_ca": "ca.crt", "key": "node.key", "certificate": "node.crt"}


def load_identity(directory: Path, locks: Sequence[Lock] = ()) -> Identity:
    """Read certificate, key and root CA.

    Raises OSError when there are none, WrongKey when the key is locked with none of these locks.
    """
    files = Identity(**{field: (directory / name).read_bytes() for field, name in _FILES.items()})
    return files._replace(key=unlock_tls_key(files.key, locks))


def save_identity(directory: Path, identity: Identity, locks: Sequence[Lock] = (UNLOCKED,)) -> None:
    """Write the certificate files atomically, readable by root only; `locks` encrypt the key."""
    identity = identity._replace(key=lock_tls_key(identity.key, locks))
    make_folder(directory, 0o700)
    for field, name in _FILES.items():
        write_durably(directory / name, getattr(identity, field), 0o600)
