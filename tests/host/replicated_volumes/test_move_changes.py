"""The later passes of a move copy only what has changed, and the copy is exact all the same."""

import asyncio
import ctypes
import errno
import mmap
import os
import struct
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
import pytest

from cluster.files import closing_fd
from cluster.libc import check, libc
from cluster.objects.data_move import MovePhase
from cluster.seams import SystemClock
from tests.host.replicated_volumes.file_operations import Operations, described
from tests.host.replicated_volumes.movers import Mover, moving
from tests.host.replicated_volumes.nodes import NAME, fill
from worker.replicated_volumes.capture import watch
from worker.replicated_volumes.copying import rsync
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.copying.stamps import CTIME_LAG
from worker.replicated_volumes.moving import listing, tracker
from worker.volumes.store import size_of

pytestmark = pytest.mark.host
SEEDS = int(os.environ.get("SEEDS", "2"))
_IN_ACCESS, _INOTIFY_EVENT = 0x1, struct.Struct("iIII")
_AIO_WRITE, _AIO_REQUEST = 1, struct.Struct("16xH2xIQQ24x")


@pytest.fixture
def disk(node) -> Path:
    """A watch sees its whole file system, where the hard links of other tests could cause a full pass."""
    return node("disk", "2G").root


@pytest.fixture
async def pair(disk: Path) -> AsyncIterator[tuple[Mover, Mover, Path]]:
    async with moving(disk) as nodes:
        yield nodes


@pytest.fixture
def passes(monkeypatch) -> list[str]:
    """This list gets the kind of each pass that a target begins."""
    kinds: list[str] = []

    def noting(kind, update):
        return lambda *arguments, **named: kinds.append(kind) or update(*arguments, **named)

    monkeypatch.setattr(rsync, "update", noting("full", rsync.update))
    monkeypatch.setattr(rsync, "update_listed", noting("partial", rsync.update_listed))
    return kinds


async def age() -> None:
    # A file counts as changing until its ctime is older than the lag of the kernel's clock.
    await asyncio.sleep(2 * CTIME_LAG / 1e9)


def rewrite(path: Path, content: bytes) -> None:
    """Change a file, and keep its size and its time."""
    before = path.stat()
    with path.open("r+b") as file:
        file.write(content)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def watches() -> int:
    return sum(thread.name == "watch" for thread in threading.enumerate())


@contextmanager
def reads_below(*folders: Path) -> Iterator[set[tuple[int, bytes]]]:
    """Gather the directories and files that any process reads."""
    read: set[tuple[int, bytes]] = set()
    with closing_fd(check(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), "inotify")) as events:
        for directory, _, _ in [each for folder in folders for each in os.walk(os.fsencode(folder))]:
            check(libc.inotify_add_watch(events, directory, _IN_ACCESS), "watch")
        yield read
        data, at = os.read(events, 16 << 20), 0
    while at < len(data):
        directory, _, _, length = _INOTIFY_EVENT.unpack_from(data, at)
        at += _INOTIFY_EVENT.size + length
        read.add((directory, data[at - length : at]))


@pytest.mark.parametrize("links", [False, True])
@pytest.mark.parametrize("seed", range(SEEDS))
async def test_the_copy_is_exact_after_random_operations(pair, passes, tmp_path, seed, links):
    _, b, data = pair
    (outside := tmp_path / "outside").mkdir()
    for name in "abc":
        (outside / name).write_text("of the host")
    before, task = described(outside), Operations(data, outside, seed, links=links)
    task.run(120)
    for count in (3, 40, 10, 1, 25):
        await age()
        await b.one_pass()
        assert described(b.arriving) == described(data)
        task.run(count)
    task.stop()
    await b.one_pass(last=True)
    assert described(b.arriving) == described(data)
    assert described(outside) == before
    assert "partial" in passes or links


@pytest.mark.parametrize("seed", range(SEEDS * 3 // 4))
async def test_the_copy_is_exact_after_random_operations_during_the_passes(pair, tmp_path, seed):
    _, b, data = pair
    (outside := tmp_path / "outside").mkdir()
    # rsync would wait for its timeout at a named pipe that takes a listed file's place.
    before, task = described(outside), Operations(data, outside, seed, links=seed % 3 == 2, pipes=False)
    task.run(120)
    for _ in range(5):
        copying = asyncio.create_task(b.one_pass())
        while not copying.done():
            task.run(1)
            await asyncio.wait([copying], timeout=0.004)
        with suppress(CopyFailed):  # as when a file shrinks while rsync reads it; a move tries again
            await copying
    task.stop()
    await b.one_pass(last=True)
    assert described(b.arriving) == described(data)
    assert described(outside) == before


async def test_the_work_of_the_last_pass_does_not_grow_with_the_unchanged_files(disk):
    work = []
    for count in (30, 1500):
        async with moving(disk / str(count)) as (_, b, data):
            fill(data)
            for number in range(count):
                (folder := data / ("", "deep", f"d{number // 30}")[number % 3]).mkdir(exist_ok=True)
                (folder / f"f{number}").write_text("unchanged")
            await age()
            await b.one_pass()
            with (data / "pages").open("r+b"), (data / "small").open("r+b"):  # nothing is written
                rewrite(data / "f0", b"other")
                (data / "deep" / "er").rename(data / "d0" / "er")
                (data / "deep" / "f1").unlink()
            with reads_below(data, b.arriving) as read:
                await b.one_pass(last=True)
            assert described(b.arriving) == described(data)
            work.append((len(read), b.received))
    (few_reads, few_bytes), (many_reads, many_bytes) = work
    assert many_reads == few_reads
    assert many_bytes < few_bytes + 100


async def test_a_mapped_file_is_copied_while_it_is_open_and_not_again_when_it_is_closed(pair, passes):
    _, b, data = pair
    (data / "db").write_bytes(bytes(4096))
    with open(data / "db", "r+b") as file:
        address = ctypes.c_void_p(_mapped(file.fileno()))
    try:
        ctypes.memset(address, 1, 1)
        await age()
        await b.one_pass()
        ctypes.memset(address, 2, 1)
        await age()
        await b.one_pass()
        assert (b.arriving / "db").read_bytes()[0] == 2
    finally:
        libc.munmap(address, ctypes.c_size_t(4096))
    with reads_below(data) as read:
        await b.one_pass(last=True)
    assert b"db" not in {name.rstrip(b"\0") for _, name in read}
    assert passes == ["full", "partial", "partial"]


def _mapped(descriptor: int) -> int:
    """Map a file's first page. Python's `mmap` would keep a descriptor open."""
    call = ctypes.CDLL(None).mmap
    call.restype = ctypes.c_void_p
    protection = mmap.PROT_READ | mmap.PROT_WRITE
    return call(None, ctypes.c_size_t(4096), protection, mmap.MAP_SHARED, descriptor, ctypes.c_long(0))


async def test_a_write_by_asynchronous_io_arrives(pair, passes):
    _, b, data = pair
    setup, destroy, submit = {"x86_64": (206, 207, 209), "aarch64": (0, 1, 2)}[os.uname().machine]
    (data / "db").write_bytes(b"old")
    await age()
    with closing_fd(os.open(data / "db", os.O_RDWR)) as file:
        await b.one_pass()
        context, content = ctypes.c_ulong(), ctypes.create_string_buffer(b"new")
        request = ctypes.create_string_buffer(
            _AIO_REQUEST.pack(_AIO_WRITE, file, ctypes.addressof(content), 3)
        )
        check(libc.syscall(setup, 1, ctypes.byref(context)), "io_setup")
        check(libc.syscall(submit, context, 1, ctypes.byref(ctypes.pointer(request))), "io_submit")
        check(libc.syscall(destroy, context), "io_destroy")  # which waits for the write
    await b.one_pass(last=True)
    assert passes == ["full", "partial"]
    assert (b.arriving / "db").read_bytes() == b"new"


async def test_a_mapped_write_counts_after_the_clock_was_set_back(pair, monkeypatch):
    _, b, data = pair
    (data / "db").write_bytes(bytes(4096))
    with monkeypatch.context() as ahead:
        ahead.setattr(SystemClock, "now", lambda _: time.time_ns() + 3600 * 10**9)
        await b.one_pass()
    with open(data / "db", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:1] = b"1"
    await b.one_pass(last=True)
    assert described(b.arriving) == described(data)


async def test_a_changed_sparse_file_keeps_its_holes(pair, passes):
    _, b, data = pair
    await b.one_pass()
    with open(data / "holes", "wb") as sparse:
        sparse.seek(128 << 20)
        sparse.write(b"end")
    await b.one_pass(last=True)
    assert passes == ["full", "partial"]
    assert described(b.arriving) == described(data)
    assert size_of(b.arriving) < 1 << 20
    assert b.received < 1 << 20


@pytest.mark.parametrize("deleted", ["before the move", "before the write", "after the write"])
async def test_a_write_through_a_deleted_hard_link_arrives(pair, deleted):
    _, b, data = pair
    (data / "kept").write_text("old")
    if deleted != "before the move":
        await age()
        await b.one_pass()
    (data / "folder").mkdir()
    os.link(data / "kept", link := data / "folder" / "link")
    with link.open("r+b", buffering=0) as file:
        if deleted != "after the write":
            link.unlink()
            link.parent.rmdir()
            await age()
            await b.one_pass()
        file.write(b"new")
    link.unlink(missing_ok=True)
    await b.one_pass(last=True)
    assert (b.arriving / "kept").read_text() == "new"


async def test_a_link_in_the_place_of_a_directory_leads_nobody_out_of_the_volume(pair, passes, tmp_path):
    _, b, data = pair
    for folder in (outside := tmp_path / "outside", data / "becomes-link"):
        folder.mkdir()
        for name in ("written", "deleted"):
            (folder / name).write_text(folder.name)
    (data / "becomes-folder").symlink_to(outside)
    before = described(outside)
    await b.one_pass()
    (data / "becomes-link" / "written").write_text("by the task")
    (data / "becomes-link" / "deleted").unlink()
    for old, new in (("becomes-link", "x"), ("becomes-folder", "becomes-link"), ("x", "becomes-folder")):
        (data / old).rename(data / new)
    await b.one_pass(last=True)
    assert passes == ["full", "partial"]
    assert described(b.arriving) == described(data)
    assert described(outside) == before


@pytest.mark.parametrize("path", [b"", b"/a", b"../a", b"a/../../b", b"a/./b", b"a/", b"a\0b"])
def test_a_listed_path_must_lie_in_the_volume(path):
    with pytest.raises(CopyFailed):
        listing.decoded(msgspec.msgpack.encode({path: "gone"}))


@pytest.mark.parametrize("watched", [True, False])
@pytest.mark.parametrize("mapped", [True, False])
async def test_a_write_during_the_last_pass_fails_it(pair, passes, monkeypatch, watched, mapped):
    _, b, data = pair
    (data / "file").write_bytes(b"old")
    await age()
    await b.one_pass()
    if not watched:
        b.start()
    give = rsync.give
    with open(data / "file", "r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapping:

        async def give_and_write(*arguments):
            await give(*arguments)
            (mapping if mapped else file).write(b"new")

        with monkeypatch.context() as writing:
            writing.setattr(rsync, "give", give_and_write)
            with pytest.raises(CopyFailed):
                await b.one_pass(last=True)
    await b.one_pass(last=True)
    assert passes == ["full", "partial" if watched else "full", "full"]
    assert described(b.arriving) == described(data)


def _unsupported(folder: Path, **_) -> None:
    raise OSError(errno.EOPNOTSUPP, "fanotify_mark")


@pytest.mark.parametrize("cause", ["no watch", "lost", "source restarts", "target restarts", "broken pass"])
async def test_without_the_watch_a_full_pass_finds_the_changes(pair, passes, monkeypatch, cause):
    a, b, data = pair
    for name in ("one", "two"):
        (data / name).mkdir()
        (data / name / "file").write_text(name)
        os.utime(data / name / "file", ns=(0, 0))
    (data / "unchanged").write_text("unchanged")

    def swap():
        for old, new in (("one", "x"), ("two", "one"), ("x", "two")):
            (data / old).rename(data / new)

    if cause == "no watch":
        monkeypatch.setattr(tracker, "Watch", _unsupported)
    for _ in range(2):
        await age()
        await b.one_pass()
        swap()  # in the end, the files have the stamps of the first pass again
    if cause == "lost":
        monkeypatch.setattr(watch, "MAX_CHANGES", 0)
    elif cause == "broken pass":
        b.limit = 100
        with pytest.raises(CopyFailed):
            await b.one_pass()
        b.limit = None
    elif cause != "no watch":
        (a if cause == "source restarts" else b).start()
    async with a.following(MovePhase.FINISHING):
        with reads_below(data) as read:
            await b.one_pass(last=True)
    assert passes[-1] == "full"
    assert described(b.arriving) == described(data)
    if cause != "target restarts":
        assert b"unchanged" not in {name.rstrip(b"\0") for _, name in read}


async def test_a_mapped_write_through_a_hard_link_in_a_deleted_directory_arrives(pair):
    _, b, data = pair
    (data / "folder").mkdir()
    (link := data / "folder" / "link").write_text("old")
    with link.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        os.link(link, data / "kept")
        link.unlink()
        link.parent.rmdir()
        for _ in range(2):
            await age()
            await b.one_pass()
        mapped.write(b"new")
    await b.one_pass(last=True)
    assert (b.arriving / "kept").read_text() == "new"


async def test_a_pass_that_hangs_ends_with_the_move(pair, monkeypatch):
    a, b, _ = pair

    async def hang(*_):
        a.volumes.moves.follow([])
        await asyncio.Event().wait()

    monkeypatch.setattr(rsync, "give", hang)
    with pytest.raises(CopyFailed):
        await b.one_pass()
    assert watches() == 0


@pytest.mark.parametrize("end", ["given up", "arrived"])
async def test_the_watch_ends_with_the_move(pair, end):
    a, b, _ = pair
    await b.one_pass()
    assert watches() == 1
    if end == "given up":
        a.volumes.moves.follow([])
    else:
        await b.one_pass(last=True)
        await a.done(MovePhase.RETIRING)
        assert NAME not in a.names()
    async with asyncio.timeout(60):
        while watches():
            await asyncio.sleep(0.01)  # nothing tells of a thread's end
