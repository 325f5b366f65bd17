"""The managers trust no copy whose disk has failed, and replace a secondary that can't keep one."""

import pytest
from msgspec.structs import replace

from cluster.objects import Node, ReplicatedVolume, Verification
from cluster.seams import SECOND
from cluster.volumes.replicated import Wanted
from manager.replicated_volumes import sync_records as records
from tests.unit.sync_volumes.managers import GIB, GOOD, Managers

MINUTE = 60 * SECOND
FULL = {"disk": "missing", "room": 0, "error": "No space left on device"}
BROKEN = {"disk": "inconsistent", "error": "its disk has failed a read or a write"}


@pytest.fixture
async def m():
    return await Managers().begin()


async def change(m, **fields):
    await m.put(replace(m.volume, sync=replace(m.volume.sync, **fields)))


async def test_a_primary_that_writes_unconnected_outdates_the_secondary(m):
    assert not (await m.report("a", promoted=True)).alone
    assert m.pair == ("a", "b", False)


@pytest.mark.parametrize(
    ("witness", "seen"), [("a", {"disk": "failed"}), ("b", {"connected": True, "peer_disk": "failed"})]
)
async def test_a_primary_whose_disk_had_failed_does_not_go_on_alone_although_it_looks_whole(m, witness, seen):
    await m.report(witness, **seen)
    assert not (await m.report("a", disk="consistent", wants_alone=True)).alone
    assert (await m.report("b")).take_over
    await m.report("b", ready=True)
    assert m.pair == ("b", "a", False)


async def test_such_a_primary_goes_on_once_the_better_copy_is_given_up(m):
    await m.set("b")
    await m.report("a", disk="failed")
    assert not (await m.report("a", disk="consistent", wants_alone=True)).alone
    await m.store.update(lambda tx: tx.delete(Node, "b"))
    assert (await m.report("a", disk="consistent", wants_alone=True)).alone


async def test_a_broken_secondary_is_replaced_although_it_keeps_trying(m):
    await m.report("b", **BROKEN)
    await m.after(4 * MINUTE)
    await m.report("b", disk="inconsistent")
    await m.report("b", **BROKEN)
    assert m.pair == ("a", "b", False)
    await m.after(MINUTE)
    assert m.pair == ("a", "c", False)


async def test_a_secondary_that_recovers_stays_and_has_its_time_again(m):
    await m.report("b", **BROKEN)
    await m.report("b", disk="inconsistent")
    await m.after(10 * MINUTE)
    await m.report("a", **GOOD)
    assert m.pair == ("a", "b", False)  # the primary's word alone may be stale
    await m.report("b")
    await m.report("a", **GOOD)
    await m.report("b")
    await m.report("b", **BROKEN)
    assert m.pair == ("a", "b", False)


async def test_a_secondary_without_room_is_replaced_at_once_and_tried_again_later(m):
    await m.report("b", **FULL)
    assert m.pair == ("a", "c", False)
    await m.report("c", **FULL)
    await m.report("b", **FULL)
    assert m.pair == ("a", "b", False)
    await m.after(5 * MINUTE)
    assert m.pair == ("a", "c", False)


async def test_a_secondary_that_cannot_grow_is_given_up_only_once_for_a_node_without_room(m):
    await change(m, size=2 * GIB)
    await m.report("a", room=2 * GIB, **GOOD)
    await m.report("b", error=FULL["error"])
    await m.after(5 * MINUTE)
    assert m.pair == ("a", "c", False)
    await m.report("c", **FULL)
    await m.report("a", room=2 * GIB, **GOOD)
    await m.report("b", error=FULL["error"])
    await m.after(60 * MINUTE)
    assert m.pair == ("a", "b", True)


async def test_a_task_on_a_node_without_room_does_not_take_the_secondarys_place(m):
    await m.task("next", "c")
    said = await m.use("next", spare=GIB // 2)
    assert "needs 1GiB" in said.wait
    assert (said.pending, m.pair) == (False, ("a", "b", True))
    assert (await m.use("next", spare=2 * GIB)).pending
    assert (await m.use("next", spare=0)).pending  # its files have taken the room
    await m.report("c", **FULL)
    assert not (await m.use("next")).pending


async def test_a_volume_is_not_begun_on_a_node_without_room():
    m = await Managers().begin(used=False)
    assert "only 512MiB available" in (await m.use("t", spare=GIB // 2)).wait
    assert m.volume is None


async def test_a_copy_that_differs_is_set_aside_and_not_deleted_when_its_node_is_replaced(m):
    await change(m, verification=Verification(asked_at=1, ended_at=2, different=4096))
    await m.set("b")
    await m.after(5 * MINUTE)
    await m.report("a", **GOOD)
    order = await m.report("b")
    assert (m.pair, order.role, order.set_aside, order.repair) == (("a", "c", True), "keep", True, True)


async def test_a_repaired_secondary_counts_only_after_it_has_set_its_copy_aside(m):
    await change(m, verification=Verification(asked_at=1, ended_at=2, different=4096))
    await m.put(records.repaired(m.volume, m.clock.now()))
    await m.report("a", **GOOD)
    assert (m.pair, (await m.report("b")).set_aside) == (("a", "b", False), True)
    assert (await m.report("b", disk="missing", room=0)).role == "secondary"


@pytest.mark.parametrize(("service", "secondary"), [("db", "b"), ("other", "c")])
async def test_the_volumes_of_one_task_share_a_secondary(m, service, secondary):
    wanted = Wanted(size=GIB, rebuild_after=MINUTE, copies=0)
    second = records.created(m.store.view(), "logs", wanted, "a", m.clock.now())
    await m.put(replace(second, service_name=m.volume.service_name if service == "db" else service))
    assert m.store.view().get(ReplicatedVolume, "logs").sync.secondary == secondary
