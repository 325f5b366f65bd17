"""A volume has only room that its node has, and one that fills harms no other. The disks are small."""

import asyncio
import errno
import io
import os
import shutil
import subprocess
import tarfile
from contextlib import suppress
from pathlib import Path

import pytest

from cluster.errors import ShoalError
from tests.host.replicated_volumes.nodes import NAME, fill, tree
from worker.replicated_volumes import disk
from worker.replicated_volumes.room import controller, plan

pytestmark = [pytest.mark.host, pytest.mark.skipif(bool(disk.lacking()), reason="no disk images here")]

MIB = 1 << 20
BLOCK = os.urandom(MIB)


@pytest.fixture(autouse=True)
def _no_ticks(monkeypatch):
    """The tests take the controllers' steps themselves, so that nothing races."""
    monkeypatch.setattr(controller, "INTERVAL_SECONDS", 3600)
    monkeypatch.setattr(controller, "COPY_INTERVAL_SECONDS", 3600)


def free(folder: Path) -> int:
    return shutil.disk_usage(folder).free // MIB


def write(path: Path, mebibytes: int) -> None:
    with path.open("ab", buffering=0) as file:
        for _ in range(mebibytes):
            assert file.write(BLOCK) == MIB
        os.fsync(file.fileno())


def take_all(path: Path) -> None:
    """Allocate what is free, which is quicker than writing it."""
    with path.open("ab", buffering=0) as file:
        for step in (64 * MIB, MIB, 4096):
            with disk.unless(errno.ENOSPC):
                while True:
                    os.posix_fallocate(file.fileno(), path.stat().st_size, step)
        os.fsync(file.fileno())


def fill_up(contents, *others) -> int:
    """Fill a volume until it grows no more; return the MiB that went in."""
    path, before = contents.data / "hog", -1
    path.touch()
    while before < (before := path.stat().st_size):
        take_all(path)
        for each in (*others, contents):
            each.fit()
    with pytest.raises(OSError, match="No space left"), (contents.data / "more").open("wb", 0) as file:  # noqa: PT012
        while True:
            file.write(BLOCK)
    return path.stat().st_size // MIB


async def neighbour(a):
    contents = await a.local.create("other", {})
    contents.pack()
    return contents


async def test_a_volume_that_fills_the_disk_leaves_its_neighbour_working(node):
    a = node("a", size="2g")
    data, other = await a.own(image=True), await neighbour(a)
    assert fill_up(a.contents, other) > 1200
    assert "nearly" in a.contents.error()
    assert free(a.root) >= 64
    write(other.data / "rows", 30)
    assert not disk.failed(other.data)
    (data / "hog").unlink()
    a.contents.unstage()
    assert free(a.root) > 500
    assert a.contents.error() == ""
    write(data / "after", 30)


async def test_a_disk_that_another_fills_gives_no_io_error_and_df_follows_it(node):
    a = node("a", size="2g")
    data = await a.own(image=True)
    assert 200 < free(data) <= free(a.root)
    take_all(foreign := a.root / "foreign")
    write(data / "log", 100)  # before Shoal has noticed
    for _ in range(3):
        a.contents.fit()
        take_all(foreign)
    a.contents.fit()
    assert free(data) <= free(a.root) + 34
    fill_up(a.contents)
    assert "is full" in a.contents.error()
    foreign.unlink()
    a.contents.fit()
    assert 200 < free(data) <= free(a.root)
    assert a.contents.error() == ""
    a.contents.close()
    await a.local.open(NAME)
    assert (data / "log").read_bytes() == BLOCK * 100


async def test_a_volume_grows_by_itself_with_what_is_not_yet_synced(node, monkeypatch):
    monkeypatch.setattr(controller, "INTERVAL_SECONDS", 0.05)
    a = node("a", size="2g")
    image = (data := await a.own(image=True)).with_name("disk.img")
    before = image.stat().st_size
    (data / "dirty").write_bytes(BLOCK * 100)
    async with asyncio.timeout(120):
        while image.stat().st_size < before + 60 * MIB:
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("full", [False, True])
async def test_a_sparse_image_is_cut_to_what_the_node_has(node, full):
    a = node("a", size="2g")
    fill(data := await a.own(image=True))
    before, image, root = tree(data), data.with_name("disk.img"), data.with_name("disk")
    a.contents.close()
    os.truncate(image, 2048 * MIB)
    disk.mount(image, root)
    disk.btrfs("filesystem", "resize", "max", root)
    subprocess.run(("fstrim", root), check=True)
    with (foreign := a.root / "foreign").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, (free(a.root) - (30 if full else 900)) * MIB)
    a.start()
    (await a.local.open(NAME)).fit()
    assert free(data) <= free(a.root)
    foreign.unlink()
    a.contents.fit()
    take_all(foreign)
    write(data / "new", 200)
    (data / "new").unlink()
    assert tree(data) == before


async def test_a_size_holds_grows_and_follows_the_volume(node):
    a, b = node("a", size="2g"), node("b", size="2g")
    a.capacity = b.capacity = 100 * MIB
    data = await a.own(image=True)
    write(data / "rows", 90)
    assert 5 <= fill_up(a.contents) <= 15
    a.start()  # without managers
    await a.local.open(NAME)
    assert fill_up(a.contents) <= 15
    await b.take(a, image=True)
    await b.volumes.gate.own(NAME, 1)
    assert tree(b.data)["rows"] == tree(data)["rows"]
    assert free(b.data) <= 12
    b.capacity = 400 * MIB
    await b.volumes.gate.own(NAME, 1)
    assert 290 <= fill_up(b.contents) <= 325


async def test_snapshots_and_set_aside_data_take_nothing_of_the_size(node):
    a, b = node("a", size="2g"), node("b", size="2g")
    a.capacity = 100 * MIB
    write((data := await a.own(image=True)) / "rows", 90)
    await a.order("import", await a.export())
    assert len(a.contents.set_aside()) == 1
    assert 5 <= free(data) <= 12
    write(data / "rows", 4)
    await b.take(a, image=True)
    (data / "rows").unlink()
    a.contents.fit()
    write(data / "new", 90)


@pytest.mark.parametrize("by_earlier_daemon", [False, True])
async def test_the_free_room_can_be_used_after_a_failed_shrink(node, monkeypatch, caplog, by_earlier_daemon):
    a = node("a", size="2g")
    data = await a.own(image=True)
    with (data / "rows").open("wb") as file:
        for offset in (0, 150 * MIB):  # more than fits into the smallest size
            os.posix_fallocate(file.fileno(), offset, 150 * MIB)
            os.fsync(file.fileno())
            a.contents.fit()
    size = shutil.disk_usage(data).total
    monkeypatch.setattr(plan, "next_size", lambda *_: size if by_earlier_daemon else plan.MIN_RESIZE)
    if by_earlier_daemon:
        with pytest.raises(ShoalError, match="No space left"):
            disk.btrfs("filesystem", "resize", str(plan.MIN_RESIZE), data)
        take_all(data / "more")  # leaves no empty chunk, whose removal would cure Btrfs by chance
        a.start()
        await a.local.open(NAME)
    a.contents.fit()
    assert shutil.disk_usage(data).total == data.with_name("disk.img").stat().st_size == size
    assert "can't be adjusted" not in caplog.text
    take_all(data / "more")
    assert (data / "more").stat().st_size // MIB >= 200
    assert free(data) <= 2


async def test_a_volume_without_a_byte_left_on_a_full_disk_is_copied_and_emptied(node):
    a, b = node("a", size="600m"), node("b", size="2g")
    data = await a.own(image=True)
    await b.take(a, image=True)
    fill_up(a.contents)
    take_all(a.root / "foreign")
    with suppress(OSError):
        for number in range(100_000):
            (data / f"small{number}").write_bytes(BLOCK[:1500])
    await b.take(a, image=True)
    assert sorted(os.listdir(b.data)) == sorted(os.listdir(data))
    for path in data.iterdir():
        path.unlink()
    for _ in range(2):  # the second one drops the snapshot that has the files
        await b.take(a, image=True)
    a.contents.unstage()
    write(data / "after", 20)


async def test_an_import_larger_than_the_size_is_refused(node):
    a = node("a", size="2g")
    a.capacity = 64 * MIB
    fill(data := await a.own(image=True))
    before, made = tree(data), io.BytesIO()
    with tarfile.open(fileobj=made, mode="w:gz", compresslevel=1) as archive:
        (entry := tarfile.TarInfo("big")).size = 80 * MIB
        archive.addfile(entry, io.BytesIO(b"x" * entry.size))
    with pytest.raises(ShoalError, match="takes 80m, and volume data has size=64m"):
        await a.order("import", made.getvalue())
    assert tree(data) == before
    assert free(data) <= 64


async def test_no_container_starts_on_a_size_that_the_node_cannot_keep(node, monkeypatch):
    monkeypatch.setattr(disk, "lacking", lambda: "btrfs-progs is not installed")
    a = node("a")
    a.capacity = 64 * MIB
    await a.own(image=False)
    with pytest.raises(ShoalError, match="needs a disk image: on this node, btrfs-progs"):
        async with a.volumes.gate.starting([NAME]):
            pass


async def test_the_owner_has_each_deleted_snapshot_cleaned_up_before_the_next(node, monkeypatch):
    a, b = node("a", size="2g"), node("b", size="2g")
    fill(await a.own(image=True))
    for _ in range(2):
        await b.take(a, image=True)
    steps, btrfs = [], disk.btrfs

    def noting(*arguments):
        if arguments[1] in ("delete", "snapshot", "sync") and arguments[-1].is_relative_to(a.root):
            steps.append(" ".join(arguments[:2]))
        return btrfs(*arguments)

    monkeypatch.setattr(disk, "btrfs", noting)
    for _ in range(2):
        await b.take(a, image=True)
    assert steps == ["subvolume delete", "subvolume snapshot", "filesystem sync"] * 2
