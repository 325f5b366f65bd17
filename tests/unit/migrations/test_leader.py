"""A leader migrates an older cluster only where no older manager runs."""

import asyncio
import random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import Cluster
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT
from manager.migrations.leader import migrate_as_leader
from manager.raft.status import PeerStatus, RaftStatus
from manager.reader import Reader
from manager.store import Store
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer
from tests.unit.api.manager import start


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


class Waiting(Reader):
    """A manager of this version beside one that still runs an old version."""

    def __init__(self, store):
        self.store, self.raft, self.clock = store, Leading((False, True)), SimpleNamespace(sleep=AsyncMock())
        self._confirmed, self._view = AsyncMock(), store.view


async def test_health_refuses_and_names_the_manager_that_holds_up_the_migration(monkeypatch):
    api = await start()
    async with api.client:
        await api.node("c", "forgotten")
        store = api.manager.store
        await store.update(lambda tx: tx.update(replace(tx.cluster(), format=PREVIOUS_FORMAT - 1)))
        monkeypatch.setattr(api.manager, "confirmed", Waiting(store).confirmed)
        status, said = await api("GET", "/shoal/cluster/health")
    assert status == 503
    assert "forgotten" in said["message"]
