"""Backups take the copy of a local volume that its slots use, and restores give each slot its own."""

from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects import DataClaim, Node, Service
from cluster.objects.backup import Backups, Retention, VolumeBackup
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from cluster.volumes.backup import DATA_MISSING, Held, Host, Survey, VolumeSource
from cluster.volumes.catalog import Listings
from manager.backup.holds import follow_claims, restored_mark
from manager.backup.manifest import Manifest, Missing, Stored
from manager.data.copies import GIVEN_UP_COPY, SET_ASIDE_COPY
from manager.local_volumes.catalog import catalog
from manager.replicated_volumes.survey import survey
from manager.restores.planning.second_writers import check_writers
from manager.store import Transaction, View
from shoal.backup.catalog import _summary
from shoal.backup.contents import _part
from shoal.backup.coverage import volumes_of
from shoal.backup.manifest import tags
from shoal.backup.restoring.nodes import follow_moved_volumes, maybe_cut_off, unused_copies
from shoal.backup.restoring.plan import stack_plan, unlisted_volumes, volume_plan
from shoal.backup.restoring.source import Source
from shoal.backup.retention import kept
from tests.unit.data.world import World, world_in
from tests.unit.replicated_volumes.volumes import node

DB = {"volumes": ["data:/d"]}
UNGUARDED = {"deploy": {"labels": {"shoal.data.guard": "false"}}}


def leasing(node: Node) -> Node:
    engine = node.description.engine
    return replace(node, description=replace(node.description, engine=engine))


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    async with world_in(tmp_path) as world:
        await world.drain("founder")
        for name in ("host1", "host2"):
            await world.change(name, leasing)
        model = world.live.view.get(Node, "host1")
        description = replace(model.description, hostname="host3")
        await world.api.put(Node(id="host3", description=description, status=model.status))
        yield world


async def deployed(world: World, service: dict = DB) -> list[str]:
    """Return the nodes, first that of the service."""
    await world.deploy("re", {"db": service}, {"data": None})
    await world.live.run(5)
    home = world.tasks("re_db")[0].node_id
    return sorted(
        (each.id for each in world.live.view.all(Node) if each.id != "founder"),
        key=lambda id: (id != home, id),
    )


def backup(world: World, id: str, held: dict[str, Held] | None = None) -> tuple[Manifest, View]:
    view = world.live.view
    volumes = survey(view).volumes if held is None else volumes_of(survey(view), held)
    sources = [(each, _part(each)) for each in volumes if not each.left_out]
    return Manifest(
        id=id,
        cluster_id="c",
        time=view.index,
        state=Stored("", 0, ""),
        volumes=tuple(part for each, part in sources if not each.problem),
        failed=tuple(Missing(part.key, "", e.problem, slots=e.slots) for e, part in sources if e.problem),
    ), view


async def restore(world: World, plan: Restore, nodes: dict[str, str]) -> Restore:
    """Take the steps through the record, with each host's volumes on the node that `nodes` names."""

    async def write(expected: str, record: Restore | None) -> None:
        change = {"expected": expected, "restore": msgspec.to_builtins(record)}
        await world.api.ok("POST", "/shoal/backup/restore/record", change)

    await write("", plan := replace(plan, run="run"))
    await world.live.run(10)
    for index, step in enumerate(plan.steps):
        there = nodes.get(step.host, step.host)
        if there:
            world.disks.setdefault((there, step.name), set())
        done = replace(step, done=True, node_id=there)
        plan = replace(plan, steps=(*plan.steps[:index], done, *plan.steps[index + 1 :]))
        await write("run", plan)
    await write("run", None)
    await world.live.run(70)  # without the guard, a lost node has a minute
    return plan


def plan_of(*backups: tuple[Manifest, View]) -> Restore:
    return stack_plan([manifest for manifest, _ in backups], backups[0][1], "re", ["re_db"])


def hosts(plan: Restore) -> list[tuple[str, str]]:
    return [(step.host, step.backup) for step in plan.steps if step.kind is StepKind.VOLUME]


@pytest.mark.parametrize("extra", [{}, UNGUARDED])
async def test_a_lost_nodes_copy_is_left_out_once_it_is_restored(world: World, extra: dict) -> None:
    a, b, _ = await deployed(world, DB | extra)
    first = backup(world, "first")
    await world.lose(a)
    await restore(world, plan_of(first), {a: b})
    assert world.node_of("re_db") == b
    copies = {each.hostname: (each.left_out, each.problem) for each in survey(world.live.view).volumes}
    assert copies == {a: (GIVEN_UP_COPY, ""), b: ("", "")}
    assert hosts(plan_of(backup(world, "second"), first)) == [(b, "second")]
    rows = catalog(world.live.view, Listings(answers={}, problems={})).volumes
    assert {row.node for row in rows if row.writers or row.services} == {b}


async def test_a_replica_gets_the_copy_that_it_used_though_another_is_written_last(world: World) -> None:
    a, b, _ = await deployed(world)
    manifest, state = backup(world, "first")
    stale = replace(manifest.volumes[0], node=b, slots=())
    plan = plan_of((replace(manifest, volumes=(*manifest.volumes, stale)), state))
    assert hosts(plan) == [(b, "first"), (a, "first")]
    live_first = (plan.steps[1], plan.steps[0], *plan.steps[2:])
    done = await restore(world, replace(plan, steps=live_first), {})
    assert world.node_of("re_db") == a
    (warning,) = unused_copies(done)
    assert (
        f"re_data of node {b} is restored but will not be used. The service's replicas use the volume of the "
        f"same name from {a}" in warning
    )


async def test_a_copy_that_a_failover_had_to_leave_is_still_asked_for(world: World) -> None:
    a, *_ = await deployed(world, DB | UNGUARDED)
    first = backup(world, "first")
    await world.lose(a)
    await world.live.run(120)
    now = world.node_of("re_db")
    plan = plan_of(backup(world, "second"), first)
    assert (hosts(plan), plan.homes) == ([(a, "first"), (now, "second")], {"re_db.1": now})


@pytest.mark.parametrize("guard", ["true", "false"])
async def test_replicas_with_one_volume_name_each_follow_their_own(world: World, guard: str) -> None:
    container = {"Image": "v:1", "Mounts": [{"Type": "volume", "Source": "data", "Target": "/d"}]}
    spec = {
        "Name": "re_db",
        "Labels": {STACK: "re", "shoal.data.guard": guard},
        "Mode": {"Replicated": {"Replicas": 2}},
        "TaskTemplate": {"ContainerSpec": container, "Placement": {"MaxReplicas": 1}},
    }
    await world.api.ok("POST", "/services/create", spec)
    await world.live.run(10)
    before = {task.slot: task.node_id for task in world.tasks("re_db") if task.running}
    await restore(world, plan_of(backup(world, "first")), {before[1]: before[2], before[2]: before[1]})
    running = {task.slot: task.node_id for task in world.tasks("re_db") if task.running}
    assert running == {1: before[2], 2: before[1]}


async def test_a_moved_volume_is_restored_where_it_is_and_stands_in_under_its_old_host(world: World) -> None:
    a, b, c = await deployed(world)
    first = backup(world, "first")
    await world.drain(a)
    await world.live.run(60)
    now = world.node_of("re_db")
    other = b if now == c else c
    present = survey(world.live.view).volumes
    assert follow_moved_volumes(plan_of(first).steps, present, {}, {a, b, c})[0].destination == now
    assert follow_moved_volumes(plan_of(first).steps, present, {a: other}, {a, b, c})[0].destination == ""

    await world.lose(now)
    second = backup(world, "second")
    assert kept([_summary(first[0]), _summary(second[0])], Retention(last=1, daily=0), ZoneInfo("UTC")) == {
        "first",
        "second",
    }
    plan = plan_of(second, first)
    assert hosts(plan) == [(a, "first")]
    assert hosts(volume_plan([second[0], first[0]], "re_data", now, "", [], second[1])) == [(a, "first")]
    with pytest.raises(Conflict, match=f"is now on {now}, which is unavailable"):
        follow_moved_volumes(plan.steps, present, {}, {a, other})
    assert follow_moved_volumes(plan.steps, present, {"": other}, {a, other})[0].destination == other
    await restore(world, plan, {a: other})
    assert world.node_of("re_db") == other


async def test_a_claimed_volume_on_a_removed_node_fails(world: World) -> None:
    a, *_ = await deployed(world)
    await world.lose(a)
    await world.api.ok("DELETE", f"/nodes/{a}?force=1")
    assert [each.key for each in backup(world, "first")[0].failed] == [f"local re_data {a}"]


def test_an_images_volume_gets_its_claim_back() -> None:
    tx = Transaction(View.empty())
    tx.create(node("new"))
    claim = DataClaim(id="c", service_name="db", slot=1, source="db.d.1", node_id="former", of_image=True)
    step = RestoreStep(kind=StepKind.VOLUME, name="db.d.1", host="former", node_id="new", claims=(claim,))
    follow_claims(tx, None, Restore(subject="stack re", backup="first", steps=(step,)))
    assert [(each.node_id, each.of_image) for each in tx.claims_of("db", 1)] == [("new", True)]


async def test_what_a_move_has_set_aside_is_left_out(world: World) -> None:
    a, *_ = await deployed(world)
    world.disks[a, aside := "re_data-moved-20260101-120000-0001"] = set()
    await world.change(a, lambda n: replace(n, description=replace(n.description, local_volumes={aside: 1})))
    assert {e.name: e.left_out for e in survey(world.live.view).volumes} == {
        "re_data": "",
        aside: SET_ASIDE_COPY,
    }


@pytest.mark.parametrize(("of_containers", "expected"), [((), (GIVEN_UP_COPY, "re")), (("data",), ("", ""))])
def test_a_given_up_copy_is_backed_up_only_for_a_plain_container(of_containers, expected) -> None:
    known = VolumeSource(name="data", node_id="a", stack="re", left_out=GIVEN_UP_COPY, left_behind=True)
    held = Held((VolumeSource(name="data", stack="re"),), of_containers=frozenset(of_containers))
    (volume,) = volumes_of(Survey((Host("a", "a"),), (known,)), {"a": held})
    assert (volume.left_out, volume.stack) == expected


@pytest.mark.parametrize("extra", [{}, UNGUARDED])
async def test_a_volume_that_its_node_lacks_fails_and_comes_from_an_earlier_backup(
    world: World, extra
) -> None:
    a, *_ = await deployed(world, DB | extra)
    first = backup(world, "first", {a: Held((VolumeSource(name="re_data"),))})
    second = backup(world, "second", {a: Held()})
    second = replace(second[0], time=first[0].time + 1), second[1]
    assert not first[0].failed
    assert [(each.key, each.reason) for each in second[0].failed] == [(f"local re_data {a}", DATA_MISSING)]
    entries = [_summary(first[0]), _summary(second[0])]
    assert kept(entries, Retention(last=1, daily=0), ZoneInfo("UTC")) == {"first", "second"}
    assert hosts(plan_of(second, first)) == [(a, "first")]
    assert hosts(plan_of(second)) == [(a, "")]


def test_an_anonymous_volume_that_is_mounted_by_its_name_is_not_missing() -> None:
    known = VolumeSource(name="f" * 64, node_id="a", expected=True)
    assert volumes_of(Survey((Host("a", "a"),), (known,)), {"a": Held()}) == []


async def test_another_volume_of_the_name_is_not_backed_up_for_the_missing_one(world: World) -> None:
    a, *_ = await deployed(world)
    (task,), tx = world.tasks("re_db"), Transaction(world.live.view)
    waiting = replace(task.status, state=TaskState.PREPARING, missing_data=("re_data",))
    tx.delete(type(task), task.id)
    tx.create(replace(task, id="next", status=waiting))
    view, _ = tx.commit(world.live.view.index + 1, 1)
    (volume,) = volumes_of(survey(view), {a: Held((VolumeSource(name="re_data"),))})
    assert volume.problem == DATA_MISSING


async def test_a_volume_that_a_backup_passed_over_in_silence_is_named(world: World) -> None:
    await deployed(world)
    manifest, state = backup(world, "first")
    assert unlisted_volumes(manifest, state, "re") == []
    assert unlisted_volumes(replace(manifest, volumes=()), state, "re") == [("re_data", "re_db")]
    excluded = replace(manifest, volumes=(), left_out=(Missing(manifest.volumes[0].key, "", ""),))
    assert unlisted_volumes(excluded, state, "re") == []


async def test_a_node_that_is_down_may_still_write_until_it_is_removed(world: World) -> None:
    a, *_ = await deployed(world)
    steps = plan_of(backup(world, "first")).steps[:1]
    assert not list(maybe_cut_off(steps, survey(world.live.view).volumes))
    await world.lose(a)
    present = survey(world.live.view).volumes
    (warning,) = maybe_cut_off(steps, present)
    assert warning.startswith(
        f"node {a} is unreachable, but may still be running and writing to volume re_data"
    )
    assert list(maybe_cut_off([replace(steps[0], host="before a move")], present)) == [warning]
    assert not list(maybe_cut_off([replace(steps[0], target="beside")], present))
    await world.api.ok("DELETE", f"/nodes/{a}?force=1")
    assert not list(maybe_cut_off(steps, survey(world.live.view).volumes))


@pytest.mark.parametrize("mount", ["data:/d", "/srv/db:/d"])
@pytest.mark.parametrize("extra", [{}, UNGUARDED])
async def test_a_restore_brings_no_service_back_beside_its_successor(world: World, extra, mount) -> None:
    await deployed(world, {"volumes": [mount]} | extra)
    state = world.live.view
    db = state.by_name(Service, "re_db")
    kv = replace(db, id="kv", spec=replace(db.spec, name="re_kv"))
    declared = replace(kv, spec=replace(kv.spec, labels={**kv.spec.labels, "shoal.data.shared": "/d"}))
    for harmless in ({}, {"re_db": db, "re_kv": kv}, {"re_kv": declared}):
        assert check_writers(state, "re", harmless) == []
    advice = ". To restore the whole stack, first run `shoal service rm re_kv`"
    if extra:
        (warning,) = check_writers(state, "re", {"re_kv": kv})
        assert advice in warning
    else:
        with pytest.raises(Conflict, match=advice):
            check_writers(state, "re", {"re_kv": kv})


async def test_the_last_backup_follows_a_restored_volume(world: World) -> None:
    a, b, _ = await deployed(world)
    first = backup(world, "first")
    await world.lose(a)
    await restore(world, plan_of(first), {a: b})
    tx = Transaction(world.live.view)
    tx.update(replace(tx.cluster(), backups=Backups(volumes=(VolumeBackup(name="re_data", node=a, time=1),))))
    view, _ = tx.commit(world.live.view.index + 1, 1)
    rows = catalog(view, Listings(answers={}, problems={})).volumes
    assert {row.node: bool(row.last_backup) for row in rows} == {a: False, b: True}


async def test_the_newest_other_backup_with_a_volume_is_named(monkeypatch) -> None:
    empty = Manifest(id="new", cluster_id="c", time=1, state=Stored("", 0, ""))
    full = replace(empty, volumes=(_part(VolumeSource(name="data", hostname="a")),))
    older = [replace(full, id="oldest"), replace(full, id="older"), replace(full, id="x", cluster_id="other")]
    manifests = {each.id: each for each in (*older, empty)}

    async def snapshots(_):
        return [
            SimpleNamespace(id=e.id, tags=[*tags(e.cluster_id, e.id), "order=0"]) for e in manifests.values()
        ]

    async def read(_, id):
        return manifests[id]

    monkeypatch.setattr("shoal.backup.restoring.source.read_manifest", read)
    source = Source(SimpleNamespace(proxy=None), print)
    source.repository = SimpleNamespace(snapshots=snapshots)
    assert (await source.other_backup_advice(empty, "data")).endswith(
        "`shoal restore volume data --backup older`"
    )
    assert (
        await source.other_backup_advice(empty, "data", "b")
        == await source.other_backup_advice(empty, "logs")
        == ""
    )


async def test_a_restored_copy_outranks_its_data_and_one_under_another_name_is_other_data(
    world: World,
) -> None:
    a, b, _ = await deployed(world)
    await world.change(b, lambda node: replace(node, description=replace(node.description, data_marks={})))
    (claim,) = world.live.view.claims_on("re_data")
    step = RestoreStep(kind=StepKind.VOLUME, name="re_data", host=a, claims=(claim,))
    record = Restore(subject="stack re", backup="b", run="run", steps=(step, replace(step, target="copy")))
    change = {"expected": "", "restore": msgspec.to_builtins(record)}
    await world.api.ok("POST", "/shoal/backup/restore/record", change)
    mark = restored_mark(world.live.view, "re_data", b, a, now=0)
    assert mark.identity == claim.mark.identity
    assert mark.generation > claim.mark.generation
    assert restored_mark(world.live.view, "copy", b, a, now=0) is None
