"""A node outside of a pair changes nothing by its reports, and neither do files from another cluster."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Forbidden
from cluster.objects import Node, ReplicatedVolume
from cluster.volumes.replicated import MAX_SIZE, Folder, Wanted
from manager.replicated_volumes import decide, operations
from manager.replicated_volumes import sync_records as records
from manager.replicated_volumes.drbd.by_hand import by_hand
from manager.replicated_volumes.outage import blocked
from tests.unit.sync_volumes.managers import ASYNC, GIB, GOOD, OF_A, OF_B, Managers, from_backup, node
from worker.sync_volumes import steps

LATE = 1 << 40
CLAIM = {"epoch": LATE, "was_primary": True, "twin": "b"}
FOREIGN = {"cluster": "other", "was_primary": True, "twin": "z", "formatted": True}


@pytest.fixture
async def m():
    return await Managers().begin()


async def force(m, node_id=""):
    await m.put(by_hand(m.store.view(), m.volume, node_id, "ann", m.clock.now(), force=True)[0])


@pytest.mark.parametrize("said", [CLAIM, {"epoch": LATE}, {"epoch": LATE, "disk": "missing"}])
async def test_an_outsider_changes_nothing_of_the_mirror_and_gets_an_order_that_it_obeys(m, said):
    before = m.volume.sync
    for _ in range(3):
        order = await m.report("c", **said)
    assert (m.volume.node_id, m.volume.sync, order.twin) == ("a", before, None)
    assert steps.obey(steps.Obeyed(epoch=LATE), order) is not None


async def test_an_outsider_does_not_become_a_holder_by_reporting_files(m):
    await m.restore()
    await m.report("c")
    await m.set("a")
    view = m.store.view()
    assert operations.reported(view, m.volume, Folder("data", True, owned=LATE), "c").sync is not None
    with pytest.raises(Forbidden):
        operations.removed(view, m.volume, "c", force=True)


async def test_an_outsider_does_not_turn_an_async_volume_whose_owner_is_down_into_its_mirror():
    m = await from_backup()
    await m.set("a")
    await m.report("c", **OF_A)
    assert m.volume.sync is None


async def test_only_restored_managers_let_a_report_draw_another_node_into_a_pair(m):
    await m.report("b", epoch=LATE, twin="c")
    assert m.pair == ("a", "b", True)
    await m.put(decide.removed(m.volume))
    await m.report("c", epoch=LATE, twin="a")
    assert m.volume.removed
    new = await Managers().begin(used=False)
    await new.report("c", **CLAIM)
    await new.report("c", **CLAIM)
    assert "b" not in (*new.pair, *new.volume.folders)


@pytest.mark.parametrize("was_primary", [True, False])
@pytest.mark.parametrize("wanted", [True, False])
async def test_a_removed_volume_that_a_node_brings_back_can_be_taken_or_removed(was_primary, wanted):
    m = await Managers().begin(used=False)
    said = OF_A | {"was_primary": was_primary, "cluster": "cluster"}
    for _ in range(2):
        assert (await m.report("c", **said)).epoch == 0
    assert records.minors(m.store.view()) == {said["minor"]}
    assert "c joined with a copy" in blocked(m.store.view().by_id(Node), m.volume)
    await (force(m) if wanted else m.put(decide.removed(m.volume)))
    order = await m.report("c", **said)
    assert order.role == ("primary" if wanted else "none")
    assert order.epoch > said["epoch"]
    if not wanted:
        await m.report("c", disk="missing")
        assert m.volume is None


async def test_a_claim_does_not_count_while_the_recorded_pair_holds(m):
    await m.restore()
    await m.report("c", **CLAIM)
    await m.report("a", twin="b")
    await m.report("c", **CLAIM)
    await m.report("b", twin="a")
    assert (m.pair, m.volume.sync.unheard, m.volume.overtaken) == (("a", "b", False), (), ("c",))
    assert (await m.report("c", **CLAIM)).set_aside


async def test_a_claim_is_heard_again_once_a_node_has_left_the_recorded_pair(m):
    await m.put(node("d"))
    await m.restore()
    await m.report("c", **CLAIM | {"twin": "d"})
    await m.report("a", twin="b")
    assert (await m.report("b", epoch=0, disk="missing")).epoch == 0
    await m.report("c", **CLAIM | {"twin": "d"})
    await m.report("d", epoch=LATE, twin="c")
    assert (m.pair, m.volume.overtaken) == (("c", "d", False), ("a",))


async def test_a_user_may_name_a_claimant_if_the_recorded_pair_is_lost(m):
    await m.restore()
    await m.report("c", **CLAIM)
    assert "A newer copy is reported by c" in blocked(m.store.view().by_id(Node), m.volume)
    with pytest.raises(FailedPrecondition, match="no complete copy"):
        await force(m)
    await force(m, "c")
    assert (m.volume.node_id, m.volume.overtaken) == ("c", ("a", "b"))


@pytest.mark.parametrize("name", "bc")
@pytest.mark.parametrize("ahead", [0, LATE])
async def test_files_from_another_cluster_are_set_aside_before_their_node_serves_this_one(m, name, ahead):
    before, epoch = m.volume.sync, m.volume.sync.epoch + ahead
    obeyed = steps.Obeyed(epoch=epoch, minor=1007, cluster="other")
    for _ in range(2):
        order = await m.report(name, epoch=epoch, **FOREIGN)
        obeyed = steps.obey(obeyed, order)
        assert (obeyed.cluster, obeyed.minor) == ("other", 1007)
        assert steps.next_step(obeyed, order, steps.Seen(disk="unknown")) == "set-aside"
    assert (m.volume.node_id, m.volume.sync) == ("a", before)
    obeyed = steps.obey(obeyed, await m.report(name, epoch=epoch, disk="missing", cluster="other"))
    assert (obeyed.cluster, obeyed.epoch, m.volume.sync.epoch) == ("cluster", before.epoch, before.epoch)


async def test_files_from_another_cluster_do_not_go_with_a_removed_or_converted_volume(m):
    await m.put(decide.removed(m.volume))
    for _ in range(2):
        assert (await m.report("c", epoch=5, **FOREIGN)).epoch == 0
    assert "c" not in m.volume.folders
    converted = await Managers().begin(used=False)
    await converted.put(replace(ASYNC, mirror_ended=9, most_copies=0, converted_from="x"))
    order = await converted.report("c", epoch=5, **FOREIGN)
    assert (order.role, order.set_aside, order.converted) == ("keep", True, True)


async def test_a_machine_brings_its_volume_to_a_cluster_where_the_name_is_free():
    m = await Managers().begin(used=False)
    assert (await m.report("c", epoch=5, room=1 << 49, **FOREIGN)).epoch == 0
    assert m.volume.sync.size == MAX_SIZE
    await force(m)
    order = await m.report("c", epoch=5, **FOREIGN)
    assert (order.role, order.cluster, order.formatted) == ("primary", "cluster", True)


@pytest.mark.parametrize(("reported", "given"), [(1000, 1001), (7, 1001), (1005, 1005)])
async def test_an_adopted_volume_takes_no_device_number_that_is_anothers(reported, given, monkeypatch):
    monkeypatch.setattr(records, "_SPREAD", 1)
    m = await Managers().begin(used=False)
    await m.restore()
    await m.put(records.created(m.store.view(), "other", Wanted(size=GIB), "a", 0))
    await m.report("a", **OF_A | {"minor": reported})
    assert (await m.report("b", twin="a", minor=reported)).minor == given
    assert m.store.view().get(ReplicatedVolume, "other").sync.minor == 1000


async def test_a_forced_copy_that_is_half_is_not_promoted_and_the_user_is_told_a_way_on(m):
    await m.report("a", wants_alone=True)
    await m.set("a")
    await force(m)
    order = await m.report("b", disk="inconsistent", wants_alone=True)
    obeyed, half = steps.obey(steps.Obeyed(), order), steps.Seen(disk="inconsistent", up=True)
    assert (order.role, order.alone) == ("primary", False)
    assert steps.next_step(obeyed, replace(order, alone=True), half) is None
    assert "`shoal restore set-aside --force data ID`" in blocked(m.store.view().by_id(Node), m.volume)


async def test_a_left_behind_copy_is_offered_only_after_a_report_from_outside_of_the_pair(m):
    epoch = m.volume.sync.epoch
    await m.task("u", "c")
    await m.use("u")
    await m.set("a")
    assert (await m.report("b", epoch=epoch, twin="a", **GOOD)).check
    with pytest.raises(FailedPrecondition, match="no complete copy"):
        await force(m)
    assert not (await m.report("b", disk="outdated")).check
    await force(m)
    assert m.volume.node_id == "b"


async def rejoin(m, old_id, new_id):
    """`shoal restore managers` gives the restoring machine a new node ID."""
    await m.set(old_id)
    await m.put(replace(node(old_id), id=new_id))


async def test_an_owner_with_a_new_id_tells_restored_managers_of_a_conversion_to_sync():
    m = await from_backup()
    await rejoin(m, "a", "a2")
    primary, secondary = OF_A | {"twin": "c"}, OF_B | {"twin": "a"}  # c never had an async copy
    for _ in range(2):
        await m.report("c", **secondary)
        order = await m.report("a2", **primary)
    assert (order.role, order.formatted, order.set_aside) == ("primary", True, False)
    assert m.pair[:2] == ("a2", "c")
    assert not blocked(m.store.view().by_id(Node), m.volume)


async def test_an_owner_with_a_new_id_tells_restored_managers_of_a_conversion_to_async(m):
    await m.restore()
    await rejoin(m, "a", "a2")
    later = Folder("data", present=True, owned=m.volume.generation + 9)
    volume = operations.reported(m.store.view(), m.volume, later, "a2")
    assert (volume.sync, volume.node_id, volume.generation) == (None, "a2", later.owned)
