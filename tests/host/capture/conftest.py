import subprocess

import pytest

from worker.replicated_volumes.capture import changes, reader


@pytest.fixture
def disk(tmp_path):
    """Yield a folder on an ext4 of its own. With one block group, a new file gets the lowest free inode."""
    image, folder = tmp_path / "image", tmp_path / "disk"
    folder.mkdir()
    command = ("mkfs.ext4", "-q", "-m0", "-b4096", "-N20000", image, "128M")
    subprocess.run(command, check=True, capture_output=True)
    subprocess.run(("mount", "-o", "loop", image, folder), check=True)
    (folder / "volume").mkdir()
    yield folder
    subprocess.run(("umount", "--lazy", folder), check=True)


@pytest.fixture
def large(monkeypatch):
    """No volume is small, and a file is quiet as soon as the kernel's clock has ticked."""
    monkeypatch.setattr(reader, "SMALL_PATHS", 0)
    monkeypatch.setattr(changes, "LAG", changes.CTIME_LAG)
