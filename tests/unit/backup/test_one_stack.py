"""A release's restore point has one stack's data, and never stands for a whole backup."""

import asyncio
from datetime import UTC
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument, Unavailable
from cluster.objects.backup import BackupSettings, Retention
from manager.backup.manifest import Manifest, Missing, Stored, VolumePart
from shoal.backup.catalog import Entry
from shoal.backup.manifest import MANIFEST_TAG, RESTORE_POINT_TAG, latest_restore_points
from shoal.backup.restoring.plan import can_replace, cluster_plan, stack_plan
from shoal.backup.retention import kept
from shoal.backup.run import Run
from shoal.backup.storing import Inventory
from tests.unit.backup.runs import DAY, Contents, Sink, confirm
from tests.unit.backup.samples import state
from worker.replicated_volumes.copying.link import Link
from worker.replicated_volumes.copying.pipes import CopyFailed, WriterStarted


def test_restore_points_stay_for_two_weeks_and_displace_nothing():
    points = [Entry(f"day {day}", "c", day * DAY, stack="shop") for day in (5, 6, 21, 99)]
    keep = Retention(last=1, daily=1, weekly=0, monthly=0)
    assert kept([Entry("whole", "c", 20 * DAY), *points], keep, UTC) == {"whole", "day 6", "day 21", "day 99"}
    assert len(kept(points, keep, UTC)) == 4


async def test_it_stores_no_other_data_and_is_not_tagged_as_whole():
    tags = set()

    async def store(name, chunks, marks):
        tags.update(marks)
        return await Sink().store(name, chunks, marks)

    opened = SimpleNamespace(repository=SimpleNamespace(store=store, snapshots=Sink().snapshots))  # no forget
    result = await Run("b", "c", BackupSettings(), opened, int, confirm, stack="shop").back_up(Contents("db"))
    assert (result.volumes, result.warnings) == ((), ())
    assert tags & {MANIFEST_TAG, RESTORE_POINT_TAG} == {RESTORE_POINT_TAG}


def test_it_restores_neither_the_cluster_nor_another_stack():
    point = Manifest(id="b", cluster_id="c", time=0, state=Stored("", 0, ""), stack="shop")
    with pytest.raises(InvalidArgument, match="only the data of stack shop"):
        cluster_plan([point], state())
    with pytest.raises(InvalidArgument, match="only the data of stack shop"):
        stack_plan([point], state(), "blog", [])


@pytest.mark.parametrize("saves", [True, False])
async def test_redis_saves_before_its_volume_is_read_or_the_lack_is_named(saves):
    events, contents = [], Contents()
    (source,) = (await contents.inventory()).sources

    async def save():
        events.append("save")
        if not saves:
            raise Unavailable("why")

    def read():
        events.append("read")
        return source.read()

    async def inventory():
        return Inventory(
            [source._replace(part=replace(source.part, stack="shop"), read=read, save=save)], [], []
        )

    contents.inventory, opened = inventory, SimpleNamespace(repository=Sink())
    result = await Run("b", "c", BackupSettings(), opened, int, confirm, stack="shop").back_up(contents)
    assert (events, len(result.volumes), result.warnings) == (["save", "read"], 1, ())
    assert result.unsaved == (() if saves else ("data that Redis had not yet saved to db (why)",))


@pytest.mark.parametrize(
    ("node", "slot", "stored"), [("new", "db.1", ["new"]), ("new", "db.2", []), ("old", "db.1", [])]
)
async def test_a_backup_follows_a_volume_that_has_moved(node, slot, stored):
    places = iter([(Contents("db", node="old"), "db.1"), (Contents(node=node), slot)])

    async def inventory():
        place, user = next(places)
        (source,) = (await place.inventory()).sources
        return Inventory([source._replace(part=replace(source.part, stack="shop", slots=(user,)))], [], [])

    contents = SimpleNamespace(state=Contents().state, inventory=inventory)
    opened = SimpleNamespace(repository=Sink())
    result = await Run("b", "c", BackupSettings(), opened, int, confirm, stack="shop").back_up(contents)
    assert ([each.node for each in result.volumes], result.complete) == (stored, bool(stored))


@pytest.mark.parametrize(
    ("error", "failures", "reads", "complete"),
    [(WriterStarted(), 2, 3, True), (WriterStarted(), 3, 3, False), (CopyFailed("no room"), 1, 1, False)],
)
async def test_a_volume_is_read_again_if_its_service_restarts(error, failures, reads, complete):
    (source,), begun = (await Contents().inventory()).sources, []

    async def read():
        frames = asyncio.Queue()
        stream = SimpleNamespace(send=frames.put)
        node, manager = Link(stream, None), Link(stream, (await frames.get() for _ in range(2)))
        begun.append(node)
        await node.send(b"tar")
        await node.end(error if len(begun) <= failures else None)
        async for piece in manager:
            yield piece
        await manager.ended()

    inventory = Inventory([source._replace(part=replace(source.part, stack="shop"), read=read)], [], [])
    contents = SimpleNamespace(state=Contents().state, inventory=AsyncMock(return_value=inventory))
    opened = SimpleNamespace(repository=Sink())
    result = await Run("b", "c", BackupSettings(), opened, int, confirm, stack="shop").back_up(contents)
    assert len(begun) == reads
    assert result.complete == complete
    assert len(result.volumes) == complete


def test_only_a_complete_one_replaces_a_backup():
    stored, view = Stored("", 0, ""), state()
    volume = VolumePart(name="db", kind="local", node="host1", time=0, stored=stored, stack="shop")
    whole = Manifest(id="b", cluster_id="c", time=0, state=stored, volumes=(volume,))
    point = replace(whole, stack="shop")
    assert can_replace(point, view, whole, view)
    assert not can_replace(replace(point, volumes=()), view, whole, view)
    assert not can_replace(replace(point, failed=(Missing("dump db", "dump", "failed"),)), view, whole, view)


async def test_a_whole_backup_outdates_earlier_ones():
    tags = (RESTORE_POINT_TAG, MANIFEST_TAG, RESTORE_POINT_TAG, "part", RESTORE_POINT_TAG)
    snapshots = [SimpleNamespace(id=number, tags=[tag, f"order={number}"]) for number, tag in enumerate(tags)]
    repository = SimpleNamespace(snapshots=AsyncMock(return_value=snapshots))
    assert [each.id for each in await latest_restore_points(repository, "c")] == [4, 2]
    snapshots[1].tags.append("backup=b1")
    assert [each.id for each in await latest_restore_points(repository, "c", ["b1"])] == [4, 2, 0]
