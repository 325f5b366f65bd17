"""Backups and restores tell apart nodes that have the same hostname."""

from collections.abc import AsyncIterator
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Node
from cluster.objects.backup import Backups, Retention, VolumeBackup
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.values.stack_label import STACK
from cluster.volumes.backup import VolumeSource
from manager.backup.manifest import Manifest, Missing, Stored
from manager.data.copies import last_backup_of
from manager.replicated_volumes.survey import survey
from manager.restores.destinations import with_successors
from manager.store import View
from shoal.backup.catalog import _summary
from shoal.backup.contents import _part
from shoal.backup.restoring.plan import stack_plan, volume_plan
from shoal.backup.restoring.present_nodes import name_of, ready_by_name
from shoal.backup.restoring.saved_nodes import called_by_id, with_node_ids
from shoal.backup.retention import kept
from shoal.tools.provision.decide import shared_hostnames
from tests.unit.data.world import World, world_in

NODES = ("host1", "host2")
MODES = [{"Global": {}}, {"Replicated": {"Replicas": 2}}]
TEMPLATE = {
    "ContainerSpec": {"Image": "v:1", "Mounts": [{"Type": "volume", "Source": "re_data", "Target": "/d"}]},
    "Placement": {"MaxReplicas": 1},
}


def as_localhost(node: Node) -> Node:
    engine = node.description.engine
    return replace(node, description=replace(node.description, engine=engine, hostname="localhost"))


@pytest.fixture(params=MODES, ids=["global", "replicas"])
async def world(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[World]:
    async with world_in(tmp_path) as world:
        await world.drain("founder")
        labels = {STACK: "re", "shoal.data.guard": "true"}
        spec = {"Name": "re_db", "Labels": labels, "Mode": request.param, "TaskTemplate": TEMPLATE}
        await world.api.ok("POST", "/services/create", spec)
        await world.live.run(40)
        for name in NODES:
            await world.change(name, as_localhost)
        yield world


def backup(view: View, id: str, time: int = 1) -> Manifest:
    def missing(source: VolumeSource) -> Missing:
        return Missing(_part(source).key, "", source.problem, slots=source.slots, node_id=source.node_id)

    sources = [each for each in survey(view).volumes if not each.left_out]
    volumes = (replace(_part(e), stored=Stored(f"of {e.node_id}", 0, "")) for e in sources if not e.problem)
    failed = tuple(missing(each) for each in sources if each.problem)
    return Manifest(
        id=id, cluster_id="c", time=time, state=Stored("", 0, ""), volumes=tuple(volumes), failed=failed
    )


async def note(world: World, *volumes: VolumeBackup) -> None:
    backups = Backups(volumes=volumes)
    await world.api.manager.store.update(lambda tx: tx.update(replace(tx.cluster(), backups=backups)))


def node(id: str, hostname: str = "localhost", state: str = "ready") -> Json:
    return {"ID": id, "CreatedAt": id, "Description": {"Hostname": hostname}, "Status": {"State": state}}


@pytest.mark.parametrize("is_old", [False, True])
async def test_each_node_gets_its_own_volume(world: World, is_old: bool) -> None:
    view = world.live.view
    made = backup(view, "b1")
    if is_old:
        made = replace(made, volumes=tuple(replace(e, node="localhost", node_id="") for e in made.volumes))
        with pytest.raises(NotFound):  # a restore that an earlier version began is not resumed by guessing
            made.volume("re_data", "localhost")
    made = with_node_ids(made, view, called_by_id(made, view))
    plan = stack_plan([made], view, "re", ["re_db"])
    steps = [step for step in plan.steps if step.kind is StepKind.VOLUME]
    assert {e.host: made.volume(e.name, e.host).stored.snapshot for e in steps} == {
        e: f"of {e}" for e in NODES
    }
    assert all(claim.node_id == step.host for step in steps for claim in step.claims)
    assert plan.homes == {f"re_db.{e.slot}": e.node_id for e in world.tasks("re_db") if e.slot}
    with pytest.raises(InvalidArgument):
        volume_plan([made], "re_data", "localhost", "", (), view)
    assert [step.host for step in volume_plan([made], "re_data", "host2", "", (), view).steps] == ["host2"]


async def test_the_volume_of_a_namesake_does_not_stand_for_a_lost_one(world: World) -> None:
    first = backup(world.live.view, "first")
    await note(world, *(VolumeBackup(name=e.name, node=e.node, time=1) for e in first.volumes))
    await world.lose("host2")
    view = world.live.view
    second = backup(view, "second", 2)
    plan = stack_plan([second, first], view, "re", ["re_db"])
    steps = {step.host: step.backup for step in plan.steps if step.kind is StepKind.VOLUME}
    assert steps == {"host1": "second", "host2": "first"}
    only_last = Retention(last=1, daily=0, weekly=0, monthly=0)
    assert kept([_summary(first), _summary(second)], only_last, ZoneInfo("UTC")) == {"first", "second"}


async def test_a_volume_has_only_its_own_last_backup(world: World) -> None:
    await note(world, VolumeBackup(name="re_data", node="host1", time=7))
    assert [last_backup_of(world.live.view, "re_data", id, "localhost") for id in NODES] == [7, None]


def test_a_shared_hostname_chooses_no_node() -> None:
    up = ready_by_name([node("a"), node("b"), node("c", "third"), node("d", "third", "down")])
    assert [name_of(word, up) for word in ("a", "c", "third")] == ["a", "third", "third"]
    with pytest.raises(InvalidArgument):
        name_of("localhost", up)


def test_each_new_machine_takes_the_place_of_one_former_namesake() -> None:
    former = {"manager": "localhost", "worker": "localhost"}
    step = RestoreStep(kind=StepKind.VOLUME, name="data", host="worker")
    restore = Restore(subject="the cluster", backup="b", steps=(step,))
    restore = with_successors(restore, former, ready_by_name([node("x"), node("other", "another")]))
    assert restore.hosts == {"manager": "x"}
    restore = with_successors(restore, former, ready_by_name([node("y"), node("x")]))
    assert restore.hosts == {"manager": "x", "worker": "y"}


def test_adding_a_node_warns_only_of_namesakes_that_are_not_down() -> None:
    assert not shared_hostnames([node("a"), node("b", state="down"), node("c", "third")])
    assert len(shared_hostnames([node("a"), node("b"), node("c", "third")])) == 1
