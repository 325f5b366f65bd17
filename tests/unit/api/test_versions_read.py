"""An update is out of sequence after a user's write or a change of the spec, not after a status."""

import asyncio
import random
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import OutOfSequence
from cluster.objects import Cluster, Node, Service, StoreObject, UpdateStatus
from cluster.states import NodeState, UpdateState
from manager.store import Store, Transaction
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer
from tests.unit.api.manager import Api

STATUS: dict[type[StoreObject], Callable[[Any], StoreObject]] = {
    Service: lambda old: replace(old, update_status=UpdateStatus(state=UpdateState.COMPLETED)),
    Node: lambda old: replace(old, status=replace(old.status, state=NodeState.DOWN)),
    Cluster: lambda old: replace(old, removed_nodes=("gone",)),
}
KINDS = pytest.mark.parametrize("kind", STATUS)


class Client:
    """It reads one object, and sends it back."""

    def __init__(self, api: Api, kind: type[StoreObject]) -> None:
        self.api, self.kind, self.store = api, kind, api.manager.store

    async def read(self) -> "Client":
        await self.api.service()
        self.id = next(iter(self.store.view().all(self.kind))).id
        self.path = "/swarm" if self.kind is Cluster else f"/{self.kind.kind}s/{self.id}"
        self.shown = await self.api.ok("GET", self.path)
        return self

    async def update(self, **labels: str) -> bool:
        path = f"{self.path}/update?version={self.shown['Version']['Index']}"
        status, answer = await self.api("POST", path, self.shown["Spec"] | {"Labels": labels})
        assert status == 200 or "update out of sequence" in answer["message"]
        return status == 200

    async def managers_write(self, change: Callable[[Any], StoreObject]) -> None:
        await self.store.update(lambda tx: tx.update(change(tx.get(self.kind, self.id))))

    @property
    def stored(self) -> Any:
        return self.store.view().get(self.kind, self.id)


@KINDS
async def test_a_status_that_was_written_meanwhile_does_not_count(api: Api, kind: type[StoreObject]) -> None:
    client = await Client(api, kind).read()
    await client.managers_write(STATUS[kind])
    await client.managers_write(STATUS[kind])
    assert await client.update(by="client")
    assert client.stored.spec.labels == {"by": "client"}
    assert kind is Service or STATUS[kind](client.stored) == client.stored, "the status stays"


@KINDS
async def test_of_two_updates_one_wins_though_it_changes_nothing(api: Api, kind: type[StoreObject]) -> None:
    client = await Client(api, kind).read()
    await client.managers_write(STATUS[kind])
    assert await client.update()
    await client.managers_write(STATUS[kind])
    assert not await client.update()


@KINDS
async def test_a_spec_that_managers_changed_is_not_overwritten(api: Api, kind: type[StoreObject]) -> None:
    client = await Client(api, kind).read()
    await client.managers_write(lambda old: replace(old, spec=replace(old.spec, labels={"by": "managers"})))
    await client.managers_write(STATUS[kind])
    assert not await client.update(by="client")


@KINDS
async def test_a_status_that_is_on_its_way_does_not_count(api: Api, kind: type[StoreObject]) -> None:
    client = await Client(api, kind).read()
    proposer = client.store._proposer
    assert isinstance(proposer, LocalProposer)
    proposer.hold()
    status = asyncio.ensure_future(client.managers_write(STATUS[kind]))
    updating = asyncio.ensure_future(client.update(by="client"))
    while proposer.held < 2 and not updating.done():
        await asyncio.sleep(0)
    proposer.release()
    await status
    assert await updating


async def test_every_manager_knows_it_but_not_of_older_leaders_or_of_the_time_before_a_snapshot() -> None:
    leader, follower, under_older, restarted = (Store(ManualClock(), random.Random(n)) for n in range(4))
    proposer = LocalProposer(leader, follower)

    def status(tx: Transaction) -> None:
        tx.update(STATUS[Node](tx.get(Node, "n")))

    await leader.update(lambda tx: tx.create(Node(id="n")))
    await leader.update(status)
    for index, entry in enumerate(proposer.entries, 1):
        fields = msgspec.msgpack.decode(entry)
        del fields["by_managers"]
        under_older.apply(index, msgspec.msgpack.encode(fields))
    restarted.apply(1, proposer.entries[0])
    restarted.apply(2, proposer.entries[1])
    restarted.restore(2, leader.snapshot())
    node = leader.view().get(Node, "n")
    assert node is not None
    follower.check_version(node, 1)
    for store, version in ((under_older, 1), (restarted, 1), (follower, 0), (follower, 3)):
        store.check_version(node, 2)
        with pytest.raises(OutOfSequence):
            store.check_version(node, version)
