"""Random changes to a folder, and a capture of it without shoald."""

import asyncio
import contextlib
import errno
import hashlib
import mmap
import os
import random
import shutil
import stat
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster.libc import check, libc
from tests.host.replicated_volumes.nodes import End
from worker.replicated_volumes import archive
from worker.replicated_volumes.capture import changes, index
from worker.replicated_volumes.capture.members import END
from worker.replicated_volumes.capture.reader import Reader
from worker.replicated_volumes.copying.link import Link
from worker.replicated_volumes.copying.pipes import PIECE

NAMES = (b"a", b"a.b", b"a b", b"b", b"-c\n", b"\xff\xfe", "é".encode() + b"x" * 100, b"d-wal")
SEEDS = range(int(os.environ.get("SHOAL_CAPTURE_SEEDS", "3")))
_RENAME_EXCHANGE = 2
ACL = bytes.fromhex(
    "02000000 01000600ffffffff 0200040007000000 04000400ffffffff 10000400ffffffff 20000000ffffffff"
)


def tree(folder):
    """Return all that a restore must keep. A file's first name stands for its inode."""
    found, first = {}, {}
    top = os.fsencode(folder)
    below = sorted(
        os.path.join(at, name) for at, folders, files in os.walk(top) for name in (*folders, *files)
    )
    for path in (top, *below):
        status, content = os.lstat(path), None
        if stat.S_ISREG(status.st_mode):
            with open(path, "rb") as file:
                digest = hashlib.file_digest(file, "md5").hexdigest()
            content = digest, first.setdefault(status.st_ino, path[len(top) :])
        elif stat.S_ISLNK(status.st_mode):
            content = os.readlink(path)
        attributes = {e: os.getxattr(path, e) for e in os.listxattr(path, follow_symlinks=False)}
        found[path[len(top) :]] = status.st_mode, status.st_uid, status.st_mtime_ns, content, attributes
    return found


def settle():
    time.sleep(2 * changes.CTIME_LAG / 1e9)  # until the files' ctimes count as earlier than the capture


def unsupported(folder, **_):
    raise OSError(errno.EXDEV, "as on a Btrfs subvolume")


class Application:
    """It does to a folder what programs do. It keeps some files open and mapped."""

    def __init__(self, folder, seed):
        self.top, self.rng, self.mappings = os.fsencode(folder), random.Random(seed), []

    def close(self):
        while self.mappings:
            self.mappings.pop().close()

    def work(self, steps):
        for _ in range(steps):
            action = self.rng.choice(self.ACTIONS)
            with contextlib.suppress(IndexError, FileExistsError, IsADirectoryError, NotADirectoryError):
                try:
                    action(self)
                except OSError as error:
                    if error.errno not in (errno.EINVAL, errno.ENOTEMPTY):  # a folder can't move into itself
                        raise

    def _all(self, kind):
        paths = [os.path.join(at, e) for at, folders, files in os.walk(self.top) for e in (*folders, *files)]
        return sorted(each for each in paths if kind(os.lstat(each).st_mode))

    def _new(self):
        return os.path.join(self.rng.choice([self.top, *self._all(stat.S_ISDIR)]), self.rng.choice(NAMES))

    def _file(self):
        return self.rng.choice(self._all(stat.S_ISREG))

    def create(self):
        with open(self._new(), "xb") as file:
            file.write(self.rng.randbytes(self.rng.choice((0, 1, 511, 512, 5000, 300_000))))

    def make_folder(self):
        os.mkdir(self._new(), self.rng.choice((0o755, 0o2770)))

    def overwrite_and_keep_the_time(self):
        before = os.stat(path := self._file())
        with open(path, "r+b") as file:
            file.write(self.rng.randbytes(3))
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def make_hole(self):
        with open(self._file(), "r+b") as file:
            file.seek(self.rng.choice((400_000, 700_001)))
            file.write(b"behind a hole")
            file.truncate(self.rng.choice((file.tell(), 900_000)))

    def map_file(self):
        with open(self._file(), "r+b") as file, contextlib.suppress(ValueError):  # it is empty
            self.mappings.append(mmap.mmap(file.fileno(), 1))

    def write_to_mapping(self):
        self.rng.choice(self.mappings)[0] = self.rng.randrange(256)

    def unmap(self):
        self.mappings.pop().close()

    def rename(self):
        os.rename(self.rng.choice(self._all(bool)), self._new())

    def delete(self):
        os.unlink(self.rng.choice(self._all(lambda mode: not stat.S_ISDIR(mode))))

    def delete_folder(self):
        shutil.rmtree(self.rng.choice(self._all(stat.S_ISDIR)[-3:]))

    def replace_by_new_file(self):
        self.rng.choice((self.delete, self.delete_folder))()
        self.create()

    def exchange(self):
        one, other = (self.rng.choice(self._all(stat.S_ISDIR)) for _ in range(2))
        check(libc.renameat2(-1, one, -1, other, _RENAME_EXCHANGE), "exchange")

    def link(self):
        os.link(self._file(), self._new())

    def symlink(self):
        os.symlink(self.rng.choice((b"nowhere", b"n\xffowhere" * 30)), self._new())

    def make_pipe(self):
        os.mkfifo(self._new())

    def change_rights(self):
        path = self.rng.choice([self.top, *self._all(stat.S_ISDIR), *self._all(stat.S_ISREG)])
        os.chown(path, self.rng.choice((0, 70, 3_000_000)), 5)
        name, value = self.rng.choice((("user.a=b%", b"\0\xff"), ("system.posix_acl_access", ACL)))
        os.setxattr(path, name, value)

    ACTIONS = (
        *(create, make_folder) * 3,
        *(overwrite_and_keep_the_time, make_hole, map_file, write_to_mapping, write_to_mapping, unmap),
        *(rename, rename, delete, delete_folder, link, symlink, make_pipe, change_rights),
        *(replace_by_new_file, exchange),
    )


class Server:
    """It does to a data folder what PostgreSQL does. `seen` has each (path, digest) that `base` ever had."""

    def __init__(self, folder, seed):
        self.folder, self.rng, self.seen = folder, random.Random(seed), set()
        self.logs = self.reused = 0
        for name in ("base", "pg_wal"):
            (folder / name).mkdir(parents=True)
        for name in ("PG_VERSION", "postmaster.pid"):
            (folder / name).write_text(name)

    def create_database(self):
        (database := self.folder / "base" / str(len(self.seen))).mkdir()
        for name in range(self.rng.randrange(4)):
            (database / str(name)).write_bytes(self.rng.randbytes(700))
        self.seen |= {(path, content_of(entry)) for path, entry in tree(self.folder / "base").items()}

    def drop_database(self):
        """Delete a folder, and begin files of the log until they have its inode numbers."""
        database = self.rng.choice(sorted((self.folder / "base").iterdir()))
        numbers = {each.stat().st_ino for each in (database, *database.iterdir())}
        shutil.rmtree(database)
        number = 0
        while number < max(numbers):  # a file that the capture has open keeps its number
            self.logs += 1
            (log := self.folder / "pg_wal" / str(self.logs)).write_text(f"log {self.logs}")
            number = log.stat().st_ino
            self.reused += number in numbers


def content_of(entry):
    """Return the digest of a file in a `tree`, or None for a folder."""
    return entry[3] and entry[3][0]


class Night:
    """One capture. `meanwhile` is called between its steps, and now and then within them."""

    def __init__(self, folder, scratch, meanwhile=lambda: None, earlier=None, *, holds=False):
        self._holds, self.held = holds, ()
        self.meanwhile, self.earlier, self._output = meanwhile, earlier, bytearray()
        self.reader = Reader(folder, scratch, self._write, [os.getpid()])
        self.layers, self.index, self.written = [], b"", 0

    def _write(self, data):
        self._output += data
        self.meanwhile()

    def _step(self, step, *arguments, **named):
        self.meanwhile()
        reply = step(*arguments, **named)
        self.layers += [bytes(self._output)] if self._output else []
        self.written += len(self._output)
        self._output.clear()
        return reply

    def after_the_walk(self):
        pass

    def approach(self):
        if not self.reader.is_small:
            found = self._step(self.reader.walk, [self.earlier.index] if self.earlier else [])
            self.held = found.databases if self._holds else ()
            self.after_the_walk()
            self._step(self.reader.second_pass, self.held, [os.getpid()])
        self._step(self.reader.catch_up, self.held, [os.getpid()], is_frozen=False)
        self.meanwhile()

    def moment(self):
        return self.reader.catch_up(self.held, [os.getpid()], is_frozen=True)

    def finish(self, *, is_flat=False):
        """Return the reply of the last layer, and the archive that a restore would get."""
        is_flat = is_flat or self.reader.is_small
        last = self._step(self.reader.finish, {}, is_flat=is_flat)
        if is_flat:
            return last, b"".join(self.layers) + END
        reused = self._step(self.reader.write_index).reused
        self.index = self.layers.pop()
        self.layers[:0] = [self.earlier.layers[at] for at in reused]
        listed = index.layers_in(self.index.partition(b"\n")[0])
        pairs = zip(listed, self.layers, strict=True)
        return last, b"".join(data[a:b] for layer, data in pairs for a, b in layer.current) + END


def capture(folder, scratch, earlier=None, before_the_moment=lambda: None, after_it=lambda: None):
    night = Night(folder, scratch, earlier=earlier)
    try:
        night.approach()
        before_the_moment()
        night.paused = night.moment()
        after_it()
        night.last, night.archive = night.finish()
    finally:
        night.reader.close()
    return night


def unpacked(content: bytes, folder: Path) -> Path:
    """Unpack an archive with the code of imports and restores."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()

    async def unpack():
        queue = asyncio.Queue()
        link = Link(end := End(queue, queue), end)  # it hears what it sends
        for at in range(0, len(content), PIECE):
            await link.send(content[at : at + PIECE])
        await link.end()
        assert await archive.read(link, folder) == ()

    with ThreadPoolExecutor() as pool:  # the caller's thread may have a loop
        pool.submit(asyncio.run, unpack()).result()
    return folder
