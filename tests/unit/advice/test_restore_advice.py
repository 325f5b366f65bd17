"""A refused restore succeeds once its advice is followed. The repository and the nodes' disks are fakes."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer
from msgspec.structs import replace

from cluster.api.restore import ClusterRequest
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.objects import DataClaim, ReplicatedVolume, Task
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.states import NodeState, TaskState
from cluster.volumes.backup import NODE_DOWN, Room, VolumeSource
from cluster.volumes.replicated import follows_task
from manager.backup.manifest import DumpPart, ImagePart, Manifest, Missing, Stored, VolumePart
from manager.data.copies import awaited_data
from shoal.backup.manifest import tags
from shoal.backup.restore_work import RestoreWork
from shoal.backup.restoring import copier, dump_loader, preflight, restorer, room, source, steps
from shoal.backup.restoring.run import RECORD
from shoal.daemon.api.restore import _Handlers
from tests.support.advice import advised_command
from tests.unit.advice.shop import DB, add_node, deployed, fill, refused, running, set_state, succeeds
from tests.unit.api.proxy import Proxy
from tests.unit.deployments.command_line import Ended, Shell
from tests.unit.deployments.live import remove
from worker.api.http import failure

STORED = Stored("snapshot", 1, "digest")
DATA = VolumePart(
    name="shop_data", kind="local", node="host1", time=1, stored=STORED, stack="shop", services=("shop_db",)
)
RUNS = {"db": {"v1:1"}}


class Backups:
    """`shoal restore` is typed against a daemon with these backups. `written` has volumes and their nodes."""

    def __init__(self, shoal: Shell) -> None:
        self.shoal, self.host = shoal, ""
        self.manifests, self.states, self.snapshots, self.written = {}, {}, [], []
        self.present = [VolumeSource(name="shop_data", hostname="host1", services=("shop_db",))]
        self.room = Room(free=1 << 30)
        self.failures: list[Exception] = []
        self.points: list[SimpleNamespace] = []

    def take_point(self, id: str, *volumes: VolumePart, stack: str = "shop") -> None:
        self.take(id, *volumes)
        self.manifests[id] = replace(self.manifests[id], stack=stack, time=2)
        self.points.insert(0, self.snapshots.pop())

    def take(self, id: str, *volumes: VolumePart, failed: tuple[Missing, ...] = ()) -> None:
        self.manifests[id] = Manifest(
            id=id, cluster_id="c", time=1, state=STORED, volumes=volumes, failed=failed
        )
        self.states[id] = self.shoal.live.view
        self.snapshots.append(SimpleNamespace(id=id, tags=tags("c", id)))

    async def write(self, swarm, repository, part, name, node, report, *, force, stamp) -> str:
        if self.failures:
            raise self.failures.pop()
        if part.driver == "shoal":
            self.written.append((name, "replicated"))
            return ""
        self.written.append((name, node["ID"]))
        await fill(self.shoal, node["ID"], name)
        return node["ID"]

    async def restore(self, line: str, code: int = 1) -> Ended:
        return await refused(self.shoal, f"-H {self.host} restore {line}", code)

    async def follow(self, refusal: Ended, words: str = "") -> None:
        await self.shoal.follow(refusal, words, SHOAL_HOST=self.host)
        await self.shoal.live.run(10)


@web.middleware
async def refusing(request: web.Request, handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except ShoalError as error:
        return failure(error.status, str(error))


@pytest.fixture
async def backups(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Backups]:
    await deployed(shoal, DB)
    backups = Backups(shoal)
    backups.take("b1", DATA)
    manifest = AsyncMock(side_effect=lambda _, id: backups.manifests[id])
    fakes = {
        "manifest_snapshots": AsyncMock(return_value=backups.snapshots),
        "latest_restore_points": AsyncMock(return_value=backups.points),
        "read_manifest": manifest,
        "find_manifest": manifest,
        "list_volumes": AsyncMock(return_value=backups.present),
        "claimed_data": AsyncMock(return_value=()),
        "restore_volume": backups.write,
        "room_for": AsyncMock(side_effect=lambda *_: backups.room),
        "open_own": AsyncMock(),
        "read_record": AsyncMock(return_value=None),
        "StepTaker.has_data": AsyncMock(return_value=False),
        "Source.state": AsyncMock(side_effect=lambda chosen: backups.states[chosen.id]),
    }
    for name, fake in fakes.items():
        for module in (restorer, steps, preflight, copier, room, source):
            if hasattr(module, name.partition(".")[0]):
                monkeypatch.setattr(f"{module.__name__}.{name}", fake)
    monkeypatch.setattr("shoal.backup.restoring.run.PAUSE_SECONDS", 0.01)
    handlers = _Handlers(
        SimpleNamespace(
            restores=RestoreWork(),
            proxy=Proxy(shoal.live.api),
            membership=lambda: None,
            engine=SimpleNamespace(data_root=Path()),
        )
    )
    app = web.Application(middlewares=[refusing])

    async def ping(_: web.Request) -> web.Response:
        return web.Response(text="OK", headers={"Api-Version": "1.50"})

    app.router.add_get("/_ping", ping)
    app.router.add_get("/{version:.*}shoal/backup/restore", handlers.status)
    for path, handler in (
        ("volumes/{name}", handlers.volume),
        ("stacks/{name}", handlers.stack),
        ("stacks/{name}/into", handlers.into),
        ("resume", handlers.resume),
    ):
        app.router.add_post("/{version:.*}shoal/backup/restore/" + path, handler)
    async with TestServer(app) as server:
        backups.host = f"tcp://127.0.0.1:{server.port}"
        yield backups


async def test_a_copy_from_an_earlier_backup_replaces_nothing(backups: Backups) -> None:
    backups.take("b2")
    await backups.follow(await backups.restore("volume shop_data --as trial --backup b2"))
    assert backups.written == [("trial", "host1")]


async def test_a_failed_restore_into_another_stack_is_resumed(shoal: Shell, backups: Backups) -> None:
    def of_source() -> list[DataClaim | Task]:
        objects = [*shoal.live.view.all(DataClaim), *shoal.live.view.all(Task)]
        return [each for each in objects if each.service_name == "shop_db"]

    await refused(shoal, "deploy --yes --resolve-image never -p shop-staging", 0)
    before = of_source()
    backups.failures.append(Conflict("the disk is full"))
    await backups.follow(await backups.restore("stack shop --into shop-staging"), "resume")
    assert [name for name, _ in backups.written] == ["shop-staging_data"]
    assert of_source() == before


async def test_a_stack_that_was_removed_before_the_last_backup(shoal: Shell, backups: Backups) -> None:
    await remove(shoal.live)
    backups.take("b2", DATA)  # the volume has outlived the services
    backups.take("b3")
    await backups.follow(await backups.restore("stack shop"))
    assert shoal.live.images() == RUNS


@pytest.mark.parametrize("explained", [True, False])
async def test_a_node_that_is_down(shoal: Shell, backups: Backups, explained: bool) -> None:
    await set_state(shoal, "host1", NodeState.DOWN)
    if explained:
        advised = advised_command((await shoal("service explain shop_db")).out, "restore")
        await backups.restore(advised.partition(" restore ")[2], 0)  # only the address differs
        await shoal.live.run(10)
    else:
        await backups.follow(await backups.restore("volume shop_data"))
    assert backups.written == [("shop_data", "host2")]
    assert [task.node_id for task in shoal.live.view.all(Task) if task.running] == ["host2"]


async def test_explain_says_whose_volume_to_restore(shoal: Shell, backups: Backups) -> None:
    (claim,) = shoal.live.view.all(DataClaim)
    await shoal.live.api.put(replace(claim, id="second", slot=2, node_id="host2", hostname="host2"))
    await add_node(shoal, "host3")
    backups.take("b2", DATA, replace(DATA, node="host2"))
    await set_state(shoal, "host1", NodeState.DOWN)
    advised = advised_command((await shoal("service explain shop_db")).out, "--from-node host1")
    await backups.restore(advised.partition(" restore ")[2], 0)
    assert backups.written == [("shop_data", "host3")]


async def test_two_volumes_of_one_name(backups: Backups) -> None:
    backups.take("b2", DATA, replace(DATA, node="host2"))
    await backups.follow(await backups.restore("volume shop_data --as trial"), "host2")
    assert backups.written == [("trial", "host2")]


async def test_a_backup_from_before_a_conversion(shoal: Shell, backups: Backups) -> None:
    await shoal.live.api.put(ReplicatedVolume(id="shop_data", node_id="host1", every=60 * 10**9))
    backups.present[0] = replace(backups.present[0], driver="shoal")
    await backups.restore("stack shop", 0)
    assert backups.written == [("shop_data", "replicated")]
    assert [follows_task(task) for task in shoal.live.view.all(Task) if task.running] == [True]
    backups.take("b2", DATA, replace(DATA, node="host2"))
    await backups.follow(await backups.restore("volume shop_data --from-node host2"), "--as")
    assert backups.written[1:] == [("shop_data-restored", "host2")]


async def test_a_successor_on_the_same_data(shoal: Shell, backups: Backups) -> None:
    await shoal("service rm shop_db")
    await deployed(shoal, DB.replace("db:", "pg:"))
    refusal = await backups.restore("stack shop")
    await shoal.follow(refusal._replace(err=refusal.err.replace(backups.host, shoal.host)))  # it has no proxy
    await backups.restore("stack shop", 0)
    assert await running(shoal) == RUNS


async def test_volumes_that_a_stack_can_t_get_back(shoal: Shell, backups: Backups) -> None:
    await deployed(shoal, DB.replace("]", ", 'new:/n']"))
    backups.take(
        "b2", DATA, failed=(Missing("local shop_new host1", "volume shop_new", "full", stack="shop"),)
    )
    assert "--allow-incomplete" in (await backups.restore("stack shop")).err
    assert "did not restore volume shop_new" in (await backups.restore("stack shop --allow-incomplete")).err
    assert backups.written == [("shop_data", "host1")]
    assert shoal.live.images() == RUNS


async def test_an_unfinished_restore(shoal: Shell, backups: Backups) -> None:
    backups.failures.append(OSError("no space left"))
    failed, refusal = await backups.restore("stack shop"), await backups.restore("volume shop_data")
    assert advised_command(failed.err, "resume") == advised_command(refusal.err, "resume")
    await backups.follow(refusal, "resume")
    assert shoal.live.images() == RUNS


async def test_flags_that_are_to_be_left_out(shoal: Shell, backups: Backups) -> None:
    backups.take("point", DATA)
    backups.manifests["point"] = replace(backups.manifests["point"], stack="other")
    backups.take("b2", DATA)
    for flag in ("--backup gone", "--backup point", "--node host2"):
        assert "omit" in (await backups.restore(f"stack shop {flag}")).err.lower()
    await backups.restore("stack shop", 0)
    assert await running(shoal) == RUNS


@pytest.mark.parametrize("typed", ["--node host1", "--node=gone=host1"])
async def test_two_volumes_for_one_node(backups: Backups, typed: str) -> None:
    backups.take("b2", DATA, replace(DATA, node="gone"))
    await backups.follow(await backups.restore(f"stack shop {typed}"))
    assert sorted(backups.written) == [("shop_data", "host1"), ("shop_data", "host2")]


async def test_a_node_for_data_whose_own_is_up(backups: Backups) -> None:
    await backups.follow(await backups.restore("stack shop --node host2"))
    assert backups.written == [("shop_data", "host2")]


async def test_backups_of_several_clusters(backups: Backups) -> None:
    backups.snapshots.append(SimpleNamespace(id="x", tags=tags("another", "x")))
    choice = (await backups.restore("stack shop")).err.split("`")[1]
    await backups.restore(f"stack shop {choice}", 0)


async def test_a_copy_needs_a_free_name(backups: Backups) -> None:
    backups.present.append(replace(backups.present[0], name="taken"))
    for name in ("shop_data", "taken"):
        assert "another name" in (await backups.restore(f"volume shop_data --as {name}")).err
    await backups.restore("volume shop_data --as free", 0)


async def test_a_volume_that_no_backup_has(shoal: Shell, backups: Backups) -> None:
    step = RestoreStep(kind=StepKind.VOLUME, name="shop_data", host="host1", services=("shop_db",))
    await shoal.live.api.ok(
        "POST",
        RECORD,
        {
            "expected": "",
            "restore": msgspec.to_builtins(
                Restore(run="first", subject="cluster", backup="b1", steps=(step,))
            ),
        },
    )
    refusal = await backups.restore("resume")
    assert "no backup has it" in refusal.err
    ended = await backups.restore(advised_command(refusal.err, "--without").partition(" restore ")[2], 0)
    assert "did not restore volume shop_data" in ended.out
    assert shoal.live.view.cluster().restore is None


async def test_a_cluster_s_restore_on_a_member(backups: Backups, monkeypatch: pytest.MonkeyPatch) -> None:
    node = AsyncMock()
    swarm = Mock(proxy=Proxy(backups.shoal.live.api), node=node, engine=Mock(data_root=Path()))
    swarm.engine.volumes.all.return_value = []
    monkeypatch.setattr(restorer.Restorer, "_open", AsyncMock())
    monkeypatch.setattr(source.Source, "sealed", AsyncMock(return_value=b""))
    restoring = restorer.Restorer(swarm, print)
    restoring._source.repository, restoring._source.passphrase = AsyncMock(), "words"
    asked = ClusterRequest(store=Mock(), state_only=True, detach=True)
    with pytest.raises(Conflict, match="add --force"):
        await restoring.cluster(asked)
    assert not (await restoring.cluster(replace(asked, force=True)))["Errors"]
    node.restore.assert_awaited_once()


async def test_all_obstacles_are_named_before_anything_stops(shoal: Shell, backups: Backups) -> None:
    web = "web: {image: v1:1, ports: ['8090:80']}"
    await deployed(shoal, f"{DB}, {web}, agent: {{image: v1:1}}")
    backups.take("b2", DATA)
    await succeeds(shoal, "service rm shop_web shop_agent")
    await deployed(
        shoal, f"{DB}, {web.replace('web', 'app')}, agent: {{image: v1:1, deploy: {{mode: global}}}}"
    )
    starts = shoal.live.starts.copy()
    refusal = await backups.restore("stack shop")
    assert (backups.written, shoal.live.starts, shoal.live.view.cluster().restore) == ([], starts, None)
    for name in ("shop_app", "shop_agent"):
        await shoal.follow(refusal._replace(err=refusal.err.replace(backups.host, shoal.host)), name)
    assert "The restore is complete" in (await backups.restore("stack shop", 0)).out
    assert shoal.live.images().keys() == {"db", "web", "agent"}


async def test_a_service_that_could_not_start(shoal: Shell, backups: Backups) -> None:
    placed = "deploy: {placement: {constraints: [node.hostname==host2]}}"
    await deployed(shoal, f"{DB}, web: {{image: old:1, {placed}}}")
    backups.take("b2", DATA)
    await succeeds(shoal, "service rm shop_web")
    await set_state(shoal, "host2", NodeState.DOWN)
    shoal.live.api.manager.agents.lost_images.add("old:1")
    refusal = await backups.restore("stack shop --detach")
    assert "no node has its image old:1" in refusal.err
    assert "no node could run" in refusal.err
    assert not backups.written
    await backups.follow(refusal)
    assert "service shop_web is not ready" in (await backups.restore("stack shop --allow-unready")).err


async def test_a_dry_run_shows_what_is_at_stake(shoal: Shell, backups: Backups) -> None:
    await deployed(shoal, DB.replace("]", "], environment: {PASSWORD: first, SAME: x}"))
    backups.take("b2", DATA)
    await deployed(shoal, DB.replace("]", "], environment: {PASSWORD: second, SAME: x}"))
    await fill(shoal, "host1", "shop_data")
    plan = await backups.restore("stack shop --dry-run", 0)
    assert "~ volume shop_data on host1: replaced" in plan.out
    plan = await backups.restore("volume shop_data --node host1=host2 --dry-run", 0)
    assert "warning: variable PASSWORD of service shop_db changed" in plan.err
    assert "host1 still has volume shop_data with newer data" in plan.err
    backups.manifests["b2"] = replace(backups.manifests["b2"], time=2**62)
    plan = await backups.restore("volume shop_data --node host1=host2 --dry-run", 0)
    assert "may be newer than the backup's (a clock was wrong" in plan.err
    assert not backups.written


async def test_a_warning_does_not_wait_for_the_outcome(
    shoal: Shell, backups: Backups, monkeypatch: pytest.MonkeyPatch
) -> None:
    await deployed(shoal, DB.replace("]", "], environment: {PASSWORD: first}"))
    backups.take("b2", DATA)
    await deployed(shoal, DB.replace("]", "], environment: {PASSWORD: second}"))
    completed = await backups.restore("volume shop_data", 0)
    monkeypatch.setattr(restorer.Run, "take_steps", AsyncMock(side_effect=Unavailable("no leader")))
    aborted = await backups.restore("volume shop_data")
    assert [each.err.count("warning: variable PASSWORD") for each in (aborted, completed)] == [1, 1]


async def test_a_failed_login_keeps_the_restore_open(
    shoal: Shell, backups: Backups, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail = AsyncMock(side_effect=Unavailable("no answer"))
    monkeypatch.setattr("shoal.backup.restoring.login_setting._in_tasks", fail)
    mounts = "['data:/d', 'data:/var/lib/postgresql']"
    database = f"db: {{image: v1:1, volumes: {mounts}, environment: {{POSTGRES_PASSWORD: %s}}}}"
    await deployed(shoal, database % "first")
    backups.take("b2", DATA)
    await deployed(shoal, database % "second")
    failed = await backups.restore("volume shop_data")
    assert " restore resume --without shop_db`" in failed.err
    await backups.restore("resume --without shop_db", 0)


async def test_a_service_that_crashes_on_the_restored_data(shoal: Shell, backups: Backups) -> None:
    await deployed(shoal, DB.replace("]", "], restart: always"))
    shoal.live.amend = lambda _, status: (
        replace(status, state=TaskState.FAILED, error="exit 3")
        if status.state is TaskState.RUNNING
        else status
    )
    failed = await backups.restore("volume shop_data")
    assert "exit 3" in failed.err
    assert "service logs shop_db" in failed.err
    assert shoal.live.view.cluster().restore is None  # so backups go on


async def test_a_failed_restore_starts_nothing_on_an_empty_volume(shoal: Shell, backups: Backups) -> None:
    backups.failures.append(OSError("damaged"))
    await backups.restore("volume shop_data")
    assert await running(shoal) == {}
    await backups.restore("volume shop_data", 0)
    assert shoal.live.images() == RUNS


@pytest.mark.parametrize("node", ["host1", "host2"])
async def test_a_node_that_counts_as_up_without_its_data(backups: Backups, node: str) -> None:
    backups.present[0] = replace(backups.present[0], problem="host1 does not answer")
    plan = await backups.restore(f"volume shop_data --node {node} --dry-run", 0)
    assert f"+ volume shop_data on {node}" in plan.out


async def test_a_replicated_volume_whose_node_is_down(backups: Backups) -> None:
    backups.take("b2", replace(DATA, kind="replicated", driver="shoal"))
    backups.present[0] = replace(backups.present[0], driver="shoal", problem=NODE_DOWN)
    await backups.follow(await backups.restore("volume shop_data --detach"))


async def test_the_backup_with_a_dump_is_named(backups: Backups) -> None:
    backups.manifests["b1"] = replace(backups.manifests["b1"], dumps=(DumpPart(service="db", stored=STORED),))
    backups.take("b2")
    refusal = await source.no_dump(Mock(), backups.manifests["b2"], "db")
    assert advised_command(str(refusal), "dump") == "shoal backup dump b1 db db.dump"


async def test_a_disk_that_is_not_mounted(backups: Backups) -> None:
    backups.room = Room(free=2, vacant_mount_point="/mnt/db")
    refusal = await backups.restore("volume shop_data --detach")
    assert "is not mounted at /mnt/db on host1" in refusal.err
    assert not backups.written
    await backups.follow(refusal)
    assert backups.written


async def test_a_node_without_room(backups: Backups) -> None:
    backups.take("b2", DATA, replace(DATA, name="shop_new"))
    backups.room = Room(obstacle="mount its disk")
    assert "on host1: mount its disk" in (await backups.restore("stack shop")).err
    backups.room = Room(free=1)
    assert (
        "host1 has too little disk space for shop_data, shop_new" in (await backups.restore("stack shop")).err
    )
    assert not backups.written
    backups.room = Room(free=2)
    await backups.restore("stack shop --detach", 0)


async def test_the_volumes_of_a_lost_node_come_back_one_by_one(shoal: Shell, backups: Backups) -> None:
    await deployed(shoal, DB.replace("]", ", 'new:/n']"))
    backups.take("b2", DATA, replace(DATA, name="shop_new"))
    await set_state(shoal, "host1", NodeState.DOWN)
    await fill(shoal, "host2", "shop_data-moved-20260101-000000-0000")
    backups.present.append(replace(backups.present[0], name="shop_new", problem=NODE_DOWN))
    moved = "shop_new-moved-20260101-000000-0000"
    backups.present.append(VolumeSource(name=moved, hostname="host2", left_behind=True))
    first = await backups.restore("volume shop_data --node host2", 0)
    assert first.err.index(f"export {moved} --node host2") < first.err.index("restore volume shop_new")
    assert "services still wait" in first.out
    assert "host2 still has volume shop_data-moved-" in first.err
    await backups.follow(first, "restore volume shop_new")
    assert shoal.live.images() == RUNS


async def test_a_stack_does_not_wait_for_an_excluded_volume(shoal: Shell, backups: Backups) -> None:
    await deployed(shoal, DB.replace("]", ", 'new:/n'], x-shoal: {backup: {exclude: [/n]}}"))
    backups.take("b2", DATA)
    await set_state(shoal, "host1", NodeState.DOWN)
    restorer.claimed_data.side_effect = lambda _: list(awaited_data(shoal.live.view))
    assert "volume shop_new will start empty" in (await backups.restore("stack shop --node host2", 0)).err
    assert shoal.live.images() == RUNS


@pytest.mark.parametrize(
    "services",
    [
        DB.replace("]", ", '/srv/files:/f']"),
        f"{DB[:-1]}, depends_on: [files]}}, files: {{image: v1:1, volumes: ['/srv/files:/f']}}",
    ],
)
async def test_a_stack_still_waits_for_a_lost_folder(shoal: Shell, backups: Backups, services: str) -> None:
    await succeeds(shoal, "node update --availability pause host2")
    await deployed(shoal, services)
    await succeeds(shoal, "node update --availability active host2")
    backups.take("b2", DATA)
    await set_state(shoal, "host1", NodeState.DOWN)
    ended = await backups.restore("stack shop --node host2", 0)
    assert "services still wait" in ended.out
    assert ended.err.index("Bring node host1 back") < ended.err.index("volume abandon")
    assert "restore stack" not in ended.err
    abandon = "volume abandon --node host1 /srv/files"
    assert abandon in ended.err
    await succeeds(shoal, abandon)  # the printed command names the server that only restores
    await shoal.live.run(30)
    assert shoal.live.images()["db"] == {"v1:1"}


async def test_a_replicated_volume_needs_room_too(backups: Backups) -> None:
    backups.take("b2", replace(DATA, kind="replicated", driver="shoal"))
    backups.room = Room(hostname="host2")
    assert "host2 has too little disk space for shop_data" in (await backups.restore("volume shop_data")).err
    backups.room = Room(hostname="host2", reserved=1)
    await backups.restore("volume shop_data --dry-run", 0)


@pytest.mark.parametrize("dry_run_first", [False, True])
async def test_a_dry_run_and_a_restore_run_side_by_side(backups: Backups, dry_run_first: bool) -> None:
    has_begun, may_end = asyncio.Event(), asyncio.Event()

    async def hold_the_first(*_: object) -> Room:
        if has_begun.is_set():
            return backups.room
        has_begun.set()
        await may_end.wait()
        return Room()

    room.room_for.side_effect = hold_the_first
    url = backups.host.replace("tcp", "http") + "/shoal/backup/restore/stacks/shop"
    async with ClientSession() as client, client.post(url, json={"DryRun": dry_run_first}) as first:
        await has_begun.wait()
        try:
            await backups.restore("stack shop --detach" if dry_run_first else "stack shop --dry-run", 0)
        finally:
            may_end.set()
        await first.read()


async def test_an_interrupted_restore(shoal: Shell, backups: Backups) -> None:
    step = RestoreStep(
        kind=StepKind.VOLUME, name="shop_data", host="host1", backup="b1", services=("shop_db",)
    )
    record = Restore(run="died", subject="volume shop_data", backup="b1", steps=(step,))
    await shoal.live.api.ok("POST", RECORD, {"expected": "", "restore": msgspec.to_builtins(record)})
    plan = await backups.restore("stack shop --dry-run", 0)
    assert "cannot begin until" in plan.err
    assert "no node" not in plan.err
    status = await backups.restore("status", 0)
    assert "b1 was interrupted" in status.out
    await backups.follow(status._replace(err=status.out), "resume")
    assert backups.written


async def test_no_dump_is_promised_without_an_excluded_volume(shoal: Shell, backups: Backups) -> None:
    for exclude in ("", ", exclude: [/n]"):
        await deployed(
            shoal, DB.replace("]", f", 'new:/n'], x-shoal: {{backup: {{dump: a, load: b{exclude}}}}}")
        )
        backups.take("b2", DATA)
        dump = DumpPart(service="shop_db", stack="shop", stored=STORED)
        backups.manifests["b2"] = replace(backups.manifests["b2"], dumps=(dump,))
        assert ("will load its dump" in (await backups.restore("stack shop --dry-run", 0)).out) is bool(
            exclude
        )


@pytest.mark.parametrize("users", [("shop_db",), ("shop_db", "blog_db")])
async def test_a_dump_replaces_only_its_own_stacks_volume(shoal: Shell, backups: Backups, users) -> None:
    await deployed(
        shoal, DB.replace("]", ", 'new:/n'], x-shoal: {backup: {dump: a, load: b, exclude: [/n]}}")
    )
    backups.take("b2")
    dump = DumpPart(service="shop_db", stack="shop", stored=STORED)
    backups.manifests["b2"] = replace(backups.manifests["b2"], dumps=(dump,))
    backups.present.append(VolumeSource(name="shop_new", hostname="host1", services=users))
    plan, is_shared = await backups.restore("stack shop --dry-run", 0), "blog_db" in users
    assert ("volume shop_new on host1: replaced" in plan.out) is not is_shared
    assert ("also used by blog_db" in plan.out + plan.err) is is_shared


async def test_a_restore_without_its_dump_is_not_complete(backups: Backups) -> None:
    dump = DumpPart(service="shop_db", stack="shop", stored=STORED)
    backups.manifests["b1"] = replace(backups.manifests["b1"], volumes=(), dumps=(dump,))
    ended = await backups.restore("stack shop")
    assert "only as a dump, which can't be loaded" in ended.out + ended.err
    assert "did not restore the dump of shop_db" in ended.err.splitlines()[-1]


async def test_a_sidecars_dump_is_named_and_fails_no_restore(shoal: Shell, backups: Backups) -> None:
    await deployed(shoal, DB + ", dumper: {image: 'db:1', x-shoal: {backup.dump: a}}")
    backups.take("b2", DATA)
    dump = DumpPart(service="shop_dumper", stack="shop", stored=STORED)
    backups.manifests["b2"] = replace(backups.manifests["b2"], dumps=(dump,))
    ended = await backups.restore("stack shop", 0)
    assert "did not restore the dump of shop_dumper" in ended.out.splitlines()[-1]


async def back_up_only_a_dump(backups: Backups) -> None:
    await deployed(backups.shoal, DB.replace("]", "], x-shoal: {backup: {dump: a, load: b, exclude: [/d]}}"))
    backups.take("b2")
    dump = DumpPart(service="shop_db", stack="shop", stored=STORED)
    backups.manifests["b2"] = replace(backups.manifests["b2"], dumps=(dump,))


@pytest.mark.parametrize("variable", ["MARIADB_ROOT_PASSWORD", "MARIADB_RANDOM_ROOT_PASSWORD"])
async def test_a_plan_says_if_a_dump_has_no_accounts(backups: Backups, variable: str) -> None:
    keys = "database: mariadb, backup: {auto-dump: true, exclude: [/d]}"
    await deployed(backups.shoal, DB.replace("]", f"], environment: [{variable}=1], x-shoal: {{{keys}}}"))
    backups.take("b2")
    dump = DumpPart(service="shop_db", stack="shop", stored=STORED)
    backups.manifests["b2"] = replace(backups.manifests["b2"], dumps=(dump,))
    plan = await backups.restore("stack shop --dry-run", 0)
    assert ("no accounts" in plan.out + plan.err) is ("RANDOM" in variable)


@pytest.mark.parametrize("field", ["failed", "left_out"])
async def test_a_backup_without_the_dump_is_refused(backups: Backups, field: str) -> None:
    await back_up_only_a_dump(backups)
    missing = Missing("dump:shop_db", "dump of shop_db", "no task", stack="shop")
    backups.manifests["b2"] = replace(backups.manifests["b2"], dumps=(), **{field: (missing,)})
    choice = (await backups.restore("stack shop --dry-run")).err.split("`")[1]
    await backups.restore(f"stack shop {choice} --detach", 0)
    assert backups.written == [("shop_data", "host1")]


async def test_a_dump_needs_a_node_for_its_service(shoal: Shell, backups: Backups) -> None:
    await back_up_only_a_dump(backups)
    for host in ("host1", "host2"):
        await succeeds(shoal, f"node update --availability pause {host}")
    assert "no node could run" in (await backups.restore("stack shop")).err
    assert not backups.written


@pytest.mark.parametrize("existed", [True, False])
async def test_a_resumed_load_begins_with_an_empty_volume(backups: Backups, monkeypatch, existed) -> None:
    await back_up_only_a_dump(backups)
    load = AsyncMock(side_effect=[Unavailable("it broke off"), None])
    monkeypatch.setattr(dump_loader.DumpLoader, "_load", load)
    monkeypatch.setattr(dump_loader, "held_volumes", AsyncMock(return_value={}))
    monkeypatch.setattr(dump_loader, "VOLUMES_INTERVAL_SECONDS", -1)
    volume = replace(backups.present[0], node_id="host1")
    backups.present[:] = [volume] if existed else []
    await backups.restore("stack shop")
    assert "has stopped" in (await backups.restore("status", 0)).out
    backups.present[:], backups.written = [volume], []
    assert "The restore is complete" in (await backups.restore("resume", 0)).out
    assert (backups.written, load.await_count) == ([("shop_data", "host1")], 2)


async def test_a_copy_names_no_missing_image(shoal: Shell, backups: Backups) -> None:
    await refused(shoal, "deploy --yes --resolve-image never -p shop-staging", 0)
    image = Missing("image v1:1", "image v1:1", "it has no digest")
    backups.manifests["b1"] = replace(backups.manifests["b1"], left_out=(image,))
    assert image.reason in (await backups.restore("stack shop --dry-run", 0)).out
    assert image.reason not in (await backups.restore("stack shop --into shop-staging --dry-run", 0)).out


async def test_a_full_device_is_named(backups: Backups) -> None:
    backups.room = Room(path="/mnt/db")
    assert "too little disk space for shop_data in /mnt/db" in (await backups.restore("stack shop")).err


async def test_a_copy_in_the_wrong_direction(shoal: Shell, backups: Backups) -> None:
    await refused(shoal, "deploy --yes --resolve-image never -p shop-staging", 0)
    backups.take("b2", DATA, replace(DATA, name="shop-staging_data", stack="shop-staging"))
    await backups.follow(await backups.restore("stack shop-staging --into shop"), "--into shop-staging")
    assert [name for name, _ in backups.written] == ["shop-staging_data"]


async def test_a_copy_goes_on_without_a_volume_that_failed(shoal: Shell, backups: Backups) -> None:
    await deployed(shoal, DB.replace("]", ", 'new:/n']"))
    await refused(shoal, "deploy --yes --resolve-image never -p shop-staging", 0)
    failed = Missing(key=replace(DATA, name="shop_new").key, what="volume shop_new", reason="no room")
    backups.take("b2", DATA, failed=(failed,))
    refusal = await backups.restore("stack shop --into shop-staging")
    assert "shop-staging_new would keep its current data" in refusal.err
    await backups.follow(refusal, "--allow-mismatch")
    assert [name for name, _ in backups.written] == ["shop-staging_data"]


@pytest.mark.parametrize(("into", "exists"), [("", True), ("", False), ("--into shop-staging", True)])
async def test_a_dump_needs_room(shoal: Shell, backups: Backups, into: str, exists: bool) -> None:
    await deployed(shoal, DB.replace("]", "], x-shoal: {backup: {dump: a, load: b, exclude: [/d]}}"))
    await refused(shoal, "deploy --yes --resolve-image never -p shop-staging", 0)
    backups.take("b2")
    dump = DumpPart(service="shop_db", stack="shop", stored=Stored("snapshot", 100, "digest"))
    backups.manifests["b2"] = replace(backups.manifests["b2"], dumps=(dump,))
    if not exists:
        backups.present.clear()
        await set_state(shoal, "host2", NodeState.DOWN)
    backups.room = Room(free=99)
    refusal = await backups.restore(f"stack shop {into} --dry-run")
    assert "has too little disk space for shop" in refusal.err
    await backups.follow(refusal)
    backups.room = Room(free=100)
    await backups.restore(f"stack shop {into} --dry-run", 0)


@pytest.mark.parametrize(("size", "warns"), [(1, False), (1 << 60, True)])
async def test_images_need_room(backups: Backups, monkeypatch, size: int, warns: bool) -> None:
    image = ImagePart(id="lost", stored=Stored("snapshot", size, "digest"))
    backups.manifests["b1"] = replace(backups.manifests["b1"], images=(image,))
    step = RestoreStep(kind=StepKind.IMAGE, name=image.id, backup="b1")
    monkeypatch.setattr("shoal.backup.restoring.plan._images", lambda *_: [step])
    plan = await backups.restore("stack shop --dry-run", 0)
    assert ("may have too little disk space for images" in plan.out + plan.err) is warns


@pytest.mark.parametrize("subject", ["volume shop_data", "stack shop"])
async def test_a_newer_restore_point_is_used_unless_a_backup_is_named(backups: Backups, subject: str) -> None:
    backups.take_point("p1", DATA)
    backups.take_point("other", stack="blog")
    plan = await backups.restore(f"{subject} --dry-run", 0)
    assert "using backup p1" in plan.out + plan.err
    plan = await backups.restore(f"{subject} --dry-run --backup b1", 0)
    assert "using backup b1" in plan.out + plan.err
    assert "other" not in plan.err


@pytest.mark.parametrize("subject", ["volume shop_data", "volume shop_data --as copy", "stack shop"])
async def test_a_restore_point_of_other_images_is_only_named(backups: Backups, subject: str) -> None:
    await deployed(backups.shoal, DB.replace("v1:1", "v1:2"))
    backups.take_point("p1", DATA)
    plan = await backups.restore(f"{subject} --dry-run", 0)
    assert "using backup b1" in plan.out + plan.err
    assert f"restore {subject} --backup p1`" in plan.err


async def test_a_backup_that_lacks_the_volume_hides_no_restore_point(backups: Backups) -> None:
    backups.take_point("p1", DATA)
    backups.take("b2", failed=(Missing(DATA.key, "volume shop_data", "its node is down", stack="shop"),))
    source.latest_restore_points.side_effect = lambda _, __, incomplete: backups.points * ("b2" in incomplete)
    plan = await backups.restore("stack shop --dry-run", 0)
    assert "restore stack shop --backup p1`" in plan.err


async def test_the_advised_command_lacks_a_node_that_has_no_effect(backups: Backups) -> None:
    backups.take("b2", replace(DATA, kind="replicated", driver="shoal"))
    backups.present[0] = replace(backups.present[0], driver="shoal", problem=NODE_DOWN)
    refusal = await backups.restore("volume shop_data --node host2")
    assert advised_command(refusal.err, "--force").endswith("restore volume shop_data --force")


async def test_a_volume_restore_names_the_stacks_other_volumes(backups: Backups) -> None:
    data = replace(backups.present[0], stack="shop")
    backups.present[:] = [data, replace(data, name="blog_data", stack="blog")]
    assert "other volumes" not in (await backups.restore("volume shop_data --dry-run", 0)).out

    backups.present.append(replace(data, name="shop_uploads"))
    plan = (await backups.restore("volume shop_data --dry-run", 0)).out
    assert "the stack's other volumes keep their current, newer data: shop_uploads\n" in plan
    assert "other volumes" not in (await backups.restore("volume shop_data --as copy --dry-run", 0)).out


@pytest.mark.parametrize("held", [[], ["shop_data"]])
async def test_a_restore_of_the_state_advises_no_restore_of_a_volume_on_this_machine(
    backups: Backups, monkeypatch: pytest.MonkeyPatch, held: list[str]
) -> None:
    backups.take("b2", replace(DATA, node="founder"))
    backups.present.clear()  # the new node does not answer yet
    swarm = Mock(proxy=Proxy(backups.shoal.live.api), node=AsyncMock(), engine=Mock(data_root=Path()))
    swarm.engine.volumes.all.return_value = [SimpleNamespace(name=name) for name in held]
    monkeypatch.setattr(restorer.Restorer, "_open", AsyncMock())
    monkeypatch.setattr(source.Source, "sealed", AsyncMock(return_value=b""))
    restoring = restorer.Restorer(swarm, print)
    restoring._source.repository, restoring._source.passphrase = AsyncMock(), "words"
    outcome = await restoring.cluster(ClusterRequest(store=Mock(), state_only=True, detach=True, force=True))
    assert any("shoal restore volume shop_data" in each for each in outcome["Warnings"]) is not bool(held)
