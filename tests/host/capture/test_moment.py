"""A capture has a folder as it was at the moment, whatever happens to it before and after."""

import os
import shutil

import pytest

from cluster.files import closing_fd
from tests.host.capture.folders import (
    SEEDS,
    Application,
    Night,
    Server,
    capture,
    content_of,
    settle,
    tree,
    unpacked,
    unsupported,
)
from worker.replicated_volumes import disk as disks
from worker.replicated_volumes.capture import changes, index, reader, removed
from worker.replicated_volumes.capture.late import LatePaths
from worker.syscalls import inotify_init, inotify_watch, mount

pytestmark = pytest.mark.host
ALL_BUT_READS = 0xFCE


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("way", ["layers", "one archive", "small", "without a watch"])
def test_every_night_is_restored_as_it_was_at_its_moment(disk, tmp_path, monkeypatch, large, way, seed):
    if way == "small":
        monkeypatch.setattr(reader, "SMALL_PATHS", 2000)
    if way == "without a watch":
        monkeypatch.setattr(changes, "Watch", unsupported)
    application, night = Application(disk / "volume", seed), None
    if seed % 2:  # what looks like PostgreSQL is read in a layer of its own, here without a hold
        (disk / "volume/base").mkdir()
        for name in ("PG_VERSION", "postmaster.pid", "base/1"):
            (disk / "volume" / name).write_text(name)
    application.work(150)
    for _ in range(4):
        application.work(10)
        settle()
        earlier = night if night and night.index else None
        night = Night(
            disk / "volume", tmp_path, lambda: application.work(application.rng.random() < 0.2), earlier
        )
        night.after_the_walk = lambda: (application.work(10), settle())
        night.approach()
        application.work(5)
        night.moment()
        expected = tree(disk / "volume")
        application.work(10)
        try:
            last, archive = night.finish(is_flat=way == "one archive")
        except removed.InTheWay:
            assert way == "one archive"
            continue
        finally:
            night.reader.close()
        assert not last.has_changed
        restored = tree(unpacked(archive, tmp_path / "restored"))
        assert list(restored) == list(expected)
        for path, entry in expected.items():
            assert restored[path] == entry, path
    application.close()


@pytest.mark.parametrize("seed", SEEDS[: len(SEEDS) // 2])
@pytest.mark.parametrize("way", ["layers", "one archive", "without a watch"])
def test_a_hold_never_takes_a_new_file_for_a_deleted_one(disk, tmp_path, monkeypatch, large, way, seed):
    """The log repairs `base`, so each path in it may be of any time. It must not be another file."""
    if way == "without a watch":
        monkeypatch.setattr(changes, "Watch", unsupported)
    (disk / "volume/files").mkdir()
    server, application = Server(disk / "volume/pg", seed), Application(disk / "volume/files", seed)
    application.work(40)
    night = None

    def work():
        application.work(3)
        server.create_database()
        server.drop_database()

    for _ in range(3):
        for _ in range(3):
            server.create_database()
        settle()
        at_first, earlier = tree(server.folder / "base"), night if night and night.index else None
        night = Night(
            disk / "volume", tmp_path, lambda: server.rng.random() < 0.03 and work(), earlier, holds=True
        )
        night.approach()
        assert night.held
        reused = server.reused
        work()
        assert server.reused > reused
        night.moment()
        expected, lasting = tree(disk / "volume"), at_first.keys() & tree(server.folder / "base").keys()
        work()
        try:
            last, archive = night.finish(is_flat=way == "one archive")
        except removed.InTheWay:
            assert way == "one archive"
            continue
        finally:
            night.reader.close()
        assert not last.has_changed
        restored = tree(unpacked(archive, tmp_path / "restored"))
        base = tree(tmp_path / "restored/pg/base")
        assert {(path, content_of(entry)) for path, entry in base.items()} - server.seen == set()
        assert lasting - base.keys() == set()
        for path in restored.keys() | expected.keys():
            assert path.startswith(b"/pg/base") or restored.get(path) == expected.get(path), path
    application.close()


def test_a_file_without_a_folder_above_it_is_left_out():
    """A hold hides the change that would have put the two views of `a` right."""
    late = LatePaths()
    for path in (b"a", b"a/b", b"c/d", b"e"):
        late.put(path, index.Row(path, 1), is_whole=True)
    rows = [index.Row(b"", 2, is_directory=True)]
    assert [path for path, _ in late.current(rows)] == [b"", b"a", b"e"]


def uploads(folder, count, first=0):
    for number in range(first, first + count):
        (folder / f"{number % 16:x}").mkdir(exist_ok=True)
        (folder / f"{number % 16:x}" / str(number)).write_bytes(b"%d" % number * 200)
    settle()


def test_the_pause_and_the_room_do_not_grow_with_the_unchanged_files(disk, tmp_path, large):
    folder, work = disk / "volume", []
    for count in (30, 3000):
        uploads(folder, count)
        paused = capture(folder, tmp_path, None, lambda: (folder / "0/0").write_text("changed")).paused
        work.append((paused.paths, paused.size, paused.staged))
    assert work[0] == work[1] == (1, 7, 7)


def test_what_changes_during_a_long_walk_takes_no_room(disk, tmp_path, large):
    uploads(folder := disk / "volume", 20)
    night = Night(folder, tmp_path)
    night.after_the_walk = lambda: uploads(folder, 500)
    night.approach()
    assert night.moment().staged == 0
    assert tree(unpacked(night.finish()[1], tmp_path / "restored")) == tree(folder)
    night.reader.close()


def test_later_nights_read_what_has_changed_and_keep_few_layers(disk, tmp_path, large):
    uploads(folder := disk / "volume", 1000)
    first = night = capture(folder, tmp_path)
    for day in range(1, 25):
        uploads(folder, 10, 1000 * day)
        night = capture(folder, tmp_path, night)
        assert night.written < first.written / 5
        assert len(night.layers) <= index.MAX_LAYERS + 2
    assert tree(unpacked(night.archive, tmp_path / "restored")) == tree(folder)
    for name in "0123456789ab":
        shutil.rmtree(folder / name)
    night = capture(folder, tmp_path, night)
    assert first.layers[0] not in night.layers
    assert tree(unpacked(night.archive, tmp_path / "restored")) == tree(folder)


@pytest.mark.parametrize("changes_again", [False, True])
def test_a_file_without_room_for_a_copy_is_read_in_place(disk, large, changes_again):
    (file := disk / "volume/big").write_bytes(b"x" * (disks.spare(disk) * 2 // 3))

    def write(text):
        with file.open("r+b") as opened:
            opened.write(text)
        settle()

    night = capture(file.parent, disk, None, lambda: write(b"1"), lambda: changes_again and write(b"2"))
    assert night.paused.staged == 0
    assert night.last.has_changed == changes_again
    assert (b"2" if changes_again else b"1") + b"x" * 1000 in night.archive


def test_no_link_leads_a_capture_out_of_its_volume(disk, tmp_path, large):
    (outside := disk / "outside").mkdir()
    (outside / "0").write_text("a secret")
    uploads(folder := disk / "volume", 20)

    def swap():
        (folder / "0/0").write_text("changed")
        (folder / "0").rename(folder / "gone")
        (folder / "0").symlink_to(outside)

    assert b"a secret" not in capture(folder, tmp_path, None, swap).archive


def test_a_file_system_that_is_mounted_in_the_volume_is_of_the_same_moment(disk, tmp_path, large):
    (inner := disk / "volume/inner").mkdir()
    mount("inner", str(inner), "tmpfs", 0)
    (inner / "file").write_text("before")
    settle()
    night = capture(inner.parent, tmp_path, None, lambda: (inner / "file").write_text("at the moment"))
    assert (unpacked(night.archive, tmp_path / "restored") / "inner/file").read_text() == "at the moment"


def test_holes_are_not_read(disk, tmp_path, large):
    with (disk / "volume/sparse").open("wb") as file:
        file.seek(1 << 33)
        file.write(b"end")
    night = capture(disk / "volume", tmp_path)
    with (unpacked(night.archive, tmp_path / "restored") / "sparse").open("rb") as file:
        file.seek(1 << 33)
        assert file.read() == b"end"
    assert len(night.archive) < 20_000


def test_a_list_of_deleted_files_that_was_unpacked_by_hand_deletes_nothing_later(disk, tmp_path, large):
    uploads(folder := disk / "volume", 20)
    (folder / ".shoal-removed").write_bytes(removed._HEADING + b"0/0\0")
    assert (unpacked(capture(folder, tmp_path).archive, tmp_path / "restored") / "0/0").exists()


def test_a_program_that_watches_its_folder_sees_no_change(disk, tmp_path, large):
    uploads(folder := disk / "volume", 3)
    for each in (paths := [folder, *folder.rglob("*")]):
        os.utime(each, (1, 2))
    with closing_fd(inotify_init()) as events:
        inotify_watch(events, str(folder), ALL_BUT_READS)
        assert capture(folder, tmp_path, None, lambda: (folder / "0/0").write_text("new")).paused.staged
        with pytest.raises(BlockingIOError):
            os.read(events, 4096)
    assert {each: each.stat().st_atime for each in paths} == dict.fromkeys(paths, 1)
