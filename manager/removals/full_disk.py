"""Decides which writes the only manager still takes on a full disk (raft/storage/disk_reserve.py).

A write is judged by what it changes, so every route and every controller follows the same rule.
"""

from msgspec.structs import replace

from cluster.objects import (
    AuditRecord,
    DataClaim,
    Deployment,
    Node,
    ReplicatedVolume,
    Service,
    Stack,
    StackRemoval,
    StoreObject,
    Task,
    Volume,
)
from cluster.states import Availability, TaskState
from manager.raft import Raft
from manager.raft.errors import NoRoom
from manager.raft.storage.disk_reserve import Urgency
from manager.store import Store, Transaction, View


class ReserveProposer:
    """This proposer repeats a write that a full disk has refused, if it may use the reserve."""

    def __init__(self, raft: Raft, store: Store) -> None:
        self._raft, self._store = raft, store

    async def propose(self, entry: bytes) -> object:
        """Replicate an entry of the store. Raises as `Raft.propose`."""
        try:
            return await self._raft.propose(entry)
        except NoRoom:
            if (urgency := urgency_of(self._store.in_flight(entry))) is Urgency.NONE:
                raise
        return await self._raft.propose(entry, urgency)


def urgency_of(tx: Transaction) -> Urgency:
    """Return how much of the reserve a transaction may use."""
    changes = [(old, new) for old, new in tx.written() if not isinstance(new or old, AuditRecord | None)]
    if any(_adds_work(old, new) for old, new in changes):
        return Urgency.NONE
    if any(_frees(tx, old, new) for old, new in changes):
        return Urgency.RELIEF
    if tx.by_user and changes:
        return Urgency.NONE
    # Without the nodes' reports no stop is seen to end. An exec, as to delete files, is only audited.
    reports = all(old is not None and isinstance(new, Task | Node | DataClaim) for old, new in changes)
    return Urgency.RELIEF if reports else Urgency.UPKEEP


def _adds_work(old: StoreObject | None, new: StoreObject | None) -> bool:
    if isinstance(old, Service) and isinstance(new, Service):
        return (old.stopped and not new.stopped) or (new.spec != old.spec and not _scales_down(old, new))
    return old is None and not isinstance(new, Task | DataClaim | Stack | StackRemoval)


def _frees(view: View, old: StoreObject | None, new: StoreObject | None) -> bool:
    match old, new:
        case _, None | StackRemoval():
            return True
        case Service() as before, Service() as after:
            return after.stopped or _scales_down(before, after)
        case Task(), Task() as task:
            service = view.get(Service, task.service_id)
            return task.desired_state is TaskState.REMOVE or service is None or service.stopped
        case Node() as was, Node() as node:
            return was.spec.availability is not node.spec.availability is Availability.DRAIN
        case _, Deployment(cancelled_by=user):
            return bool(user)
        case _, ReplicatedVolume(removed=removed):
            return bool(removed)
        case _, Volume(pending_delete=pending):
            return pending
    return False


def _scales_down(old: Service, new: Service) -> bool:
    before, after = old.spec.mode.replicated, new.spec.mode.replicated
    if before is None or after is None or (after.replicas or 0) >= (before.replicas or 0):
        return False
    return not after.replicas or replace(new.spec, mode=old.spec.mode) == old.spec
