"""The managers let a primary write alone only on record, and promote only a copy that has all writes."""

import asyncio

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import AuditRecord, Node, Task, Verification
from cluster.seams import SECOND
from cluster.states import Availability, NodeState
from cluster.volumes.replicated import Wanted
from cluster.volumes.sync import Report
from manager.failover.delay import default_delay
from manager.replicated_volumes import decide
from manager.replicated_volumes import sync_records as records
from manager.replicated_volumes.backend import backend_of
from manager.replicated_volumes.outage import blocked
from manager.scheduler import NodeTable
from manager.scheduler import decide as schedule
from tests.unit.replicated_volumes import volumes
from tests.unit.sync_volumes.managers import GIB, GOOD, Managers, node, service

MINUTE = 60 * SECOND


@pytest.fixture
async def m():
    return await Managers().begin()


def why(m):
    return blocked(m.store.view().by_id(Node), m.volume)


async def by_hand(m, node_id="", *, force=False):
    view, volume = m.store.view(), m.volume
    after, made = backend_of(volume).by_hand(view, volume, node_id, "ann", m.clock.now(), force=force)
    await m.put(after)
    return made


async def test_a_new_volume_gets_a_secondary_and_its_task_waits_for_the_file_system():
    m = await Managers().begin(used=False)
    assert not (await m.use("t")).wait
    assert (m.pair, m.volume.receivers) == (("a", "b", False), ())
    assert (await m.use("t", starts=True)).pending
    assert (await m.report("a", disk="inconsistent", wants_alone=True)).alone
    await m.report("a", formatted=True)
    assert not (await m.use("t", starts=True)).wait


async def test_volumes_that_are_created_at_once_get_different_device_numbers(m, monkeypatch):
    monkeypatch.setattr(records, "_SPREAD", 1)
    m.proposer.hold()

    def create(name):
        return m.store.update_retrying(
            lambda tx: tx.create(records.created(tx, name, Wanted(size=GIB), "a", 0))
        )

    both = asyncio.gather(create("one"), create("two"))
    await m.clock.advance(0)
    assert m.proposer.held == 2
    m.proposer.release()
    await both
    assert records.minors(m.store.view()) == {m.volume.sync.minor, 1000, 1001}


async def test_a_removal_reaches_data_that_was_just_set_aside_even_if_an_answer_is_lost(m):
    assert (await m.report("c")).set_aside
    await m.report("c", disk="missing", has_folder=True)
    await m.put(decide.removed(m.volume))
    for name in "ab":
        await m.report(name, disk="missing")
    for _ in range(2):
        order = await m.report("c", disk="missing", has_folder=True, epoch=1 << 40)
        assert (order.removed, order.epoch) == (True, 1 << 40)
    await m.report("c", disk="missing")
    assert m.volume is None


async def test_a_volume_that_no_task_has_had_does_not_wait_for_its_lost_node():
    m = await Managers().begin(used=False)
    await m.use("t")
    await m.set("a")
    await m.task("u", "c")
    assert not (await m.use("u")).wait
    assert m.pair == ("c", "b", False)


async def test_only_the_answer_that_outdates_the_secondary_lets_the_primary_write_alone(m):
    epoch = m.volume.sync.epoch
    assert (await m.report("a", wants_alone=True)).alone
    assert m.pair == ("a", "b", False)
    assert not (await m.report("a", wants_alone=True, epoch=epoch)).alone
    assert not (await m.report("a")).alone
    assert not (await m.report("b", wants_alone=True)).alone


async def test_a_late_report_does_not_put_the_secondary_in_sync(m):
    epoch = (await m.report("a", wants_alone=True)).epoch
    await m.report("a", wants_alone=True)
    await m.report("a", epoch=epoch, **GOOD)
    assert not m.volume.sync.in_sync
    assert (await m.report("a", **GOOD)).in_sync


@pytest.mark.parametrize("disk", ["missing", "failed", "inconsistent"])
async def test_a_primary_with_a_bad_copy_is_failed_over_and_never_writes_alone(m, disk):
    assert not (await m.report("a", disk=disk, wants_alone=True)).alone
    assert (await m.report("b")).take_over


@pytest.mark.parametrize("disk", ["missing", "failed", "inconsistent", "outdated"])
@pytest.mark.parametrize("who", ["a", "b"])
async def test_either_node_can_report_that_the_secondary_is_bad(m, disk, who):
    await m.report(who, **({"connected": True, "peer_disk": disk} if who == "a" else {"disk": disk}))
    assert m.pair == ("a", "b", False)


async def test_the_secondary_takes_over_once_it_has_cut_the_connection(m):
    assert not (await m.report("b", ready=True)).take_over
    m.told.clear()
    await m.set("a")
    assert m.told == ["b"]
    assert (await m.report("b", ready=True, connected=True)).take_over
    order = await m.report("b", ready=True)
    assert (order.role, order.alone) == ("primary", True)
    assert not (await m.report("b")).alone
    assert (m.pair, m.volume.failovers, why(m)) == (("b", "a", False), (), "")
    order = await m.report("a", wants_alone=True, was_primary=True)
    assert (order.role, order.alone) == ("secondary", False)
    (record,) = m.store.view().all(AuditRecord)
    assert "failed over from a to its secondary b" in record.differences[0]


async def test_a_configured_failover_delay_is_kept():
    assert default_delay(service()) == 0
    m = await Managers().begin({"shoal.failover.after": "1m"})
    await m.set("a")
    assert not (await m.report("b")).take_over
    await m.after(MINUTE)
    assert (await m.report("b")).take_over


async def test_without_a_task_only_a_user_fails_over_and_loses_nothing(m):
    await m.end("t")
    with pytest.raises(FailedPrecondition, match="which is up"):
        await by_hand(m, force=True)
    await m.set("a")
    assert not (await m.report("b")).take_over
    made = await by_hand(m)
    assert (made.copy_at, m.pair) == (made.at, ("a", "b", True))
    await m.report("b", ready=True)
    assert (m.pair, m.volume.failovers) == (("b", "a", False), ())


async def test_an_outdated_copy_takes_over_only_by_force_and_the_newer_data_is_set_aside(m):
    await m.report("a", wants_alone=True)
    outdated = m.clock.now()
    await m.set("a")
    await m.after(60 * MINUTE)
    assert (await m.report("b", ready=True)).role == "secondary"
    assert "--force" in why(m)
    with pytest.raises(FailedPrecondition, match="--force"):
        await by_hand(m)
    assert (await by_hand(m, force=True)).copy_at == outdated
    assert m.pair == ("b", "c", False)
    await m.report("b", **GOOD)
    order = await m.report("a")
    assert (order.role, order.set_aside) == ("keep", True)
    assert not (await m.report("a", disk="missing")).set_aside


async def test_half_a_copy_does_not_take_over_even_by_force(m):
    await m.report("b", disk="inconsistent")
    await m.set("a")
    with pytest.raises(FailedPrecondition, match="no complete copy"):
        await by_hand(m, force=True)


async def test_a_handover_waits_for_the_old_task_and_keeps_both_in_sync(m):
    await m.task("u", "b")
    assert not (await m.use("u")).wait
    assert "in use by task" in (await m.use("u", starts=True)).wait
    await m.end("t")
    assert (await m.use("u", starts=True)).pending
    assert not (await m.report("a", in_use=True, ready=True, **GOOD)).release
    assert (await m.report("a", ready=True, promoted=True, **GOOD)).release
    await m.report("a", ready=True, **GOOD)
    assert m.pair == ("b", "a", True)
    assert not (await m.use("u", starts=True)).wait


async def test_a_task_on_a_third_node_makes_that_the_secondary(m):
    await m.task("u", "c")
    assert (await m.use("u")).pending
    assert m.pair == ("a", "c", False)
    assert (await m.report("b")).role == "keep"
    await m.report("a", **GOOD)
    assert not (await m.use("u")).wait
    assert (await m.report("b")).role == "none"
    await m.report("b", disk="missing")
    assert (m.volume.folders, m.volume.left_behind) == (("a", "c"), ())


async def test_a_replaced_secondary_is_the_last_resort_until_the_new_one_is_in_sync(m):
    await m.task("u", "c")
    await m.use("u")
    await m.report("b")
    await m.set("a")
    assert (await by_hand(m, force=True)).to_host == "b"


async def test_a_secondary_is_replaced_when_it_was_down_for_long_or_is_drained(m):
    await m.set("b")
    await m.after(4 * MINUTE)
    assert m.pair == ("a", "b", True)
    await m.after(MINUTE)
    assert m.pair == ("a", "c", False)
    c = m.store.view().get(Node, "c")
    await m.put(replace(c, spec=replace(c.spec, availability=Availability.DRAIN)))
    assert m.pair == ("a", "c", False), "no other node could take its place"
    await m.set("b", NodeState.READY)
    assert m.pair == ("a", "b", False)


async def test_the_secondary_stays_while_the_primary_is_down(m):
    await m.set("a")
    await m.set("b")
    await m.after(60 * MINUTE)
    assert m.pair == ("a", "b", True)


async def test_progress_is_written_only_in_steps(m):
    await m.report("a", connected=True, to_copy=GIB // 2, used=GIB // 2)
    version = m.volume.version
    await m.report("a", connected=True, to_copy=GIB // 2 - 4096, used=GIB // 2 + 4096)
    assert m.volume.version == version
    await m.report("a")
    assert m.volume.sync.to_copy == 0


async def test_a_volume_grows_once_both_nodes_have_room_and_never_shrinks(m):
    await m.end("t")
    await m.task("u", "a", "2g")
    await m.use("u")
    await m.use("u", starts=True)
    assert not (await m.report("a", room=2 * GIB)).grow_to
    await m.report("b", room=2 * GIB)
    assert (await m.report("a", room=2 * GIB)).grow_to == 2 * GIB
    assert not (await m.report("a", room=2 * GIB, grown=2 * GIB)).grow_to
    assert records.wanted(m.volume, Wanted(size=GIB)).sync.size == 2 * GIB


async def test_a_verification_is_ordered_until_it_has_ended(m):
    await m.put(replace(m.volume, sync=replace(m.volume.sync, verification=Verification(asked_at=7))))
    assert (await m.report("a")).verify == 7
    assert not (await m.report("a", verified=7, different=4096)).verify
    assert m.volume.sync.verification.different == 4096


async def test_a_removed_volume_is_forgotten_when_both_nodes_have_deleted_it(m):
    await m.put(decide.removed(m.volume))
    assert (await m.use("t")).pending
    for name in "ab":
        assert (await m.report(name)).role == "none"
        await m.report(name, disk="missing")
    assert m.volume is None


async def test_files_that_the_managers_do_not_know_are_set_aside(m):
    order = await m.report("c", epoch=m.volume.sync.epoch + 9, was_primary=True)
    assert (order.role, order.set_aside, m.pair) == ("keep", True, ("a", "b", True))


async def test_restored_managers_order_nothing_until_both_nodes_have_reported(m):
    await m.restore()
    assert (await m.report("a", wants_alone=True)).epoch == 0
    assert "b has not reported" in why(m)
    assert (await m.report("b")).role == "secondary"
    assert (m.pair, why(m)) == (("a", "b", False), "")


async def test_restored_managers_follow_later_epochs_to_the_present_pair(m):
    epoch = m.volume.sync.epoch
    await m.restore()
    await m.report("a", twin="b")
    assert (await m.report("b", epoch=epoch + 5, was_primary=False, twin="c")).epoch == 0
    assert (await m.report("c", epoch=epoch + 7, was_primary=True, twin="b")).epoch == 0
    assert (await m.report("b", epoch=epoch + 5, twin="c")).epoch > epoch + 7
    assert (m.pair, m.volume.overtaken) == (("c", "b", False), ("a",))


async def test_restored_managers_go_on_without_a_node_only_by_force(m):
    await m.restore()
    await m.set("a")
    assert not (await m.report("b", ready=True)).take_over
    with pytest.raises(FailedPrecondition, match="--force"):
        await by_hand(m)
    await by_hand(m, force=True)
    assert (m.volume.node_id, m.volume.overtaken, why(m)) == ("b", ("a",), "")


async def test_a_volume_that_is_newer_than_the_backup_is_found_on_its_nodes():
    m = await Managers().begin(used=False)
    await m.restore()
    assert (await m.report("c", disk="missing")).epoch == 0
    assert m.volume is None
    await m.report("c", epoch=9, twin="b", minor=1003, formatted=True)
    assert (await m.report("b", twin="c")).role == "primary"
    assert (m.pair, m.volume.sync.minor, m.volume.sync.formatted) == (("b", "c", False), 1003, True)


async def test_a_machine_that_joins_anew_keeps_its_place(m):
    await m.report("a", wants_alone=True)
    await m.set("a")
    await m.put(replace(node("a"), id="a2"))
    assert (await m.report("a2", was_primary=True, twin="b")).role == "primary"
    assert (m.pair, m.volume.overtaken) == (("a2", "b", False), ())


async def test_a_task_prefers_the_secondary_and_avoids_nodes_without_drbd(m):
    task = replace(m.store.view().get(Task, "t"), node_id="")
    volume = records.paired(m.volume, "a", "c")
    drained = replace(node("a"), spec=replace(node("a").spec, availability=Availability.DRAIN))
    table = NodeTable([drained, node("b"), node("c")], replicated=[volume])
    assert [each.node_id for each in schedule(table, [task], 0).placements] == ["c"]
    assert "sync volumes not possible on 1 node" in repr(schedule(NodeTable([volumes.node("b")]), [task], 0))


@pytest.mark.parametrize("field", ["epoch", "paired_in", "minor", "room"])
@pytest.mark.parametrize("number", [-1, 1 << 62])
def test_a_report_has_no_number_that_another_node_could_not_use(field, number):
    with pytest.raises(msgspec.ValidationError, match=field):
        msgspec.convert({"volume": "data", field: number}, Report)


async def test_no_progress_is_recorded_without_a_connection(m):
    await m.report("a", connected=True, peer_disk="inconsistent", to_copy=GIB // 2)
    assert m.volume.sync.to_copy == GIB // 2
    await m.report("a", to_copy=GIB // 2)
    assert m.volume.sync.to_copy == 0


async def test_restored_managers_keep_the_secondary_if_the_last_report_is_of_a_failed_primary(m):
    await m.restore()
    await m.report("b", twin="a")
    await m.report("a", twin="b", disk="inconsistent")
    await m.task("u", "c")
    await m.use("u")
    assert (m.volume.sync.secondary, m.volume.sync.unusable) == ("b", ("a",))
