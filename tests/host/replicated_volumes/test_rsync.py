"""A folder is copied as it is: owners, modes, attributes, links, holes and special files."""

import asyncio
import os
import stat
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.splicing import splicing_cat
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.copying.rsync import give, take
from worker.runtime.spawn import ENVIRONMENT, find
from worker.syscalls import mount, unmount

pytestmark = [pytest.mark.host, pytest.mark.skipif(find("rsync") is None, reason="there is no rsync")]

Frames = asyncio.Queue[bytes | None]


class Stream:
    """One end of a connection."""

    def __init__(self, incoming: Frames, outgoing: Frames) -> None:
        self._incoming, self._outgoing = incoming, outgoing

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while (piece := await self._incoming.get()) is not None:
            yield piece

    async def send(self, data: bytes) -> None:
        await self._outgoing.put(data)


async def copy(source: Path, target: Path, *like: Path) -> None:
    there, back = Frames(8), Frames(8)

    async def giver() -> None:
        await give(source, Stream(there, back))
        await back.put(None)

    giving = asyncio.create_task(giver())
    try:
        await take(Stream(back, there), target, like, changing=False)
    finally:
        await there.put(None)
        await giving


@pytest.fixture
def folders(tmp_path: Path) -> tuple[Path, Path]:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    return source, target


async def test_a_cat_that_splices_holds_up_nothing(
    folders: tuple[Path, Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target = folders
    splicing_cat(tmp_path / "cat")
    monkeypatch.setitem(ENVIRONMENT, "PATH", f"{tmp_path}:{ENVIRONMENT['PATH']}")
    (source / "file").write_bytes(content := os.urandom(2 << 20))
    await copy(source, target)
    assert (target / "file").read_bytes() == content


async def test_everything_of_a_file_is_copied(folders: tuple[Path, Path]) -> None:
    source, target = folders
    (source / "file").write_text("content")
    os.chown(source / "file", 1234, 99)
    (source / "file").chmod(0o4710)
    os.setxattr(source / "file", "user.colour", b"green")
    os.setxattr(source / "file", "trusted.overlay.opaque", b"y")
    os.link(source / "file", source / "same")
    (source / "link").symlink_to("/etc/passwd")
    os.mkfifo(source / "pipe")
    with (source / "sparse").open("wb") as sparse:
        sparse.truncate(64 << 20)
    await copy(source, target)
    found = (target / "file").stat()
    assert (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (1234, 99, 0o4710)
    assert found.st_mtime_ns == (source / "file").stat().st_mtime_ns
    assert os.getxattr(target / "file", "user.colour") == b"green"
    assert os.getxattr(target / "file", "trusted.overlay.opaque") == b"y"
    assert (target / "same").samefile(target / "file")
    assert (target / "link").readlink() == Path("/etc/passwd")
    assert stat.S_ISFIFO((target / "pipe").stat().st_mode)
    sparse_copy = (target / "sparse").stat()
    assert sparse_copy.st_size == 64 << 20
    assert sparse_copy.st_blocks * 512 < 1 << 20


async def test_what_is_the_same_takes_no_room_again(folders: tuple[Path, Path], tmp_path: Path) -> None:
    source, target = folders
    for name in ("same", "other"):
        (source / name).write_text(name)
    await copy(source, target)
    (source / "other").write_text("changed")
    again = tmp_path / "again"
    again.mkdir()
    await copy(source, again, target)
    assert (again / "same").samefile(target / "same")
    assert (again / "other").read_text() == "changed"
    assert (target / "other").read_text() == "other", "the older copy stays as it was"


async def test_a_full_disk_is_named(folders: tuple[Path, Path]) -> None:
    source, target = folders
    (source / "big").write_bytes(os.urandom(4 << 20))
    mount("tmpfs", str(target), "tmpfs", data="size=1m")
    try:
        with pytest.raises(CopyFailed, match="No space left on device"):
            await copy(source, target)
    finally:
        unmount(str(target))


async def test_a_change_within_the_same_second_is_copied(folders: tuple[Path, Path], tmp_path: Path) -> None:
    source, _ = folders
    for content, at in (("one", 5_000_000_001), ("two", 5_000_000_002)):
        (source / "page").write_text(content)
        os.utime(source / "page", ns=(at, at))
        await copy(source, tmp_path / content, *([tmp_path / "one"] if content == "two" else []))
    assert (tmp_path / "two" / "page").read_text() == "two"


async def test_a_giver_that_is_cancelled_on_a_stuck_link_ends(folders: tuple[Path, Path]) -> None:
    source, target = folders
    (source / "big").write_bytes(os.urandom(16 << 20))
    there, back, stuck = Frames(8), Frames(8), asyncio.Event()

    class Stuck(Stream):
        async def send(self, data: bytes) -> None:
            if len(data) > 10_000:
                await asyncio.sleep(0.5)  # rsync fills its pipe meanwhile
                stuck.set()
                await asyncio.Event().wait()
            await super().send(data)

    giving = asyncio.create_task(give(source, Stuck(there, back)))
    taking = asyncio.create_task(take(Stream(back, there), target, (), changing=False))
    await stuck.wait()
    giving.cancel()
    taking.cancel()
    _, pending = await asyncio.wait((giving, taking), timeout=20)
    assert not pending
