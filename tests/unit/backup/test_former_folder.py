"""After a restore, a manager may use the folder of a former manager if it has the same repository."""

from pathlib import Path
from unittest.mock import AsyncMock

import msgspec
import pytest

from cluster.api.backup import SetupRequest
from cluster.errors import FailedPrecondition
from cluster.objects.backup import Backups, BackupSettings, BackupStore
from shoal.backup.settings import open_own, set_up


async def test_the_refusal_names_the_command_that_takes_the_folder_over(tmp_path: Path) -> None:
    settings = BackupSettings(store=BackupStore(repository=str(tmp_path)), node_id="former")
    proxy = AsyncMock()
    proxy.call.side_effect = [
        msgspec.to_builtins(Backups(settings=settings, paused=True)),
        [{"ID": "former", "ManagerStatus": {"Reachability": "unreachable"}}],
        {"Node": "former"},
    ]
    with pytest.raises(FailedPrecondition, match="`shoal backup setup FOLDER --passphrase-file FILE`"):
        await open_own(proxy, "new", tmp_path)


async def test_a_plain_setup_takes_over_the_same_repository(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = BackupSettings(
        store=BackupStore(repository=str(tmp_path), passphrase="a long passphrase"), node_id="former"
    )
    monkeypatch.setattr("shoal.backup.settings.open_store", AsyncMock())
    proxy = AsyncMock()
    proxy.call.side_effect = [msgspec.to_builtins(Backups(settings=settings, paused=True)), [], None]
    await set_up(proxy, "new", tmp_path, SetupRequest())
    assert msgspec.convert(proxy.call.call_args.args[2], BackupSettings).node_id == "new"


async def test_a_restore_resumes_from_the_same_repository_while_backups_stay_paused(tmp_path, monkeypatch):
    settings = BackupSettings(store=BackupStore(repository="/backups"), node_id="former", repository_id="r1")
    repository = AsyncMock(open=AsyncMock(return_value="r1"))
    monkeypatch.setattr("shoal.backup.settings.Repository", lambda *_: repository)
    proxy = AsyncMock()
    proxy.call.side_effect = [msgspec.to_builtins(Backups(settings=settings, paused=True)), []]
    assert (await open_own(proxy, "new", tmp_path)).id == "r1"
    assert {call.args[0] for call in proxy.call.call_args_list} == {"GET"}
