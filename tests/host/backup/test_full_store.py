"""A backup that fills its store harms no older one, tells why it failed, and leaves room for the next."""

import itertools
import random
import subprocess

import pytest
from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.objects.backup import BACKUP, Backups, BackupSettings
from shoal.backup.manifest import find_manifest
from shoal.backup.restic import Repository
from shoal.backup.restic_process import ResticError
from shoal.backup.run import Run
from shoal.backup.settings import open_store
from tests.unit.backup.runs import DAY, STORE, Contents, after, confirm, problems

pytestmark = [pytest.mark.host, pytest.mark.long, pytest.mark.timeout(400)]


class Sized(Contents):
    """This cluster's volume has so many MiB that can't be compressed."""

    def __init__(self, size):
        super().__init__()
        self.data = random.Random(size).randbytes(size << 20)

    async def stream(self, name):
        yield self.data if name == "db" else name.encode()


@pytest.fixture
def disk(tmp_path):
    (folder := tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", folder], check=True)
    yield folder
    subprocess.run(["umount", folder], check=True)


async def test_a_full_store_keeps_its_backups_and_the_user_is_told(disk, tmp_path):
    store, times = replace(STORE, repository=str(disk / "repository")), itertools.count(DAY)
    await Repository(store).create()
    opened = await open_store(store, tmp_path)

    def run(id):
        return Run(id, "c", BackupSettings(store=store), opened, lambda: next(times), confirm)

    assert (await run("old").back_up(old := Sized(2))).complete
    with pytest.raises(ResticError) as failure:
        await run("large").back_up(Sized(64))
    told = problems(after(Backups(), BACKUP, error=str(failure.value)))["backup/failed"]
    assert "no space left on device" in told.text

    newest = await find_manifest(opened.repository)
    assert newest.id == "old"
    assert b"".join([each async for each in opened.repository.verified(newest.volumes[0].stored)]) == old.data
    assert await run("check").check() == RunResult()
    assert not (await run("next").back_up(Sized(20))).warnings
