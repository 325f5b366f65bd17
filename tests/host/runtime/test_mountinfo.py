"""What is mounted here, told by the kernel."""

import os
import subprocess
from pathlib import Path

import pytest

from worker.host_support import backing_filesystem
from worker.runtime.mounts.mountinfo import is_mount_point

pytestmark = pytest.mark.host


def test_a_mount_whose_name_is_no_utf8_is_one_like_others(tmp_path: Path) -> None:
    place = Path(os.fsdecode(os.fsencode(tmp_path) + b"/B\xfcro"))
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", place], check=True)
    try:
        assert is_mount_point(place)
        assert backing_filesystem(place) == "tmpfs"
    finally:
        subprocess.run(["umount", place], check=True)
