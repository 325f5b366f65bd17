"""Managers from before a conversion take the volume as its nodes have it, and have nothing deleted."""

from msgspec.structs import replace

from cluster.volumes.replicated import Folder
from manager.replicated_volumes import decide, operations
from tests.unit.sync_volumes.managers import GOOD, OF_A, OF_B, Managers, from_backup
from worker.sync_volumes import steps


async def test_a_mirror_is_adopted_once_both_of_its_nodes_have_reported():
    managers = await from_backup()
    assert (await managers.report("b", **OF_B)).epoch == 0
    assert "a has not reported" in (await managers.use("t", starts=True)).wait
    order = await managers.report("a", **OF_A, **GOOD)
    assert (order.role, order.formatted, order.minor, order.redundant) == ("primary", True, 1000, False)
    assert (managers.pair, managers.volume.overtaken) == (("a", "b", False), ())
    assert not (await managers.use("t", starts=True)).wait


async def test_a_conversion_that_broke_off_still_keeps_tasks_from_the_volume():
    managers = await from_backup()
    await managers.report("a", **OF_A, unfinished="x")
    await managers.report("b", **OF_B)
    assert "shoal restore set-aside data x" in (await managers.use("t", starts=True)).wait


async def test_neither_an_earlier_mirror_nor_a_stranger_takes_the_place_of_an_async_volume():
    managers = await from_backup()
    assert (await managers.report("b", **OF_B | {"epoch": 5})).epoch == 0
    assert (await managers.report("c", **OF_A)).epoch == 0
    assert managers.volume.sync is None


async def test_an_async_owner_of_a_later_generation_ends_the_mirror():
    managers = await Managers().begin()
    before = managers.volume
    later = Folder("data", present=True, owned=before.generation + 9)
    assert operations.reported(managers.store.view(), before, later, "b").sync is not None
    await managers.restore()
    view = managers.store.view()
    assert operations.reported(view, before, replace(later, owned=before.generation), "b").sync is not None
    await managers.put(operations.reported(view, managers.volume, later, "b"))
    assert (managers.volume.sync, managers.volume.node_id) == (None, "b")
    order = await managers.report("a", epoch=before.sync.epoch, was_primary=True, twin="b")
    assert (order.role, order.set_aside, order.converted) == ("keep", True, True)
    assert "has replication=async" in (await managers.use("t", starts=True)).wait


async def test_a_removal_takes_the_set_aside_data_only_of_nodes_that_the_managers_knew():
    managers = await Managers().begin()
    assert not (await managers.report("b")).removed
    await managers.put(decide.removed(managers.volume))
    assert not (await managers.report("c", disk="missing")).removed
    order = await managers.report("b", disk="missing")
    assert order.removed
    assert steps.obey(steps.Obeyed(), order).unwanted
