"""The advice for a part that a restore or an import leaves undone works when it is followed."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.errors import Conflict, InvalidArgument, NotFound, Unavailable
from cluster.objects import ReplicatedVolume
from cluster.objects.restore import RestoreStep, StepKind
from cluster.volumes.catalog import LocalChange
from cluster.volumes.replicated import Locate
from manager.local_volumes.by_hand import permit
from manager.replicated_volumes import operations
from shoal.backup.restoring.dump_loader import DumpLoader, _Empty
from shoal.backup.restoring.parts import restore_image
from tests.support.advice import advised_command
from tests.unit.advice.shop import fill, running, write
from tests.unit.backup.dump_manifests import backup
from tests.unit.cli.conftest import Run, engine, run  # noqa: F401 (fixtures)
from tests.unit.deployments.command_line import Ended, Shell


@pytest.mark.parametrize(("node", "why"), [("new", "was unavailable when"), ("old", "before the load began")])
async def test_a_dump_that_is_not_loaded(engine, run: Run, tmp_path: Path, node: str, why: str) -> None:  # noqa: F811
    async def verified(_):
        yield b"rows"

    loader = DumpLoader(
        Mock(proxy=Mock(call=AsyncMock(return_value={"Spec": "changed"}))), AsyncMock(), print
    )
    loader._found["db"] = _Empty({"ID": "db", "Spec": {"Name": "db"}}, frozenset({"old"}), "")
    loader._running_task = AsyncMock(return_value={"NodeID": node})
    with pytest.raises(Unavailable, match=why) as refusal:
        await loader.take(
            RestoreStep(kind=StepKind.DUMP, name="db"), backup("b", "db"), Mock(verified=verified)
        )
    engine.on("POST", "/shoal/backup/dump", {"rows": 1})
    command = advised_command(str(refusal.value), "dump").replace("FILE", str(tmp_path / "dump"))
    assert run(*command.split()[1:]).status == 0
    assert "rows" in (tmp_path / "dump").read_text()


async def test_an_image_that_the_backup_lacks(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("shoal.backup.restoring.parts.has_image", AsyncMock(return_value=False))
    with pytest.raises(NotFound) as refusal:
        await restore_image(Mock(), Mock(), "image", backup("b"), shoal.live.view, print)
    monkeypatch.setattr("sys.stdin", Mock(isatty=lambda: True))
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    write("web: {image: v1:1, pull_policy: never}")
    await shoal.follow(Ended(1, "", str(refusal.value)))
    assert await running(shoal) == {"web": {"v1:1"}}


async def test_an_import_of_a_replicated_volume(shoal: Shell) -> None:
    await shoal.live.api.put(ReplicatedVolume(id="data", node_id="host1"))
    with pytest.raises(Conflict, match="import it without --node"):
        permit(shoal.live.view, LocalChange(name="data", node_id="host2"), 0)
    assert operations.located(shoal.live.view, Locate("data", "import")).node_id == "host1"


async def test_a_conversion_keeps_its_options_when_it_needs_a_node(shoal: Shell) -> None:
    for node in ("host1", "host2"):
        await fill(shoal, node, "data")
    with pytest.raises(InvalidArgument) as refusal:
        operations.located(shoal.live.view, Locate("data", "convert", options={"copies": "2"}))
    assert advised_command(str(refusal.value)) == "shoal volume convert data --opt=copies=2 --node host2"
    assert operations.located(shoal.live.view, Locate("data", "convert", node="host2")).node_id == "host2"
