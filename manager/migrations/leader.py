"""A new leader migrates the state before its controllers start, and never behind an older manager's back."""

import logging

from cluster.errors import Unavailable
from cluster.seams import SECOND, Clock
from manager.migrations.chain import migrate
from manager.raft import Raft, RaftStatus
from manager.store import OVERTAKEN, Store
from manager.store.format import NO_ROLLING, needs_cold_upgrade

log = logging.getLogger("shoal.migrations")

RETRY_AFTER = SECOND


async def migrate_as_leader(store: Store, raft: Raft, clock: Clock) -> None:
    """Return once the state has today's form. Cancel it when the leadership ends."""
    while True:
        try:
            if needs_cold_upgrade(store.view()):
                await _yield_to_older(raft)
            await migrate(store)
            return
        except OVERTAKEN as error:
            log.warning("the cluster's state is not migrated yet", extra={"reason": str(error)})
            await clock.sleep(RETRY_AFTER)


async def _yield_to_older(raft: Raft) -> None:
    """Raise Unavailable unless the managers that run are a majority, and all have this version.

    A cluster that still runs its old version goes on under a leader of that version."""
    status = raft.status()
    if older := next((peer for peer in status.peers if peer.older), None):
        log.error(NO_ROLLING, extra={"peer": older.node_id})
        await raft.transfer_leadership(older.node_id)
    if older or not has_upgraded_majority(status):
        raise Unavailable("not all of the managers that run are known to have this version")


def has_upgraded_majority(status: RaftStatus) -> bool:
    """Return whether this manager and the voters that have greeted it with this version are a majority."""
    upgraded = [peer for peer in status.peers if peer.older is False and not peer.learner]
    return 1 + len(upgraded) > len(status.members) // 2
