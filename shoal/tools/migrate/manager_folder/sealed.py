"""Decrypts SwarmKit's records, with the keys in the node's key file."""

import base64
import binascii
import re
from collections.abc import Iterable

from cryptography.fernet import Fernet, InvalidToken
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from cluster.errors import InvalidArgument
from shoal.tools.migrate.manager_folder.wire import Damaged, parse
from worker.protobuf import messages

_PLAIN, _SECRETBOX, _FERNET = range(3)
_Record = messages("swarmkit", {"Record": "algorithm=1:uint data=2:bytes nonce=3:bytes"}).Record
_HEADER = re.compile(r"^(raft-dek|raft-dek-pending): (\S+)$", re.MULTILINE)
_UNLOCK_KEY = "SWMKEY-1-"


def opened(key: bytes, nonce: bytes, box: bytes) -> bytes | None:
    """Decrypt NaCl's secretbox (XSalsa20 and Poly1305); None if the key is wrong or the box is damaged."""
    try:
        return SecretBox(key).decrypt(box, nonce)
    except CryptoError:
        return None


def unsealed(record: bytes, keys: Iterable[bytes]) -> bytes:
    """Decrypt a record with the first key that fits. Raises Damaged."""
    envelope = parse(_Record, record)
    algorithm, data, nonce = envelope.algorithm, envelope.data, envelope.nonce
    if algorithm == _PLAIN:
        return bytes(data)
    for key in keys:
        plain = opened(key, nonce, data) if algorithm == _SECRETBOX else _fernet(key, data)
        if plain is not None:
            return plain
    raise Damaged("a record can't be decrypted: it is damaged, or its key is another one")


def _fernet(key: bytes, data: bytes) -> bytes | None:
    try:
        return Fernet(base64.urlsafe_b64encode(key)).decrypt(data)
    except (InvalidToken, ValueError):
        return None


def journal_keys(key_file: str, unlock_key: str = "") -> list[bytes]:
    """Return the journal's keys, from the text of `swarm-node.key`. Raises InvalidArgument."""
    headers = [text for _, text in _HEADER.findall(key_file)]
    if not headers:
        raise InvalidArgument("swarm-node.key has no key of a journal: was this node a manager?")
    try:
        locks = [_decoded(unlock_key.removeprefix(_UNLOCK_KEY))] if unlock_key else []
        records = [_decoded(text) for text in headers]
    except binascii.Error as error:
        raise InvalidArgument(f"this is no key: {error}") from error
    try:
        return [unsealed(record, locks) for record in records]
    except Damaged as error:
        raise InvalidArgument(
            "the managers were locked: --unlock-key-file names a file with the key that unlocks them"
        ) from error


def _decoded(text: str) -> bytes:
    return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
