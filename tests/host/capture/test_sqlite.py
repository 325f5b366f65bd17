"""A large SQLite file is captured while it changes, by work that grows with the changes alone."""

import errno
import mmap
import os
import random
import shutil
import sqlite3
import subprocess
from contextlib import closing

import pytest

from tests.host.capture.folders import SEEDS, Night, capture, settle, tree, unpacked, unsupported
from worker.replicated_volumes import disk as disks
from worker.replicated_volumes.capture import changes, sqlite_files, tracepoints

pytestmark = pytest.mark.host
MODES = ("wal", "delete", "truncate", "persist")


@pytest.fixture(autouse=True)
def every_file_is_large(large, monkeypatch):
    monkeypatch.setattr(sqlite_files, "MIN_BYTES", 1)


class Notes:
    """An application with one SQLite file. `committed` has the rows that a restore must have."""

    def __init__(self, file, mode, seed=0, rows=300, page_size=4096):
        self.file, self.mode, self.rng, self._connection = file, mode, random.Random(seed), None
        self.page_size, self.rows = page_size, rows
        self.sql("CREATE TABLE notes (id INTEGER PRIMARY KEY, text)")
        self.sql("BEGIN")
        for number in range(rows):
            self.sql("INSERT INTO notes VALUES (?, ?)", number, self.rng.randbytes(1500))
        self.close()

    def sql(self, statement, *values):
        if self._connection is None:
            self._connection = sqlite3.connect(self.file, isolation_level=None)
            synchronous = self.rng.choice(("OFF", "NORMAL"))  # their journals differ
            settings = f"page_size={self.page_size} auto_vacuum=FULL journal_mode={self.mode} cache_size=2"
            for (
                each
            ) in f"{settings} synchronous={synchronous} wal_autocheckpoint=5 mmap_size=9999999".split():
                self._connection.execute(f"PRAGMA {each}").fetchall()
        return self._connection.execute(statement, values).fetchall()

    def work(self, steps):
        for _ in range(steps):
            self.rng.choice(self.ACTIONS)(self)

    @property
    def committed(self):
        is_pending = self._connection is not None and self._connection.in_transaction
        return self._before if is_pending else self._all()

    def _all(self):
        return self.sql("SELECT * FROM notes")

    def update(self):
        self.sql("REPLACE INTO notes VALUES (?, ?)", self.rng.randrange(self.rows), self.rng.randbytes(1500))

    def grow(self):
        self.sql("INSERT INTO notes VALUES (NULL, ?)", self.rng.randbytes(20_000))

    def shrink(self):
        self.sql("DELETE FROM notes WHERE id > (SELECT max(id) - 8 FROM notes)")

    def begin(self):
        """Leave a transaction open that is too large for the cache, so that it writes to the file."""
        self.commit()
        self._before = self._all()
        self.sql("BEGIN")
        self.sql("UPDATE notes SET text = ? WHERE id % 7 = 0", self.rng.randbytes(1600))

    def commit(self):
        if self._connection is not None:
            self._connection.commit()

    def checkpoint(self):
        self.commit()
        self.sql("PRAGMA wal_checkpoint(TRUNCATE)")

    def vacuum(self):
        self.commit()
        self.sql("VACUUM")

    def close(self):
        self.commit()
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def swap(self):
        self.commit()
        self.sql("VACUUM INTO ?", str(self.file.with_name("new")))
        self.close()
        self.file.with_name("new").replace(self.file)

    ACTIONS = (*(update, update, grow, shrink, begin, checkpoint, close) * 4, vacuum, swap)


def refused(*_):
    raise OSError(errno.EPERM, "as under the kernel's lockdown")


@pytest.mark.parametrize("seed", SEEDS[: len(SEEDS) // 3])
@pytest.mark.parametrize("mode", MODES)
def test_a_busy_file_is_restored_as_it_was_at_the_moment(disk, tmp_path, monkeypatch, mode, seed):
    notes = Notes(disk / "volume/notes.db", mode, seed, page_size=(4096, 512, 65536)[seed % 3])
    night = None
    for way in ("layers", "one archive", "without a trace", "without a watch"):
        if way == "without a trace":
            monkeypatch.setattr(sqlite_files, "WriteTrace", refused)
        if way == "without a watch":
            monkeypatch.setattr(changes, "Watch", unsupported)
        notes.work(3)
        settle()
        earlier = night if night and night.index and way != "one archive" else None
        night = Night(disk / "volume", tmp_path, lambda: notes.work(notes.rng.randrange(2)), earlier)
        with closing(night.reader):
            night.approach()
            notes.work(3)
            night.moment()
            expected, rows = tree(disk / "volume"), notes.committed
            notes.work(3)
            last, archive = night.finish(is_flat=way == "one archive")
        assert not last.has_changed
        assert tree(unpacked(archive, tmp_path / "restored")) == expected, way
        # After plain tar, SQLite repairs the file.
        shutil.rmtree(by_hand := tmp_path / "by hand", ignore_errors=True)
        by_hand.mkdir()
        subprocess.run(("tar", "-xC", by_hand), input=archive, check=True, capture_output=True)
        for folder in (tmp_path / "restored", by_hand):
            with closing(sqlite3.connect(folder / "notes.db")) as database:
                assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)], way
                assert database.execute("SELECT * FROM notes").fetchall() == rows, way
    notes.close()


@pytest.mark.parametrize("mode", ["wal", "delete"])
def test_the_pause_and_the_room_do_not_grow_with_the_file(disk, tmp_path, mode):
    notes, night = Notes(disk / "volume/notes.db", mode, rows=4000), None

    def work():
        for _ in range(3):
            notes.update()
            notes.checkpoint()
            notes.close()
        notes.checkpoint()

    for _ in ("the file is read", "the file is read again", "the file is open, and is in an earlier layer"):
        settle()
        if night and night.earlier:
            night = capture(disk / "volume", tmp_path, night)
        night = capture(disk / "volume", tmp_path, night, work)
        assert night.paused.size < 100_000 < notes.file.stat().st_size / 50
        assert night.paused.staged < 100_000
        assert tree(unpacked(night.archive, tmp_path / "restored")) == tree(disk / "volume")
    assert night.written < 200_000
    notes.close()


def through_a_mapping(file):
    with mmap.mmap(file.fileno(), 0) as mapping:
        mapping[70_000] ^= 1


def directly(file):
    with mmap.mmap(-1, 4096) as aligned, open(os.open(file.name, os.O_WRONLY | os.O_DIRECT), "wb") as direct:
        os.pwrite(direct.fileno(), aligned, 40960)


def by_a_hole(file):
    subprocess.run(("fallocate", "--punch-hole", "--offset=70000", "--length=100", file.name), check=True)


def by_truncation(file):
    size = os.fstat(file.fileno()).st_size
    file.truncate(70_000)
    file.truncate(size)


def beyond_the_ring(file):
    for _ in range(500):
        os.pwrite(file.fileno(), b"often", 50_000)
    os.pwrite(file.fileno(), b"once", 70_000)


def through_another_name(file):
    os.link(file.name, other := f"{file.name}.other")
    with open(other, "r+b") as opened:
        os.pwrite(opened.fileno(), b"other", 70_000)
    os.unlink(other)


def its_rights(file):
    os.fchmod(file.fileno(), 0o600)


def test_changes_that_are_not_sqlites_are_not_missed(disk, tmp_path, monkeypatch):
    monkeypatch.setattr(tracepoints, "RING_BYTES", max(16 << 10, mmap.PAGESIZE))
    notes = Notes(disk / "volume/notes.db", "delete")
    content = notes.file.read_bytes()

    def check(change):
        def work():
            os.pwrite(file.fileno(), b"a write that the kernel reports", 30_000)
            change(file)

        os.pwrite(file.fileno(), content, 0)
        archive = capture(disk / "volume", tmp_path, None, work).archive
        assert tree(unpacked(archive, tmp_path / "restored")) == tree(disk / "volume"), change

    with notes.file.open("r+b") as file:
        for each in (
            through_a_mapping,
            directly,
            by_a_hole,
            by_truncation,
            beyond_the_ring,
            through_another_name,
            its_rights,
        ):
            check(each)
        with mmap.mmap(file.fileno(), 0) as older_than_the_capture:
            check(lambda _: older_than_the_capture.__setitem__(70_000, content[70_000] ^ 1))


def test_pages_without_room_are_not_taken_for_saved(disk, tmp_path, monkeypatch):
    notes = Notes(disk / "volume/notes.db", "delete")
    monkeypatch.setattr(disks, "spare", lambda folder: 0)
    night = capture(disk / "volume", tmp_path, None, notes.update, lambda: (settle(), notes.update()))
    notes.close()
    assert night.last.has_changed
