"""A node notices what is wrong with its own copy, and needs no free room to store an order."""

import os
import struct
from pathlib import Path

import pytest
from msgspec.structs import replace

from worker.sync_volumes import devices, ext4, slots
from worker.sync_volumes.health import MAX_FAILED_ATTACHES, REST, RESYNC_TIMEOUT, Health, fault
from worker.sync_volumes.status import Observed

MIB = 1 << 20
PAIRED = Observed(disk="uptodate", up=True, connection="connected", peer_disk="uptodate")


def test_a_record_is_overwritten_in_place_and_outlasts_a_torn_write(tmp_path: Path) -> None:
    path = tmp_path / "record"
    path.touch()
    assert slots.read(path) == b""
    slots.write(path, b"1000")
    first = path.stat()
    for record in (b"2000", b"3000", b"4000"):
        slots.write(path, record)
        assert slots.read(path) == record
    assert (path.stat().st_ino, path.stat().st_size) == (first.st_ino, first.st_size)
    path.write_bytes(path.read_bytes().replace(b":4000}", b":4001}"))
    assert slots.read(path) == b"3000"
    slots.write(path, b"5000")
    assert slots.read(path) == b"5000"


def test_holes_are_reserved_again_and_the_data_stays(tmp_path: Path) -> None:
    files = devices.Files(tmp_path)
    files.data.write_bytes(b"mine")
    os.truncate(files.data, MIB)
    files.fill_holes()
    assert files.data.stat().st_blocks * 512 >= MIB
    assert files.data.read_bytes() == b"mine".ljust(MIB, b"\0")


def test_new_metadata_leaves_the_data(tmp_path: Path) -> None:
    files = devices.Files(tmp_path)
    files.data.write_bytes(b"mine")
    assert not files.whole()
    files.blank_metadata()
    assert files.whole() is True
    assert files.data.read_bytes() == b"mine"


def test_deleted_files_are_given_up_only_when_the_twin_has_their_data() -> None:
    health, deleted = Health(), replace(PAIRED, deleted=True)
    alone = replace(deleted, connection="connecting", peer_disk="unknown")
    seen = (alone, deleted, alone, PAIRED)
    assert [health.disk(each) for each in seen] == ["uptodate", "missing", "missing", "uptodate"]


def test_files_that_cannot_be_attached_count_as_failed() -> None:
    health = Health()
    assert health.disk(Observed(disk="unknown")) == "unknown"
    health.failed_attaches = MAX_FAILED_ATTACHES
    assert health.disk(Observed(disk="unknown")) == "failed"


def test_a_disk_rests_between_tries() -> None:
    health = Health()
    assert not health.resting(5)
    health.tried(5)
    assert health.resting(4 + REST) is True
    assert health.resting(5 + REST) is False


def resyncing(left: int) -> Observed:
    return replace(PAIRED, disk="inconsistent", resyncing=True, out_of_sync=left)


def test_a_resync_is_stuck_only_without_progress() -> None:
    health = Health()
    found = [health.stalled(resyncing(left), n * RESYNC_TIMEOUT) for n, left in enumerate((9, 8, 7, 7, 8), 1)]
    assert found == [False, False, False, True, True]
    assert "no progress" in health.setback


def test_the_source_of_a_stuck_resync_is_not_blamed() -> None:
    health, source = Health(), replace(resyncing(9), disk="uptodate", peer_disk="inconsistent")
    assert not any(health.stalled(source, n * RESYNC_TIMEOUT) for n in range(3))


@pytest.mark.parametrize("better", [resyncing(8), PAIRED, Observed()])
def test_a_failed_disk_is_reported_until_a_try_gets_further(better: Observed) -> None:
    health = Health()
    assert health.stalled(replace(PAIRED, disk="inconsistent"), 0)
    for now in (Observed(disk="inconsistent", up=True), resyncing(9), resyncing(9)):
        assert not health.stalled(now, 2 * RESYNC_TIMEOUT)
        assert "disk has failed" in health.setback
    assert health.stalled(better, 2 * RESYNC_TIMEOUT) is False
    assert health.setback == ""


def test_faults_are_told_and_a_resync_is_none() -> None:
    behind = replace(PAIRED, disk="inconsistent")
    assert fault(PAIRED) == fault(replace(behind, resyncing=True)) == ""
    assert "disk has failed" in fault(behind)
    assert "deleted" in fault(replace(PAIRED, deleted=True))
    assert "file system has errors" in fault(replace(PAIRED, damaged=True))


@pytest.mark.parametrize(
    ("magic", "state", "errors", "needed"),
    [
        (0xEF53, 1, 0, False),
        (0xEF53, 0, 0, False),
        (0xEF53, 3, 0, True),
        (0xEF53, 1, 2, True),
        (0, 0, 0, True),
    ],
)
def test_a_crash_alone_needs_no_check(
    tmp_path: Path, magic: int, state: int, errors: int, needed: bool
) -> None:
    image = bytearray(4096)
    struct.pack_into("<HH", image, 1024 + 0x38, magic, state)
    struct.pack_into("<I", image, 1024 + 0x194, errors)
    (tmp_path / "image").write_bytes(image)
    assert ext4.needs_check(str(tmp_path / "image")) is needed
