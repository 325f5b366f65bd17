"""A task whose node has lost its claimed data waits there, until the data is back or a person gives it up."""

import pytest

from cluster.objects import TaskStatus
from cluster.states import TaskState
from cluster.volumes.catalog import Listing, Listings, LocalChange, NodeVolume, Standing
from manager.local_volumes import by_hand
from manager.local_volumes.catalog import catalog
from tests.unit.data.services import GUARD, create, explained, other, spec

BOTH = pytest.mark.parametrize("source", ["data", "/srv/db"])


async def scale(world, replicas, **more):
    version = (await world.api.ok("GET", "/services/db"))["Version"]["Index"]
    wanted = spec("db", labels=GUARD, Mode={"Replicated": {"Replicas": replicas}}, **more)
    await world.api.ok("POST", f"/services/db/update?version={version}", wanted)
    await world.live.run(6)


async def lose_data(world, source="data"):
    """Return the node on which the service's next task waits."""
    await create(world, "db", source, GUARD)
    node = world.node_of("db")
    await scale(world, 0, source=source)
    del world.disks[node, source]
    await scale(world, 1, source=source)
    return node


async def change(world, **fields):
    wanted = LocalChange(name="data", **fields)
    by_hand.permit(world.live.view, wanted, 0)
    await world.live.store.batch([lambda tx: by_hand.follow(tx, wanted)])
    await world.live.run(6)


@BOTH
async def test_the_task_waits_on_its_node_until_the_data_is_given_up(world, source):
    node = await lose_data(world, source)
    (task,) = world.tasks("db")
    await world.live.run(120)
    assert [(each.id, each.node_id, each.lacks_data) for each in world.tasks("db")] == [(task.id, node, True)]
    assert f"shoal volume abandon --node {node} {source}" in await explained(world, "db")
    assert not world.faults
    await world.api.ok("POST", "/shoal/data/abandon", {"Sources": [source]})
    await world.live.run(6)
    assert world.node_of("db") == node


@BOTH
async def test_data_on_a_blank_disk_is_listed_as_missing(world, source):
    node = await lose_data(world, source)
    listings = Listings({node: Listing((NodeVolume(name="data"),))}, {}, name=source)
    assert [row.status for row in catalog(world.live.view, listings).volumes] == [Standing.MISSING]


async def test_a_forced_removal_ends_the_wait(world):
    node = await lose_data(world)
    await change(world, node_id=node, remove=True, force=True)
    assert world.node_of("db") == node


async def test_the_task_follows_an_import_on_another_node(world):
    node = other(await lose_data(world))
    world.disks[node, "data"] = set()
    await change(world, node_id=node)
    assert world.node_of("db") == node


async def test_a_volume_that_was_never_made_holds_no_task(world):
    obeying, world._obeying = world._obeying, lambda task: TaskStatus(state=TaskState.PREPARING)
    await create(world, "db", labels=GUARD)
    await world.api.ok("DELETE", "/services/db")
    world._obeying = obeying
    await create(world, "db", labels=GUARD)
    await world.live.run(6)
    assert world.node_of("db")


async def test_a_volume_is_in_use_as_long_as_its_service_exists(world):
    await create(world, "db", labels=GUARD)
    node = world.node_of("db")
    await scale(world, 0)
    assert by_hand.claimants(world.live.view, node) == {"data": "db"}
    assert by_hand.claimants(world.live.view, other(node)) == {}
    await world.api.ok("DELETE", "/services/db")
    assert by_hand.claimants(world.live.view, node) == {}
    del world.disks[node, "data"]
    await world.live.store.batch([lambda tx: by_hand.drop_claims(tx, node, ("data",))])
    await create(world, "db", labels=GUARD)
    assert world.node_of("db")
