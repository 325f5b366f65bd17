"""A backup stores large volumes in layers in a real repository, and a restore gets them whole."""

import asyncio
import io
import itertools
import os
import re
import sqlite3
import subprocess
import sys
import tarfile
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.errors import NotFound
from cluster.objects.backup import BackupSettings, Retention
from cluster.volumes.backup import VolumeSource
from cluster.volumes.capture import Rank
from manager.backup.manifest import Stored, VolumePart
from shoal.backup.capturing import GroupCapture
from shoal.backup.layers import archive_of
from shoal.backup.manifest import find_manifest
from shoal.backup.restic import Repository
from shoal.backup.run import Run
from shoal.backup.settings import open_store
from shoal.backup.storing import Inventory, Source
from tests.host.capture.folders import Server, tree, unpacked
from tests.support.restic_keys import lower_key_cost
from tests.unit.backup.runs import HOUR, STORE, Contents, confirm
from worker.replicated_volumes import disk, freezer
from worker.replicated_volumes.capture import changes, holds, reader, session
from worker.replicated_volumes.capture.child import Child
from worker.replicated_volumes.capture.messages import CatchUp, SecondPass
from worker.replicated_volumes.copying.pipes import CopyFailed

pytestmark = pytest.mark.host
REPOSITORY = Path(__file__).parents[3]
WRITER = """
import os, sqlite3, sys
file = sys.argv[1]
for line in sys.stdin:
    database = sqlite3.connect(file, timeout=0, isolation_level=None)
    database.execute("UPDATE rows SET data = randomblob(2000) WHERE rowid = abs(random() % 9)")
    (is_blocked, _, _) = database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
    database.execute("INSERT INTO rows VALUES (randomblob(2000), ?)", [line])
    database.close()
    print(is_blocked, os.listdir(os.path.dirname(file)), flush=True)
"""


class Volumes(Contents):
    """The cluster has one group of volumes, on a node with real disks."""

    def __init__(self, node, names):
        super().__init__()
        self.names, self.releases, self.states = names, [], 0
        sources = {name: VolumeSource(name=name, node_id="a") for name in names}
        self.capture = GroupCapture(
            SimpleNamespace(volumes=node.volumes, membership=lambda: SimpleNamespace(node_id="a")),
            sources,
            Rank.FILES,
        )

    def state(self, passphrase):
        self.states += 1
        return super().state(passphrase)

    async def released(self):
        return self.releases.pop()() if self.releases else set()

    async def inventory(self):
        part = VolumePart(name="", kind="local", node="a", time=0, stored=Stored("", 0, ""), stack="shop")
        sources = [Source(replace(part, name=e), e, "", None, capture=self.capture) for e in self.names]
        return Inventory(sources, [], [], self.released)


@pytest.fixture
async def backups(tmp_path):
    store, nights = replace(STORE, repository=str(tmp_path / "repository")), itertools.count(1)
    await Repository(store).create()
    opened = await open_store(store, tmp_path)
    lower_key_cost(tmp_path / "repository", STORE.passphrase)

    def run(keep):
        night, settings = next(nights), BackupSettings(store=store, keep=Retention(keep, 0, 0, 0))
        return Run(f"night{night}", "cluster", settings, opened, lambda: night * HOUR, confirm)

    async def take(contents, keep=1):
        await (backup := run(keep)).back_up(contents)
        return await find_manifest(opened.repository, backup.id)

    async def restore(part):
        content = b"".join([piece async for piece in archive_of(opened.repository, part)])
        assert len(content) - part.size in (0, 1024)
        return unpacked(content, tmp_path / "restored")

    return SimpleNamespace(run=run, take=take, restore=restore, repository=opened.repository)


async def make_large(folder):
    for number in range(reader.SMALL_PATHS + 1):
        (folder / str(number)).write_text(str(number))
    await asyncio.sleep(changes.LAG / 1e9)  # until the files count as quiet


def at_each_command(monkeypatch, action):
    ask = Child.ask

    async def asking(child, command, *rest):
        action(command)
        return await ask(child, command, *rest)

    monkeypatch.setattr(Child, "ask", asking)


def pretend_a_container_writes(node, monkeypatch):
    monkeypatch.setattr(node.local, "writing", lambda name: ["container"])
    monkeypatch.setattr("worker.replicated_volumes.capture.holds.processes_of", lambda *_: set())


async def test_a_layer_outlives_its_backup_and_a_released_stack_is_read_again(node, backups, tmp_path):
    a = node("a")
    await make_large(uploads := a.store.create("uploads").path)
    (small := a.store.create("small").path / "file").write_text("first")
    contents = Volumes(a, ("small", "missing", "uploads"))
    first = await backups.take(contents)
    assert [each.what for each in first.failed] == ["missing"]
    assert [(each.name, bool(each.layers)) for each in first.volumes] == [("small", False), ("uploads", True)]
    (uploads / "1").unlink()
    (uploads / "2").write_text("changed")
    contents = Volumes(a, ("small", "uploads"))
    contents.releases = [lambda: small.write_text("migrated") and {"shop"}]
    second = await backups.take(contents)
    assert contents.states == 2
    with pytest.raises(NotFound):
        await find_manifest(backups.repository, first.id)
    assert second.volumes[1].layers.archives[0] == first.volumes[1].layers.archives[0]
    assert tree(await backups.restore(second.volumes[0])) == tree(small.parent)
    assert tree(await backups.restore(second.volumes[1])) == tree(uploads)
    script = (sys.executable, REPOSITORY / "examples/volume_from_restic.py", second.id, "uploads")
    environment = {**os.environ, "RESTIC_PASSWORD": STORE.passphrase, "XDG_CACHE_HOME": str(tmp_path)}
    environment["RESTIC_REPOSITORY"] = str(tmp_path / "repository")
    without_shoal = await asyncio.to_thread(subprocess.check_output, script, env=environment)
    assert tree(unpacked(without_shoal, tmp_path / "without Shoal")) == tree(uploads)


async def test_the_advice_for_a_lost_snapshot_harms_no_later_backup(node, backups):
    a = node("a")
    await make_large(uploads := a.store.create("uploads").path)
    first, second = [await backups.take(Volumes(a, ("uploads",)), keep=2) for _ in range(2)]
    await backups.repository.forget([first.state.snapshot])
    advised = re.search(r"`restic forget (\w+)`", (await backups.run(2).check()).error)[1]
    await backups.repository.forget([advised])
    assert (await backups.run(2).check()).error == ""
    assert tree(await backups.restore(second.volumes[0])) == tree(uploads)


async def test_an_export_with_room_is_a_plain_archive_of_one_moment(node, monkeypatch):
    a = node("a")
    await make_large(data := await a.own(image=False))
    at_each_command(monkeypatch, lambda command: isinstance(command, CatchUp) and (data / "1").unlink(True))
    with tarfile.open(fileobj=io.BytesIO(await a.export())) as archive:
        assert sorted(archive.getnames()) == sorted([".", *(f"./{each.name}" for each in data.iterdir())])


async def test_sqlite_is_saved_without_room_for_a_copy_and_notices_nothing(node, backups, monkeypatch):
    """At each step of the backup, no checkpoint waits, and a closed file has no log beside it."""
    a = node("a", size="128M")
    file = a.store.create("db").path / "a file?.db"
    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        database.execute("PRAGMA journal_mode=WAL")
        database.execute("CREATE TABLE rows (data, round)")
        database.executemany("INSERT INTO rows VALUES (zeroblob(?), 0)", [[2000]] * 9 + [[1 << 20]] * 70)
    assert disk.spare(file.parent) < file.stat().st_size
    rounds, seen = [], set()
    with subprocess.Popen((sys.executable, "-c", WRITER, file), stdin=-1, stdout=-1, text=True) as writer:

        def write(command):
            rounds.append(command)
            print(len(rounds), file=writer.stdin, flush=True)
            seen.add(writer.stdout.readline())

        pretend_a_container_writes(a, monkeypatch)
        at_each_command(monkeypatch, write)
        (part,) = (await backups.take(Volumes(a, ("db",)))).volumes
    assert seen == {f"0 {[file.name]}\n"}
    moment = next(at for at, each in enumerate(rounds, 1) if getattr(each, "is_frozen", False))
    assert part.inconsistent == ""
    restored = await backups.restore(part)
    assert os.listdir(restored) == [file.name]
    with closing(sqlite3.connect(restored / file.name)) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert database.execute("SELECT max(round + 0) FROM rows").fetchone() == (moment,)


async def test_a_hold_whose_log_would_fill_the_disk_gives_way_to_a_copy(node, backups, monkeypatch):
    a = node("a")
    await make_large(folder := a.store.create("db").path)
    server, hold, held = Server(folder / "pg", 0), AsyncMock(), []
    hold.finish_reading.return_value = {b"pg/backup_label": b"label"}

    def work(command):
        if isinstance(command, SecondPass | CatchUp):
            held.append(bool(command.held))
            server.create_database()

    pretend_a_container_writes(a, monkeypatch)
    at_each_command(monkeypatch, work)
    monkeypatch.setattr(holds, "hold", lambda *_: nullcontext(hold))
    monkeypatch.setattr(session, "_ROOM_INTERVAL", 1_000_000)
    monkeypatch.setattr(holds, "check_room", Mock(side_effect=[None, CopyFailed("no room")]))
    (part,) = (await backups.take(Volumes(a, ("db",)))).volumes
    assert (held[0], held[-1], part.inconsistent) == (True, False, "")
    hold.give_up.assert_awaited_once()
    assert tree(await backups.restore(part)) == tree(folder)


@pytest.mark.parametrize("cause", ["no room", "too slow"])
async def test_a_volume_that_cannot_be_of_one_moment_is_stored_and_marked(node, backups, monkeypatch, cause):
    a = node("a", size="32M")
    (file := a.store.create("db").path / "pages").write_bytes(bytes(20 << 20 if cause == "no room" else 99))
    if cause == "too slow":
        monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", 0)
    at_each_command(monkeypatch, lambda command: os.utime(file))
    (part,) = (await backups.take(Volumes(a, ("db",)))).volumes
    assert part.inconsistent
    assert (await backups.restore(part) / "pages").read_bytes() == file.read_bytes()
