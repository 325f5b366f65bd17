"""GNU tar exports and imports a volume's files."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path

from cluster.cancellation import whole
from cluster.errors import InvalidArgument
from worker.replicated_volumes.capture import removed, sqlite_journal
from worker.replicated_volumes.copying.link import Link
from worker.replicated_volumes.copying.pipes import CopyFailed, pipe
from worker.runtime.spawn import find_program

_KEPT = ("--numeric-owner", "--acls", "--xattrs", "--xattrs-include=*", "--xattrs-exclude=*.shoal.mark.*")
"""An archive has no marks: it may be unpacked as other data (`worker.volumes.mark_attributes`)."""
_COMPRESSED = {
    b"\x1f\x8b\x08": "--gzip",
    b"BZh9": "--bzip2",
    b"\xfd7zXZ\0": "--xz",
    b"\x28\xb5\x2f\xfd": "--zstd",
}
_COMPRESSED |= {f"BZh{level}".encode(): "--bzip2" for level in range(1, 9)}
_BLOCK = 512
_END = bytes(2 * _BLOCK)
_LOSSES = {
    "ACLs that the archive may have are not kept": r"acl_set_file_at: (.*)",
    "ACLs that name a user or group unknown to the node may be missing": r"(.*Cannot acl_from_text.*)",
    "some extended attributes are not kept": r"l?setxattrat: (.*)",
}
"""tar only warns of these, and succeeds."""


async def write(folder: Path, link: Link) -> None:
    """Send a folder as a tar. Raises CopyFailed, OSError."""
    quiet = "--warning=no-file-ignored"  # sockets, which no tar holds
    await pipe(
        (
            find_program("tar"),
            "--create",
            "--format=posix",
            "--sparse",
            quiet,
            f"--exclude=./{removed.NAME.decode()}",
            *_KEPT,
            "-C",
            str(folder),
            ".",
        ),
        link,
    )


async def read(link: Link, folder: Path) -> tuple[str, ...]:
    """Unpack a tar, plain or compressed, into an empty folder. Raises ShoalError unless it is whole.

    Return a warning for each kind of metadata that the folder did not take.
    """
    source = _Source(link)
    head = await source.head()
    if not head:
        await link.ended()
        raise InvalidArgument("the archive is empty: give a tar file")
    filters = [flag for magic, flag in _COMPRESSED.items() if head.startswith(magic) and b"ustar" not in head]
    command = (find_program("tar"), "--extract", "--same-permissions", *_KEPT, *filters, "-C", str(folder))
    try:
        said = await pipe((*command, "--warning=no-timestamp", "--warning=no-unknown-keyword"), source)
    except CopyFailed as error:
        link.check()
        raise InvalidArgument(f"the archive can't be unpacked: {error}") from error
    async for _ in source:  # tar stops reading at the archive's end
        pass
    await link.ended()
    if not filters and (source.length % _BLOCK or not source.tail.endswith(_END)):
        raise InvalidArgument("the archive is cut short, or is no tar file: it lacks the blocks that end one")
    await whole(asyncio.to_thread(removed.apply, folder))
    await whole(asyncio.to_thread(sqlite_journal.play_back_all, folder))
    return tuple(
        f"{loss}; the first case: {first[1]}"
        for loss, line in _LOSSES.items()
        if (first := re.search(rf"^\S*tar: {line}", said, re.MULTILINE))
    )


class _Source:
    """A link's data, of which the beginning and the end are looked at: tar takes an archive that is cut
    between two files for a whole one."""

    def __init__(self, link: Link) -> None:
        self._link, self._ahead = link, b""
        self.length, self.tail = 0, b""

    async def head(self) -> bytes:
        while len(self._ahead) < _BLOCK and (piece := await anext(self._link, None)) is not None:
            self._ahead += piece
        return self._ahead[:_BLOCK]

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        piece, self._ahead = self._ahead or await anext(self._link), b""
        self.length += len(piece)
        self.tail = (self.tail + piece[-len(_END) :])[-len(_END) :]
        return piece

    async def send(self, data: bytes) -> None:
        pass
