"""File capabilities, which root alone may give, on their way out of containers and into images."""

import io
import os
import struct
import tarfile
from pathlib import Path

import pytest

from worker.containers import archive
from worker.containers.archive import Extraction
from worker.images.tar.unpack import unpack_layer
from worker.images.tar.upper import Upper, write_upper
from worker.runtime import rootfs

pytestmark = pytest.mark.host
NET_RAW = struct.pack(
    "<IIIII", 0x02000001, 1 << 13, 0, 0, 0
)  # vfs_cap_data of <linux/capability.h>, effective


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (home := tmp_path / "root").mkdir()
    (home / "ping").write_bytes(b"#!")
    os.chown(home / "ping", 12, 34)
    os.setxattr(home / "ping", "security.capability", NET_RAW)
    return home


def assert_kept(program: Path) -> None:
    assert os.getxattr(program, "security.capability") == NET_RAW
    assert (program.stat().st_uid, program.stat().st_gid) == (12, 34)


def test_docker_cp_keeps_them(home: Path) -> None:
    written = bytearray()
    (home / "there").mkdir()
    with rootfs.opened(home) as root:
        archive.write_tar(root, "/ping", written.extend)
        archive.extract(root, "/there", io.BytesIO(bytes(written)).read, Extraction())
    assert_kept(home / "there" / "ping")


def test_docker_commit_keeps_them(home: Path, tmp_path: Path) -> None:
    layer = io.BytesIO()
    write_upper(Upper(home), layer)
    layer.seek(0)
    (tmp_path / "image").mkdir()
    unpack_layer(layer, tmp_path / "image")
    assert_kept(tmp_path / "image" / "ping")


def test_docker_export_keeps_them(home: Path) -> None:
    written = bytearray()
    with rootfs.opened(home) as root:
        archive.write_tree(root, written.extend)
    with tarfile.open(fileobj=io.BytesIO(bytes(written))) as tar:
        assert "SCHILY.xattr.security.capability" in tar.getmember("ping").pax_headers
