"""A large file of a copy is patched in place, and only from the volume's own file."""

import os
import shutil

import pytest

from worker.replicated_volumes.copying.patching import MIN_SIZE, prepare


@pytest.fixture
def folders(tmp_path):
    (tmp_path / "source").mkdir()
    (tmp_path / "source/file").write_bytes(b"a" * 2 * MIN_SIZE)
    return tmp_path / "source", shutil.copytree(tmp_path / "source", tmp_path / "copy")


@pytest.mark.parametrize("size", [10, 2 * MIN_SIZE, 3 * MIN_SIZE + 1])
def test_a_changed_file_gets_the_content_and_time_of_its_source(folders, size):
    source, copy = (each / "file" for each in folders)
    source.write_bytes(b"a" * (size - 1) + b"b")
    prepare(*folders, {b"file": 1}, {b"file": 2})
    assert (copy.read_bytes(), copy.stat().st_mtime_ns) == (source.read_bytes(), source.stat().st_mtime_ns)


@pytest.mark.parametrize("trouble", ["symbolic link", "hard link", "gone"])
def test_what_is_no_plain_pair_of_files_is_left_to_rsync(folders, tmp_path, trouble):
    source, copy = (each / "file" for each in folders)
    time = copy.stat().st_mtime_ns
    source.write_bytes(b"b" * MIN_SIZE)
    if trouble == "hard link":
        os.link(copy, copy.with_name("same"))
    else:
        source.rename(tmp_path / "elsewhere")
    if trouble == "symbolic link":
        source.symlink_to(tmp_path / "elsewhere")
    prepare(*folders, {b"file": 1}, {b"file": 2})
    assert copy.read_bytes()[:1] == b"a"
    assert copy.stat().st_mtime_ns < time
