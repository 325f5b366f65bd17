"""A refused restore succeeds once its advice is followed. The repository and the nodes' disks are fakes."""

from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from msgspec.structs import replace

from cluster.api.restore import ClusterRequest
from cluster.errors import Conflict, ShoalError
from cluster.objects import DataClaim, Task
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.states import NodeState
from cluster.volumes.backup import VolumeSource
from shoal.backup.manifest import Manifest, Missing, VolumePart, tags
from shoal.backup.restic import Stored
from shoal.backup.restoring import restorer
from shoal.backup.restoring.run import RECORD
from shoal.daemon.api.restore import _Handlers
from tests.support.advice import advised_command
from tests.unit.advice.shop import DB, add_node, deployed, fill, refused, running, set_state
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
        self.failures: list[Exception] = []

    def take(self, id: str, *volumes: VolumePart, failed: tuple[Missing, ...] = ()) -> None:
        self.manifests[id] = Manifest(
            id=id, cluster_id="c", time=1, state=STORED, volumes=volumes, failed=failed
        )
        self.states[id] = self.shoal.live.view
        self.snapshots.append(SimpleNamespace(id=id, tags=tags("c", id)))

    async def write(self, swarm, repository, part, name, node, report, *, force) -> str:
        if self.failures:
            raise self.failures.pop()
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
        "read_manifest": manifest,
        "find_manifest": manifest,
        "list_volumes": AsyncMock(return_value=backups.present),
        "claimed_data": AsyncMock(return_value=()),
        "restore_volume": backups.write,
        "open_own": AsyncMock(),
        "read_record": AsyncMock(return_value=None),
        "Restorer._has_data": AsyncMock(return_value=False),
        "Restorer._state": AsyncMock(side_effect=lambda chosen: backups.states[chosen.id]),
    }
    for name, fake in fakes.items():
        monkeypatch.setattr(f"{restorer.__name__}.{name}", fake)
    monkeypatch.setattr("shoal.backup.restoring.run.PAUSE_SECONDS", 0.01)
    handlers = _Handlers(
        SimpleNamespace(
            proxy=Proxy(shoal.live.api), membership=lambda: None, engine=SimpleNamespace(data_root=Path())
        )
    )
    app = web.Application(middlewares=[refusing])

    async def ping(_: web.Request) -> web.Response:
        return web.Response(text="OK", headers={"Api-Version": "1.50"})

    app.router.add_get("/_ping", ping)
    for path, handler in (
        ("volumes/{name}", handlers.volume),
        ("stacks/{name}", handlers.stack),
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


async def test_a_stack_that_was_removed_before_the_last_backup(shoal: Shell, backups: Backups) -> None:
    await remove(shoal.live)
    backups.take("b2")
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
    await backups.follow(await backups.restore("stack shop"))
    backups.present[0] = replace(backups.present[0], driver="shoal")
    await backups.follow(await backups.restore("stack shop --backup b1"))
    assert backups.written == [("shop_data", "host1"), ("shop_data-restored", "host1")]
    assert shoal.live.images() == RUNS


async def test_an_unfinished_restore(shoal: Shell, backups: Backups) -> None:
    backups.failures.append(OSError("no space left"))
    failed, refusal = [await backups.restore("stack shop") for _ in range(2)]
    assert advised_command(failed.err, "resume") == advised_command(refusal.err, "resume")
    await backups.follow(refusal, "resume")
    assert shoal.live.images() == RUNS


async def test_flags_that_are_to_be_left_out(shoal: Shell, backups: Backups) -> None:
    backups.take("point", DATA)
    backups.manifests["point"] = replace(backups.manifests["point"], stack="other")
    backups.take("b2", DATA)
    for flag in ("--backup gone", "--backup point", "--node host2"):
        assert "leave" in (await backups.restore(f"stack shop {flag}")).err.lower()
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
    await backups.follow(refusal, "--without")


async def test_a_cluster_s_restore_on_a_member(backups: Backups, monkeypatch: pytest.MonkeyPatch) -> None:
    node = Mock(restore=AsyncMock())
    swarm = Mock(proxy=Proxy(backups.shoal.live.api), node=node, engine=Mock(data_root=Path()))
    monkeypatch.setattr(restorer.Restorer, "_open", AsyncMock())
    monkeypatch.setattr(restorer.Restorer, "_sealed", AsyncMock(return_value=b""))
    restoring = restorer.Restorer(swarm, print)
    restoring._repository, restoring._passphrase = Mock(), "words"
    asked = ClusterRequest(store=Mock(), state_only=True)
    with pytest.raises(Conflict, match="add --force"):
        await restoring.cluster(asked)
    assert not (await restoring.cluster(replace(asked, force=True)))["Errors"]
    node.restore.assert_awaited_once()
