"""The audit log keeps the spec before each change, so that the change can be rolled back.

What is in a secret goes with the secret. Of removed configs the latest contents stay, and of large
specifications the latest. Their records stay all the same, so that large changes push nothing out of the
audit log.
"""

from typing import Any

from msgspec.structs import replace

from cluster.objects import AuditRecord, Config, Network, Node, Secret, Service, StoreObject
from cluster.protocol import codec
from cluster.protocol.codec import Codec
from cluster.spec import ConfigSpec, NetworkSpec, NodeSpec, SecretSpec, ServiceSpec
from cluster.validation.size import MAX_SPEC
from manager.store import Transaction
from manager.store.entry import MAX_BYTES

VERSIONED: dict[str, type[Service] | type[Network] | type[Config] | type[Secret] | type[Node]] = {
    cls.kind: cls for cls in (Service, Network, Config, Secret, Node)
}
"""The kinds of objects whose specifications people decide."""
MAX_CONTENT = 64 << 10
"""A removed config's content is kept up to this size, in base64."""
CONTENTS = 200
"""Of so many removed configs."""
SMALL = 4 << 10
"""A specification of up to so many bytes stays for as long as its record."""
LARGE_BYTES = 32 << 20
"""The larger ones may take so much together."""
_RECORD = 16 << 10
"""A record without specification and content is smaller than this."""

_CODECS: dict[str, Codec[Any]] = {
    Service.kind: Codec(ServiceSpec),
    Network.kind: Codec(NetworkSpec),
    Config.kind: Codec(ConfigSpec),
    Secret.kind: Codec(SecretSpec),
    Node.kind: Codec(NodeSpec),
}


def specification(obj: StoreObject | None) -> bytes:
    """Return what a record keeps of the object before the change."""
    if isinstance(obj, Secret | Config):
        return codec.encode(replace(obj.spec, data=""))  # an object's content never changes
    return codec.encode(obj.spec) if isinstance(obj, Service | Network | Node) else b""


def specified(record: AuditRecord) -> Any:
    """Return the spec that a record keeps."""
    return _CODECS[record.object_kind].decode(record.before)


def content(old: StoreObject | None, new: StoreObject | None) -> str:
    """Return what a record keeps of what was in a removed object."""
    removed = isinstance(old, Config) and new is None and len(old.spec.data) <= MAX_CONTENT
    return old.spec.data if removed and isinstance(old, Config) else ""


def let_contents_go(tx: Transaction) -> None:
    """Keep the latest contents only."""
    held = tx.records_with_content()
    for record in held[: max(0, len(held) - CONTENTS)]:
        tx.update(replace(record, content=""))


def fitting(tx: Transaction, before: bytes) -> bytes:
    """Return the specification if its record may keep it.

    One that is stored above the limit must not make its object impossible to change.
    """
    return b"" if len(before) > MAX_SPEC and tx.size + len(before) + _RECORD > MAX_BYTES else before


def let_specifications_go(tx: Transaction, limit: int) -> None:
    """Take the oldest large specifications out of at most so many records, if the write has room."""
    large = [record for record in tx.all(AuditRecord) if len(record.before) > SMALL]
    surplus = sum(len(record.before) for record in large) - LARGE_BYTES
    for record in large[: max(0, limit)]:
        if surplus <= 0 or tx.size + len(record.content) + _RECORD > MAX_BYTES:
            return
        surplus -= len(record.before)
        tx.update(replace(record, before=b""))
