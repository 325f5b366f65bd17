"""A machine that has joined again has two nodes until the old one is removed, but its data counts once."""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.objects import Node
from cluster.objects.data_claim import DataMark
from cluster.objects.restore import RestoreStep, StepKind
from cluster.volumes.backup import NODE_DOWN, Held, VolumeSource
from manager.replicated_volumes.survey import survey
from shoal.backup.coverage import others_left_out, volumes_of
from shoal.backup.restoring.whole_cluster import is_on_this_machine
from tests.unit.data.world import World, world_in

DB = {"volumes": ["data:/d"]}
UNGUARDED = {"deploy": {"labels": {"shoal.data.guard": "false"}}}
HELD = {"host2": Held((VolumeSource(name="re_data"),), others=())}


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    async with world_in(tmp_path) as world:
        for name in ("founder", "host2"):
            await world.drain(name)
        yield world


async def describe(world: World, id: str, hostname: str, address: str, **fields: object) -> None:
    def changed(node: Node) -> Node:
        engine = node.description.engine
        description = replace(node.description, engine=engine, hostname=hostname, **fields)
        return replace(node, description=description, status=replace(node.status, address=address))

    await world.change(id, changed)


async def rejoin(world: World, service: dict, address: str = "192.0.2.11", **fields: object) -> None:
    """Let the node host2 take the name of host1, and report its volume."""
    await world.deploy("re", {"db": service}, {"data": None})
    await world.live.run(5)
    await describe(world, "host1", "host1", "192.0.2.11", **fields)
    await world.lose("host1")
    await describe(world, "host2", "host1", address, **({"local_volumes": {"re_data": 1}} | fields))


def parts(world: World) -> list[tuple[str, str]]:
    return [(e.node_id, e.left_out or e.problem) for e in volumes_of(survey(world.live.view), HELD)]


async def test_a_backup_leaves_out_nothing_of_the_old_node(world: World) -> None:
    await rejoin(world, DB)
    assert parts(world) == [("host2", "")]
    assert "node:host1" not in [each.key for each in others_left_out(survey(world.live.view), HELD)]


async def test_a_volume_is_not_both_saved_and_left_out_at_a_new_address(world: World) -> None:
    await rejoin(world, DB, "192.0.2.99")
    assert parts(world) == [("host2", "")]


async def test_an_unguarded_volume_counts_once_on_a_disk_with_the_same_marks(world: World) -> None:
    marks = {"other": DataMark(identity="same", generation=1)}
    await rejoin(world, DB | UNGUARDED, local_volumes={"re_data": 1, "other": 1}, data_marks=marks)
    assert parts(world) == [("host2", "")]


@pytest.mark.parametrize(("extra", "volumes"), [({}, {}), (UNGUARDED, {"re_data": 1})])
async def test_the_volume_of_a_reinstalled_machine_has_failed(
    world: World, extra: dict, volumes: dict
) -> None:
    await rejoin(world, DB | extra)
    await describe(world, "host2", "host1", "192.0.2.11", local_volumes=volumes)
    assert ("host1", NODE_DOWN) in parts(world)


async def test_a_restore_of_the_state_misses_no_volume_that_this_machine_holds(world: World) -> None:
    own = os.uname().nodename
    await describe(world, "host1", own, "192.0.2.11", local_volumes={"data": 1})

    def is_here(name: str, host: str) -> bool:
        step = RestoreStep(kind=StepKind.VOLUME, name=name, host=host)
        return is_on_this_machine(step, {"data", "moved"}, world.live.view)

    assert is_here("data", own)
    assert is_here("data", "host1")
    assert is_here("moved", "host2")
    assert not is_here("data", "host2")
    assert not is_here("deleted", own)
