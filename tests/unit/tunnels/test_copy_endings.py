"""A copy keeps the times of links, and ends with 1 on a full disk."""

import subprocess
import sys
import tarfile

from tests.unit.tunnels.tars import tar_of, unpacked

FULL = """
import sys
from shoal.cli import main
def fail(**_):
    sys.stdout.buffer.write(b"tar")
    raise main.ShoalError("no space")
main.shoal.main = fail
main.main()
"""


def test_a_link_gets_its_time_and_its_target_does_not(tmp_path):
    (outside := tmp_path / "outside").touch()
    unpacked(tar_of(("top", tarfile.SYMTYPE, str(outside))), tmp_path / "link")
    assert (tmp_path / "link").lstat().st_mtime == 0
    assert outside.stat().st_mtime > 0


def test_unwritable_output_does_not_change_the_exit_code(monkeypatch):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    with open("/dev/full", "wb") as full:
        done = subprocess.run([sys.executable, "-c", FULL], stdout=full, stderr=subprocess.PIPE, check=False)
    assert (done.returncode, done.stderr) == (1, b"shoal: no space\n")
