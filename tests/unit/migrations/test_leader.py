"""A leader migrates an older cluster only where no older manager runs."""

import asyncio
import random

import pytest

from cluster.cancellation import cancel_and_wait
from cluster.objects import Cluster
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT
from manager.migrations.leader import migrate_as_leader
from manager.raft.status import PeerStatus, RaftStatus
from manager.store import Store
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer


class Leading:
    def __init__(self, older):
        peers = tuple(PeerStatus(id, "", True, older=each) for id, each in zip("bc", older, strict=True))
        self._status, self.handed_to = RaftStatus("a", members=dict.fromkeys("abc", ""), peers=peers), []

    def status(self):
        return self._status

    async def transfer_leadership(self, to):
        self.handed_to.append(to)


@pytest.mark.parametrize(
    ("format", "older", "after", "handed_to"),
    [
        (PREVIOUS_FORMAT - 1, (False, False), NEWEST_FORMAT, []),
        (PREVIOUS_FORMAT - 1, (False, None), NEWEST_FORMAT, []),
        (PREVIOUS_FORMAT - 1, (False, True), None, ["c"]),
        (PREVIOUS_FORMAT - 1, (None, None), None, []),
        (PREVIOUS_FORMAT, (True, True), PREVIOUS_FORMAT, []),
    ],
)
async def test_the_controllers_start_only_on_a_migrated_state(format, older, after, handed_to):
    clock, raft = ManualClock(), Leading(older)
    proposer = LocalProposer(store := Store(clock, random.Random(1)))
    await store.update(lambda tx: tx.create(Cluster(id="c", format=int(format))))
    preparing = asyncio.create_task(migrate_as_leader(store, raft, clock))
    await settle()
    assert (store.view().cluster().format if preparing.done() else None) == after
    assert (proposer.index > 1) == (after == NEWEST_FORMAT)
    assert raft.handed_to == handed_to
    await cancel_and_wait(preparing)
