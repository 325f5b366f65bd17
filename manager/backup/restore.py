"""Turns a state file into the files from which a manager starts as the only manager of its cluster.

Everything is written to a separate directory, which the caller then moves into place atomically.
"""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, NoReturn

from msgspec.structs import replace

from cluster.ids import new_id
from cluster.objects import ManagerStatus, Node, NodeStatus
from cluster.objects.backup import ID_LENGTH
from cluster.pki.identity import Identity, create_csr
from cluster.seams import Clock, Random
from cluster.spec import NodeSpec
from cluster.states import NodeState, Role
from manager.backup.ancestry import in_next_generation
from manager.backup.file import Contents
from manager.backup.schedule import after_restore
from manager.ca.authority import issue
from manager.ca.external import ExternalCAs, https
from manager.ca.roles import leave_behind
from manager.ca.root import trusted, wanted_tls
from manager.keys.locks import Lock, lock_of
from manager.raft.errors import FailStop
from manager.raft.membership import NO_OP
from manager.raft.storage.disk import Disk
from manager.raft.storage.journal import Journal, Origin
from manager.raft.storage.keyring import open_keyring
from manager.raft.storage.snapshot import SnapshotMeta, put_snapshot
from manager.store import snapshot
from manager.store.transaction import Transaction


class ManagerAddresses(NamedTuple):
    """The restored manager's "ip:port" to advertise, and its IP address for overlay traffic."""

    advertise: str
    data_path: str


class Restored(NamedTuple):
    """The restored manager's new node id and TLS identity, and the cluster's port for overlay traffic."""

    node_id: str
    identity: Identity
    data_path_port: int


def restore(
    contents: Contents, place: ManagerAddresses, directory: Path, disk: Disk, clock: Clock, random: Random
) -> Restored:
    """Write a manager's Raft state from a backup into the empty `directory`, and return its new identity.

    The manager gets a new node id, so that Raft cannot mistake it for an old manager that has already voted.
    The old managers become workers, as after `--force-new-cluster`. With autolock, the keys are never written
    unencrypted. An external CA, if the cluster has one, issues the certificate. Call this in a thread without
    an event loop. Raises OSError or Unavailable.
    """
    cluster, node_id = contents.cluster, new_id(random)
    generation = cluster.generation + 1
    key, csr = create_csr()
    outside = ExternalCAs(https(lambda: None))
    certificate = asyncio.run(
        issue(cluster, csr, outside, node_id=node_id, role=Role.MANAGER, now=clock.now())
    )
    index = max(contents.view.index, 1) + 1
    tx = Transaction(contents.view)
    host = place.advertise.rpartition(":")[0]
    tx.create(
        Node(
            id=node_id,
            spec=NodeSpec(labels={}, role=Role.MANAGER),
            role=Role.MANAGER,
            status=NodeStatus(state=NodeState.UNKNOWN, address=host),
            manager_status=ManagerStatus(address=place.advertise),
            data_path_address=place.data_path or host,
            tls=wanted_tls(cluster),
        )
    )
    leave_behind(tx, {node_id}, generation)
    _mark_nodes_unknown(tx)
    _pause(tx)
    _begin_line(tx, node_id[:ID_LENGTH], clock.now())
    view, _ = tx.commit(index, clock.now())
    members = {node_id: place.advertise}
    _write_raft(
        disk,
        directory,
        Origin(cluster.id, node_id, members),
        index,
        generation,
        snapshot.write(view, []),
        lock_of(cluster),
        random,
    )
    return Restored(node_id, Identity(certificate, key, trusted(cluster.root_ca)), cluster.data_path_port)


def _pause(tx: Transaction) -> None:
    """Pause backups and notifications in the restored state.

    The restored cluster may be a test that runs beside the original, and must then not write to the
    original's backup repository and notification channels.
    """
    if (cluster := tx.cluster()) and (cluster.backups or cluster.channels):
        channels = tuple(replace(each, paused=True, told=(), error="") for each in cluster.channels)
        tx.update(replace(cluster, backups=after_restore(cluster.backups), channels=channels))


def _begin_line(tx: Transaction, line: str, now: int) -> None:
    """Start a new history of the cluster's data, with the id `line` and a new generation.

    This cluster's backups then take precedence if the original cluster returns.
    """
    if cluster := tx.cluster():
        tx.update(replace(cluster, ancestry=in_next_generation(cluster.ancestry, now, line)))


def _mark_nodes_unknown(tx: Transaction) -> None:
    """Mark all ready nodes as unknown until they reconnect, as they may have gone down since the backup."""
    for node in list(tx.all(Node)):
        if node.status.state is NodeState.READY:
            tx.update(replace(node, status=replace(node.status, state=NodeState.UNKNOWN)))


def _write_raft(
    disk: Disk,
    directory: Path,
    origin: Origin,
    index: int,
    generation: int,
    chunks: Iterator[bytes],
    lock: Lock,
    random: Random,
) -> None:
    """Write the keyring, a Raft snapshot at `index`, and a Raft log that continues from that snapshot."""

    def failed(reason: str) -> NoReturn:
        raise FailStop(reason)

    disk.make_directory(directory)
    keyring = open_keyring(disk, directory, origin.cluster_id, origin.node_id, random, (lock,))
    previous, last = (NO_OP, index - 1, 1), (NO_OP, index, 1)
    meta = SnapshotMeta(last, previous, origin.members, generation)
    put_snapshot(disk, directory / "snapshot", keyring, meta, chunks)
    journal = Journal(disk, directory, origin, keyring, failed)
    journal.setCurrentTerm(1, None)
    journal.reset([previous, last])
    journal.close()
