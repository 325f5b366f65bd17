"""A copy to a file system without ACLs fails rather than drop one."""

import os
import struct

import pytest

from worker import syscalls
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.storage import copy_files

pytestmark = pytest.mark.host


def test_a_default_acl_is_not_dropped(tmp_path):
    (folder := tmp_path / "source/shared").mkdir(parents=True)
    (target := tmp_path / "target").mkdir()
    syscalls.mount("ramfs", str(target), "ramfs", 0, "")
    try:
        copy_files(folder.parent, target / "plain")
        entries = (struct.pack("<HHi", tag, 7, -1) for tag in (1, 4, 32))  # owner, group, others
        os.setxattr(folder, "system.posix_acl_default", struct.pack("<I", 2) + b"".join(entries))
        with pytest.raises(CopyFailed, match="shared"):
            copy_files(folder.parent, target / "refused")
    finally:
        syscalls.unmount(str(target))
