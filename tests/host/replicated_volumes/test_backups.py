"""A backup reads and restores local volumes with every file, and deletes none."""

import os
from types import SimpleNamespace

import pytest

from cluster.errors import ShoalError
from cluster.volumes.backup import CopyMarks, Host, Survey, VolumeSource, VolumeTarget
from shoal.backup.volumes import list_volumes, read_volume, write_volume
from tests.host.replicated_volumes.nodes import fill, tree
from worker.replicated_volumes.copying import patching, rsync, sparse, stamps
from worker.replicated_volumes.copying.link import Done

pytestmark = pytest.mark.host
TARGET = VolumeTarget(name="db", hostname="a")


@pytest.fixture
def a(node):
    made = node("a")
    known = VolumeSource(name="db", node_id="a", hostname="a", services=("web",))
    survey, ask = Survey((Host("a", "a"),), (known,)), made.ask

    async def surveying(path, *rest, **named):
        if path == "/copy-marks":
            return CopyMarks()
        return survey if path == "/survey" else await ask(path, *rest, **named)

    made.ask, made.parts = surveying, SimpleNamespace(volumes=made.volumes)
    fill(made.store.create("db", labels={"tier": "data"}).path)
    return made


async def test_a_restore_has_every_file_and_keeps_the_data_that_it_replaces(a):
    a.store.create("unused")
    (source,) = await list_volumes(a.parts)
    assert (source.name, source.services, source.labels) == ("db", ("web",), {"tier": "data"})
    assert (
        await write_volume(a.parts, VolumeTarget(name="beside", hostname="a"), read_volume(a.parts, source))
        == Done()
    )
    data = a.store.get("db").path
    before = tree(data)
    assert tree(a.store.get("beside").path) == before
    (data / "later").write_text("later")
    later = tree(data)
    kept = await write_volume(a.parts, TARGET, read_volume(a.parts, VolumeSource(name="beside", node_id="a")))
    assert (tree(data), tree(a.store.get(kept.set_aside).path)) == (before, later)


async def test_a_stream_that_fails_at_its_end_replaces_nothing(a):
    async def failing():
        async for piece in read_volume(a.parts, VolumeSource(name="db", node_id="a")):
            yield piece
        raise ShoalError("wrong checksum")

    with pytest.raises(ShoalError, match="wrong checksum"):
        await write_volume(a.parts, TARGET, failing())
    assert [each.name for each in (a.root / "volumes").iterdir()] == ["db"]


HOLES = 1 << 42
"""Reading this much would take hours."""


def write_at(file, offset, data):
    with open(os.open(file, os.O_RDWR | os.O_CREAT, 0o640), "r+b") as opened:
        opened.seek(offset)
        opened.write(data)


@pytest.mark.parametrize("name", ["disk", "a[1]*\\", "back\\slash\n"])
async def test_the_copy_of_a_volume_in_use_reads_no_holes(tmp_path, monkeypatch, name):
    source, copy, ahead = tmp_path / "source", tmp_path / "copy", sparse.copy_ahead
    (source / "in").mkdir(parents=True)
    write_at(file := source / "in" / name, HOLES, b"end")
    write_at(file, 0, b"first")
    os.chown(file, 7, 8)
    os.link(file, source / "link")

    def then_written(*arguments):
        paths = ahead(*arguments)
        os.truncate(file, 0)
        write_at(file, HOLES, b"later")
        return paths

    with monkeypatch.context() as patched:
        patched.setattr(sparse, "copy_ahead", then_written)
        await rsync.mirror(source, copy, changing=True)
    patching.prepare(source, copy, {}, stamps.of(source, 0, 0))
    await rsync.mirror(source, copy, changing=False)
    with (copy / "in" / name).open("rb") as copied:
        assert (copied.read(5), copied.seek(HOLES), copied.read()) == (bytes(5), HOLES, b"later")
    status = (copy / "link").stat()
    assert (status.st_uid, status.st_mode, status.st_nlink) == (7, file.stat().st_mode, 2)
    assert status.st_blocks < 100


async def test_a_sparse_file_is_not_written_through_a_link_of_an_earlier_pass(tmp_path):
    source, copy, outside = (tmp_path / name for name in ("source", "copy", "outside"))
    for folder in (source / "in", copy, outside):
        folder.mkdir(parents=True)
    (copy / "in").symlink_to(outside)
    write_at(source / "in/disk", 2 * sparse.MIN_HOLES, b"end")
    await rsync.mirror(source, copy, changing=False)
    assert not list(outside.iterdir())
    assert (copy / "in/disk").read_bytes() == (source / "in/disk").read_bytes()
