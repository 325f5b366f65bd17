"""A layer that was made here: its tar comes again from its files."""

import hashlib
import io
import os
import tarfile
from pathlib import Path

import pytest

from cluster.errors import Conflict
from worker.images.errors import DigestMismatch, InvalidImage
from worker.images.tar.tar_split import describe, whole
from worker.images.tar.unpack import Limits
from worker.images.tar.upper import Upper, tar_of, write_upper


@pytest.fixture
def files(tmp_path: Path) -> Path:
    """A folder with a file of each kind that anybody can make."""
    folder = tmp_path / "files"
    (folder / "a/b").mkdir(parents=True)
    (folder / "a/large").write_bytes(os.urandom(3 << 20))
    (folder / "a/empty").touch()
    (folder / "a/b/link").symlink_to("../large")
    os.link(folder / "a/large", folder / "a/b/other name")
    os.mkfifo(folder / "pipe")
    (folder / ("long" * 30)).write_text("x")
    (folder / "mounted").mkdir()
    (folder / "mounted/inside").write_text("not the image's")
    return folder


def test_the_tar_is_the_same_again(files: Path, tmp_path: Path) -> None:
    tar = io.BytesIO()
    write_upper(Upper(files, frozenset({"/mounted"})), tar)
    made = describe(files, ["/mounted"], tmp_path / "parts", Limits())
    assert made.diff_id == f"sha256:{hashlib.sha256(tar.getvalue()).hexdigest()}"
    assert made.tar_bytes == len(tar.getvalue())
    assert made.size == (3 << 20) + 1
    assert b"".join(whole(files, tmp_path / "parts")) == tar.getvalue()
    assert not (files / "mounted").exists()


def test_the_tar_is_what_tarfile_writes(files: Path) -> None:
    ours, theirs = b"".join(tar_of(Upper(files))), io.BytesIO()
    with tarfile.open(fileobj=io.BytesIO(ours)) as read, tarfile.open(fileobj=theirs, mode="w") as written:
        for member in read:
            written.addfile(member, read.extractfile(member) if member.isreg() else None)
    assert ours == theirs.getvalue()


def test_a_file_that_shrinks_while_it_is_read_is_named(tmp_path: Path) -> None:
    (tmp_path / "log").write_text("long")
    next(pieces := tar_of(Upper(tmp_path)))
    (tmp_path / "log").write_text("")
    with pytest.raises(Conflict, match="/log became shorter"):
        list(pieces)


def test_a_file_that_was_cut_short_is_noticed(files: Path, tmp_path: Path) -> None:
    describe(files, (), tmp_path / "parts", Limits())
    os.truncate(files / "a/large", 1)
    with pytest.raises(DigestMismatch):
        list(whole(files, tmp_path / "parts"))


@pytest.mark.parametrize("limits", [Limits(tar_bytes=1 << 20), Limits(entries=2)])
def test_a_layer_has_bounds(files: Path, tmp_path: Path, limits: Limits) -> None:
    with pytest.raises(InvalidImage, match="more than"):
        describe(files, (), tmp_path / "parts", limits)
