"""After a restore, the folder of backups belongs to a former manager until it is named again."""

from pathlib import Path
from unittest.mock import AsyncMock

import msgspec
import pytest

from cluster.errors import FailedPrecondition
from cluster.objects.backup import Backups, BackupSettings, BackupStore
from shoal.backup.settings import open_own


async def test_the_refusal_names_the_command_that_takes_the_folder_over(tmp_path: Path) -> None:
    settings = BackupSettings(store=BackupStore(repository=str(tmp_path)), node_id="former")
    proxy = AsyncMock()
    proxy.call.side_effect = [
        msgspec.to_builtins(Backups(settings=settings, paused=True)),
        {"Node": "former"},
    ]
    with pytest.raises(FailedPrecondition, match="`shoal backup setup FOLDER --passphrase-file FILE`"):
        await open_own(proxy, "new", tmp_path)
