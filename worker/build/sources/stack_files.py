"""This cache keeps the files of each stack's build contexts by content, and lays out contexts. It blocks.

A kept file's status change time is when it was last used. Nothing is synced, so files and their dates
(`worker.build.sources.file_dates`) last until the machine's next boot.
"""

import asyncio
import hashlib
import logging
import os
import re
import shutil
import stat
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from cluster.api.builds import FILE_HEADER, MAX_BYTES, MAX_FILES, Entry
from cluster.errors import InvalidArgument
from cluster.files import closing_fd
from cluster.protocol.codec import UNREADABLE
from cluster.seams import SECOND, Clock
from cluster.system.boot import boot_id
from worker.build.sources.file_dates import Dated, Dates, redated
from worker.build.workspace import remove_unused
from worker.runtime.rootfs import private_directory, remove_tree

log = logging.getLogger("shoal.build")

_HOUR = 3600 * SECOND
_IDLE = 14 * 24 * _HOUR
"""The files of a stack that has not built for so long are removed."""
_DIGEST = re.compile(r"[0-9a-f]{64}")
_MAX_DEPTH = 200
_APPEND = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
_TOO_MUCH = f"a build may read {MAX_FILES} files and {MAX_BYTES >> 30} GiB at most"


def check_listings(listings: Mapping[str, Sequence[Entry]]) -> None:
    """Raise InvalidArgument unless the listings are within the limits, and each describes a tree: then no
    entry leads out of it, or through a link."""
    everything = [entry for entries in listings.values() for entry in entries]
    if len(everything) > MAX_FILES or sum(entry.size for entry in everything) > MAX_BYTES:
        raise InvalidArgument(f"{_TOO_MUCH}: add what the image does not need to .dockerignore")
    for entries in listings.values():
        kinds = {"": "directory"}
        for entry in entries:
            above, _, name = entry.path.rpartition("/")
            if (
                kinds.get(above) != "directory"
                or entry.path in kinds
                or entry.path.startswith("/")
                or entry.path.count("/") > _MAX_DEPTH
                or name in ("", ".", "..")
                or "\0" in name + entry.content
                or (entry.kind == "file" and not _DIGEST.fullmatch(entry.content))
                or (entry.kind == "link" and not entry.content)
            ):
                raise InvalidArgument(f"the context's entry {entry.path[:200]!r} is invalid")
            kinds[entry.path] = entry.kind


class StackFiles:
    """Each stack has a directory of its own, so that none learns what another has sent."""

    def __init__(self, root: Path, clock: Clock, max_bytes: int = MAX_BYTES) -> None:
        self._root = root / boot_id()
        self._clock, self._max_bytes = clock, max_bytes
        self._lock = threading.Lock()

    def open(self) -> None:
        """Remove the files of earlier boots."""
        private_directory(self._root.parent)
        for place in self._root.parent.iterdir():
            if place != self._root and place.is_dir():
                remove_tree(place)
        private_directory(self._root)

    async def run(self) -> None:
        """Remove the files of idle stacks every hour, until cancelled."""
        while True:
            await self._clock.sleep(_HOUR)
            try:
                await asyncio.to_thread(self.prune, max(1, self._clock.now() - _IDLE))
            except OSError as error:
                log.warning("can't remove the files of idle stacks", extra={"error": str(error)})

    def prune(self, unused_since: int) -> int:
        """Remove all stacks' files, or of those that have not built since a time; return the bytes freed."""
        with self._lock:
            return remove_unused(self._root, unused_since, ())

    def forget(self, stack: str) -> None:
        """Remove a stack's files: its secrets may be among them."""
        with self._lock:
            for folder in self._root.iterdir():
                if folder.name == stack:
                    remove_tree(folder)

    def missing(self, stack: str, entries: Iterable[Entry]) -> list[str]:
        """Return the digests of the files that are not here, and mark the others as used."""
        wanted = {entry.content: entry.size for entry in entries if entry.kind == "file"}
        with self._lock:
            folder = self._folder(stack)
            return [digest for digest, size in wanted.items() if not _touch(f"{folder}/{digest}", size)]

    @contextmanager
    def receiving(self, stack: str, scratch: Path) -> Iterator["Receiver"]:
        """Yield the receiver of an upload; `scratch` is an empty directory on the same disk."""

        folder = str(self._root / stack)

        def keep(path: Path, digest: str) -> None:
            with self._lock:
                try:
                    os.replace(path, f"{folder}/{digest}")
                except FileNotFoundError:  # the stack's first file, or the first since a prune
                    os.replace(path, self._folder(stack) / digest)

        try:
            yield Receiver(scratch / "file", keep, self._max_bytes)
        finally:
            with self._lock:
                self._trim(self._folder(stack))

    def date(self, stack: str, service: str, listings: Mapping[str, Sequence[Entry]]) -> Dates:
        """Record that a service is built from these files now, and return their dates."""
        with self._lock:
            path = self._folder(stack) / "dates"
            try:
                before = msgspec.msgpack.decode(path.read_bytes(), type=Dates)
            except (FileNotFoundError, *UNREADABLE):
                before = {}
            dates = redated(before, service, listings, self._clock.now())
            path.write_bytes(msgspec.msgpack.encode(dates))
        return dates

    def lay_out(self, stack: str, entries: Sequence[Entry], dates: Mapping[str, Dated], place: Path) -> bool:
        """Create a checked listing's tree, owned by root, at `place`; return False if a file has gone."""
        folder, linked = self._root / stack, set()
        place.mkdir()
        place.chmod(0o755)
        for entry in entries:
            path, source = f"{place}/{entry.path}", f"{folder}/{entry.content}"
            if entry.kind == "link":
                os.symlink(entry.content, path)
            elif entry.kind == "directory":
                os.mkdir(path)
                os.chmod(path, entry.mode)
            else:
                date = dates[entry.path].date
                try:
                    # Equal files must not become hard links of each other in the image.
                    if entry.content not in linked and self._link(source, path, entry.mode, date):
                        linked.add(entry.content)
                        continue
                    shutil.copyfile(source, path)
                except FileNotFoundError:
                    return False
                os.chmod(path, entry.mode)
                os.utime(path, ns=(date, date))
        return True

    def _link(self, source: str, path: str, mode: int, date: int) -> bool:
        """Link a kept file if it can have this mode and date: an image that shares it must stay as it is."""
        with self._lock:
            info = os.stat(source)
            if stat.S_IMODE(info.st_mode) != mode or (info.st_mtime_ns != date and info.st_nlink > 1):
                return False
            os.utime(source, ns=(date, date))
            os.link(source, path)
        return True

    def _folder(self, stack: str) -> Path:
        folder = self._root / stack
        folder.mkdir(exist_ok=True)
        folder.touch()
        return folder

    def _trim(self, folder: Path) -> None:
        """Remove the least recently used files beyond the limits."""
        with os.scandir(folder) as entries:
            files = [((info := each.stat()).st_ctime_ns, info.st_size, each.path) for each in entries]
        if len(files) <= MAX_FILES and sum(size for _, size, _ in files) <= self._max_bytes:
            return
        total = 0
        for count, (_, size, path) in enumerate(sorted(files, reverse=True), 1):
            total += size
            if count > MAX_FILES or total > self._max_bytes:
                os.unlink(path)


def _touch(path: str, size: int) -> bool:
    with suppress(FileNotFoundError):
        if (info := os.stat(path)).st_size == size:
            os.utime(path, ns=(info.st_atime_ns, info.st_mtime_ns))
            return True
    return False


class Receiver:
    """A receiver takes an upload in pieces of any size, and keeps each file once it is whole."""

    def __init__(self, path: Path, keep: Callable[[Path, str], None], max_bytes: int) -> None:
        self._path, self._keep = path, keep
        self._bytes_left, self._files_left = max_bytes, MAX_FILES
        self._header, self._written, self._hash = b"", 0, hashlib.sha256()

    def feed(self, data: bytes) -> None:
        """Take the next piece. Raises InvalidArgument."""
        rest = memoryview(data)
        while rest:
            lacking = FILE_HEADER.size - len(self._header)
            self._header, rest = self._header + rest[:lacking], rest[lacking:]
            if len(self._header) < FILE_HEADER.size:
                return
            digest, size, mode = FILE_HEADER.unpack(self._header)
            if size > self._bytes_left or not self._files_left:
                raise InvalidArgument(_TOO_MUCH)
            piece, rest = rest[: size - self._written], rest[size - self._written :]
            self._hash.update(piece)
            self._written += len(piece)
            with closing_fd(os.open(self._path, _APPEND, 0o600)) as file:
                while piece:
                    piece = piece[os.write(file, piece) :]
                if self._written == size:
                    os.fchmod(file, stat.S_IMODE(mode))
            if self._written == size:
                if self._hash.digest() != digest:
                    raise InvalidArgument("a file changed while it was sent: run the command again")
                self._keep(self._path, digest.hex())
                self._bytes_left, self._files_left = self._bytes_left - size, self._files_left - 1
                self._header, self._written, self._hash = b"", 0, hashlib.sha256()

    def end(self) -> None:
        """Raise InvalidArgument if the upload has ended within a file."""
        if self._header:
            raise InvalidArgument("the upload ends within a file: run the command again")
