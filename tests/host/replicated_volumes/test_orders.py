"""Export, import and convert keep every file, and nothing that interrupts them loses one."""

import asyncio
import gzip
import io
import json
import tarfile

import pytest

from cluster.errors import ShoalError
from cluster.objects import SetAside
from cluster.volumes.replicated import Verdict
from tests.host.replicated_volumes.nodes import NAME, End, fill, tree
from worker.replicated_volumes import contents, disk, storage
from worker.replicated_volumes.state import State

pytestmark = [pytest.mark.host, pytest.mark.skipif(bool(disk.lacking()), reason="no disk images here")]

BOTH = pytest.mark.parametrize("image", [True, False])


@BOTH
@pytest.mark.parametrize("packed", [bytes, gzip.compress])
async def test_an_import_of_an_export_has_every_file_and_sets_the_data_before_aside(node, image, packed):
    a, b = node("a"), node("b")
    fill(await a.own(image=image))
    (await b.own(image=image) / "before").write_text("before")
    kept = await b.order("import", packed(await a.export()))
    assert tree(b.data) == tree(a.data)
    with tarfile.open(fileobj=io.BytesIO(await b.export(kept))) as archive:
        assert archive.getnames() == [".", "./before"]


@pytest.mark.parametrize("reader", ["first copy", "later copy", "export"])
async def test_an_import_leaves_a_snapshot_to_who_reads_it(node, monkeypatch, reader):
    a, b, c = node("a"), node("b"), node("c")
    (await c.own(image=False) / "new").write_text("new")
    archive = await c.export()
    data = await a.own(image=True)
    if reader == "later copy":
        await b.take(a, image=True)
    fill(data)
    for number in range(50):
        (data / f"folder{number}").mkdir()
        (data / f"folder{number}" / "file").write_bytes(b"x" * 100_000)
    before = tree(data)
    stalled, imported, send = asyncio.Event(), asyncio.Event(), End.send

    async def stalling(end, piece):
        if end.sent > 100_000 and not stalled.is_set():
            stalled.set()
            await imported.wait()
        await send(end, piece)

    monkeypatch.setattr(End, "send", stalling)
    reading = asyncio.create_task(a.export() if reader == "export" else b.take(a, image=True))
    await stalled.wait()
    try:
        await a.order("import", archive)
    finally:
        imported.set()
        exported = await reading
    if exported:
        await b.order("import", exported)
    assert tree(b.data) == before
    assert a.contents.snapshot_names() == a.contents.snapshots()
    assert len(a.contents.snapshots()) == (reader != "export")
    await b.take(a, image=True)
    assert tree(b.data) == tree(a.data) == tree(c.data)


@BOTH
async def test_an_archive_that_is_not_whole_is_refused(node, image):
    a = node("a")
    fill(data := await a.own(image=image))
    whole, before = await a.export(), tree(data)
    with tarfile.open(fileobj=io.BytesIO(whole)) as archive:
        between_files = archive.getmembers()[-1].offset
    for bad in (b"", b"no tar\n", whole[:between_files], whole[: 1 << 20], gzip.compress(whole)[:-100]):
        with pytest.raises(ShoalError, match="the archive") as refused:
            await a.order("import", bad)
        assert refused.value.status == 400
        assert tree(data) == before
        assert not a.contents.set_aside()


async def test_an_archive_writes_nothing_outside_of_the_volume(node, tmp_path):
    a = node("a")
    await a.own(image=False)
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as archive:
        link = tarfile.TarInfo("out")
        link.type, link.linkname = tarfile.SYMTYPE, str(tmp_path)
        for entry in (link, tarfile.TarInfo("out/escaped"), tarfile.TarInfo("../../../../escaped")):
            archive.addfile(entry)
    with pytest.raises(ShoalError, match="can't be unpacked"):
        await a.order("import", made.getvalue())
    assert not list(tmp_path.rglob("escaped"))


class Killed(BaseException):
    """Stands for kill -9: nothing is cleaned up after it."""


STEPS = ("write_durably", "sync_file_system", "exchange", "remove_tree", "_copy_into_subvolume")


def kill_at(patch, number):
    """Have the daemon die at one of the steps that change a volume's files."""
    steps = iter(range(number))

    def step(real):
        def run(*arguments):
            if next(steps, None) is None:
                patch.setattr(storage.Storage, "_abandon_image", lambda self: None)
                raise Killed
            return real(*arguments)

        return run

    for module in (contents, storage):
        for name in filter(vars(module).__contains__, STEPS):
            patch.setattr(module, name, step(getattr(module, name)))


async def restarted(a, *, reboot):
    if reboot:
        a.contents.close()
    a.start()
    await a.local.open(NAME)


async def test_a_conversion_that_is_killed_at_any_step_loses_nothing(node, monkeypatch):
    for number in range(100):
        a = node(f"a{number}")
        (await a.own(image=False) / "older").write_text("older")
        a.contents.swap(a.contents.stage(), SetAside(id="kept"), a.contents.state)
        fill(a.data)
        before = tree(a.data)
        with monkeypatch.context() as patch:
            kill_at(patch, number)
            try:
                a.contents.pack()
                break
            except Killed:
                pass
        await restarted(a, reboot=number % 2)
        assert tree(a.data) == before
        await a.order("convert")
        assert (a.contents.storage, tree(a.data)) == ("image", before)
        assert (a.contents.path_of("kept") / "older").read_text() == "older"
        a.contents.close()
        assert a.contents.is_empty(), "the folder's room is given back"
    assert 5 < number < 99


@BOTH
async def test_an_import_that_is_killed_at_any_step_loses_nothing(node, monkeypatch, image):
    for number in range(100):
        a = node(f"a{number}")
        (await a.own(image=image) / "old").write_text("old")
        ((staged := a.contents.stage()) / "new").write_text("new")
        with monkeypatch.context() as patch:
            kill_at(patch, number)
            try:
                a.contents.swap(staged, SetAside(id="kept"), a.contents.state)
                break
            except Killed:
                pass
        await restarted(a, reboot=number % 2)
        present = [each.name for each in a.data.iterdir()]
        assert present == ["old"] or (present == ["new"] and (a.contents.path_of("kept") / "old").exists())
    assert 2 < number < 99


async def test_a_local_volume_is_converted_with_its_files(node):
    a = node("a")
    fill(a.store.create(NAME, labels={"team": "a"}).path)
    before = tree(a.store.get(NAME).path)
    await a.order("convert", options={"copies": "2"})
    await restarted(a, reboot=True)
    volume = a.store.get(NAME)
    assert (volume.driver, volume.labels, volume.options) == ("shoal", {"team": "a"}, {"copies": "2"})
    assert (a.contents.storage, a.contents.state, tree(a.data)) == ("image", State("present", 1), before)


async def test_folders_of_the_first_release_with_such_volumes_open_whole(node):
    """Their layout as 4b1d2732 wrote it: an owner's, and a copy that was being renewed."""
    a, b = node("a"), node("b")
    for each in (a, b):
        (home := each.root / "volumes" / NAME).mkdir()
        (home / "volume.json").write_text(json.dumps({"created_at": 1, "driver": "shoal"}))
        (home / "_data").mkdir()
        fill(home / "_data")
        each.start()
    (a.data.parent / "generation").write_text("1")
    (b.data.parent / "incoming").mkdir()
    (a.data / "newer").write_text("newer")
    before = tree(a.data)
    a.start()
    b.verdict = Verdict(generation=1, listed=True)
    await b.take(a, image=True)
    assert (a.contents.storage, tree(a.data)) == ("folder", before)
    assert (b.contents.storage, tree(b.data), b.contents.set_aside()) == ("image", before, ())


@BOTH
async def test_the_next_start_removes_what_an_interrupted_import_has_left(node, image):
    a = node("a")
    fill(await a.own(image=image))
    (staged := a.contents.stage() / "half").write_text("of an archive")
    await a.local.recover(a.data.parent.name)
    assert not staged.exists()
    assert (a.data / "small").read_text() == "one"
