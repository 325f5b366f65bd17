"""Reads the cluster's state from a stopped manager's folder, such as /var/lib/docker/swarm."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values import text_file
from shoal.client.engine.requests import Json
from shoal.tools.migrate.manager_folder import messages
from shoal.tools.migrate.manager_folder.journal import entries, snapshot
from shoal.tools.migrate.manager_folder.messages import decoded
from shoal.tools.migrate.manager_folder.sealed import journal_keys
from shoal.tools.migrate.manager_folder.wire import Damaged, parse
from shoal.tools.migrate.swarm import Answers
from worker import protobuf

_REMOVE = 3
"""The kind of change that takes an object away; the others bring it as it is then."""
_KINDS = ("nodes", "services", "networks", "clusters", "secrets", "configs")
IN_SNAPSHOT = dict(zip((1, 2, 3, 5, 6, 9), _KINDS, strict=True))
IN_CHANGE = dict(zip((2, 3, 5, 6, 7, 10), _KINDS, strict=True))
_swarmkit = protobuf.messages(
    "swarmkit",
    {
        "Store": " ".join(f"{kind}={number}:*bytes" for number, kind in IN_SNAPSHOT.items()),
        "Change": "actions=2:*bytes",
        "Action": "action=1:uint "
        + " ".join(f"{kind}={number}:*bytes" for number, kind in IN_CHANGE.items()),
        "Object": "id=1:bytes",
    },
)

Store = dict[str, dict[bytes, bytes]]
"""A store holds the encoded objects of each kind by id."""


def read(folder: Path, unlock_key: str = "") -> Answers:
    """Return what the manager's API would have answered, and the secrets with their values.

    Raises:
        InvalidArgument: there is none, it can't be decrypted, or it is damaged.
    """
    keys = journal_keys(text_file.read(folder / "certificates" / "swarm-node.key"), unlock_key)
    snapshots = _files(folder / "raft" / "snap-v3-encrypted", "*.snap")
    journals = _files(folder / "raft" / "wal-v3-encrypted", "*.wal")
    if not journals:
        raise InvalidArgument(f"{folder} is no manager's folder: it has no journal in raft/wal-v3-encrypted")
    try:
        with ExitStack() as stack:
            index, store = snapshot(snapshots[-1].read_bytes(), keys) if snapshots else (0, b"")
            files = [stack.enter_context(path.open("rb")) for path in journals]
            return answers(replayed(store, entries(files, index, keys)))
    except OSError as error:
        raise InvalidArgument(f"{error.filename}: can't be read: {error.strerror}") from error


def _files(folder: Path, pattern: str) -> list[Path]:
    """By term and index, which their names begin with."""
    return sorted(folder.glob(pattern))


def replayed(store: bytes, changes: Iterable[bytes]) -> Store:
    """Apply the changes to a snapshot's store, and return the result. Raises Damaged."""
    objects = parse(_swarmkit.Store, store)
    state: Store = {kind: {_id(each): each for each in getattr(objects, kind)} for kind in _KINDS}
    for change in changes:
        for encoded in parse(_swarmkit.Change, change).actions:
            action = parse(_swarmkit.Action, encoded)
            for kind in _KINDS:
                for each in getattr(action, kind):
                    if action.action == _REMOVE:
                        state[kind].pop(_id(each), None)
                    else:
                        state[kind][_id(each)] = each
    return state


def _id(encoded: bytes) -> bytes:
    return bytes(parse(_swarmkit.Object, encoded).id)


def answers(store: Store) -> Answers:
    """Convert the store to the API's answers. Raises Damaged."""

    def each(kind: str, reader: Callable[[bytes], Json]) -> list[Json]:
        return list(_kept(map(reader, store[kind].values())))

    def by(schema: messages.Schema) -> Callable[[bytes], Json]:
        return lambda data: decoded(data, schema)

    clusters = each("clusters", by(messages.CLUSTER))
    return Answers(
        cluster=clusters[0] if clusters else {},
        nodes=each("nodes", by(messages.NODE)),
        networks=each("networks", messages.network),
        secrets=each("secrets", by(messages.SECRET)),
        configs=each("configs", by(messages.CONFIG)),
        services=each("services", messages.service),
    )


def _kept(objects: Iterable[Json]) -> Iterator[Json]:
    """Without what was being removed. Raises Damaged for an object without id or name."""
    for each in objects:
        spec = each if "Id" in each else each.get("Spec") or {}
        if not each.get("ID" if "Spec" in each else "Id") or not (spec.get("Name") or "Description" in each):
            raise Damaged("an object of the store has no id or no name")
        if not each.get("Removed"):
            yield each
