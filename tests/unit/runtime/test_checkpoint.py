"""Checkpoints as files: which count, what CRIU is told, and its image of control groups."""

import os
import subprocess
from pathlib import Path

import pytest

from worker.runtime.checkpoint import (
    FILES,
    CheckpointMetadata,
    criu_errors,
    exists,
    external_mounts,
    finishing_script,
    metadata_of,
    names,
    remove,
    unpack_files,
)
from worker.runtime.mounts.mountinfo import parse
from worker.runtime.restore import with_cgroup

MOUNTS = """\
927 651 0:227 / / rw,relatime - overlay overlay rw
928 927 0:230 / /proc rw,nosuid - proc proc rw
934 932 0:37 /shoal/1/2 /sys/fs/cgroup/pids ro - cgroup cgroup rw,pids
935 932 0:39 / /sys/fs/cgroup ro - cgroup2 cgroup2 rw
944 927 0:201 /bundles/etc/hosts /etc/hosts rw - tmpfs tmpfs rw
945 927 254:0 /srv /data rw - ext4 /dev/vda rw
948 928 0:6 /null /proc/keys ro - devtmpfs devtmpfs rw
952 928 0:230 /bus /proc/bus ro - proc proc rw
"""
LOG = """\
(00.1) Error (criu/util.c:1533): rlimit: Can't setup RLIMIT_NOFILE for self: Operation not permitted
(00.2) Warn  (criu/fsnotify.c:281): fsnotify: Handle 0xd2:0x479 cannot be opened
(00.3) Error (criu/mount.c:753): mnt: 941:./srv doesn't have a proper root mount
(00.4) Error (criu/cr-dump.c:2111): Dumping FAILED.
"""


def test_what_comes_from_the_node_is_named_to_criu() -> None:
    assert external_mounts(parse(MOUNTS), [944, 945]) == [
        ("/sys/fs/cgroup/pids", "/sys/fs/cgroup/pids"),
        ("/etc/hosts", "/etc/hosts"),
        ("/data", "/data"),
        ("/proc/keys", "/dev/null"),
    ]


def test_the_reason_in_a_log() -> None:
    assert criu_errors(LOG) == "mnt: 941:./srv doesn't have a proper root mount"
    assert criu_errors("") == ""


def finish(script: Path, action: str) -> int:
    return subprocess.run([script], env={**os.environ, "CRTOOLS_SCRIPT_ACTION": action}).returncode


def test_a_checkpoint_has_its_name_when_it_is_whole(tmp_path: Path) -> None:
    unfinished, checkpoint, upper = tmp_path / ".k1.unfinished", tmp_path / "k1", tmp_path / "it's upper"
    (upper / "etc").mkdir(parents=True)
    (upper / "etc" / "motd").write_text("changed")
    unfinished.mkdir()
    (unfinished / "inventory.img").touch()
    script = tmp_path / "finish"
    script.write_text(finishing_script(unfinished, checkpoint, upper))
    script.chmod(0o700)
    assert finish(script, "pre-dump") == 0
    assert names(tmp_path) == []  # a hidden one is none
    assert finish(script, "post-dump") == 0
    assert names(tmp_path) == ["k1"]
    assert exists(checkpoint)
    assert metadata_of(checkpoint) == CheckpointMetadata()  # as one of another engine's
    other = tmp_path / "other"
    other.mkdir()
    unpack_files(checkpoint, other)
    assert (other / "etc" / "motd").read_text() == "changed"


def test_a_checkpoint_that_can_not_be_finished_has_no_name(tmp_path: Path) -> None:
    unfinished, checkpoint = tmp_path / ".k1.unfinished", tmp_path / "k1"
    unfinished.mkdir()
    (unfinished / "inventory.img").touch()
    script = tmp_path / "finish"
    script.write_text(finishing_script(unfinished, checkpoint, tmp_path / "none"))
    script.chmod(0o700)
    assert finish(script, "post-dump") != 0  # by which CRIU knows that the processes are to go on
    assert not checkpoint.exists()
    assert not (checkpoint / FILES).exists()


def test_a_removal_cut_short_leaves_no_checkpoint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    checkpoint = tmp_path / "k1"
    checkpoint.mkdir()
    (checkpoint / "inventory.img").touch()

    def cut_short(path: Path) -> None:
        if path.exists():
            raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr("worker.runtime.rootfs.remove_tree", cut_short)
        with pytest.raises(KeyboardInterrupt):
            remove(checkpoint)
    assert names(tmp_path) == []
    checkpoint.mkdir()  # another of that name
    remove(checkpoint)
    assert list(tmp_path.iterdir()) == []


def field(number: int, value: bytes) -> bytes:
    """A field of Protocol Buffers that is delimited by its length, which needs two bytes from 128 on."""
    size = len(value)
    length = bytes([size]) if size < 128 else bytes([size & 127 | 128, size >> 7])
    return bytes([number << 3 | 2]) + length + value


def cgroup_image(path: bytes) -> bytes:
    """As CRIU writes it: magic numbers, size, sets with their paths, and directories without a slash."""
    member = field(1, b"pids") + field(2, b"/" + path) + bytes([3 << 3, 84])
    one_set = bytes([1 << 3, 2]) + field(2, member)
    properties = field(3, field(1, b"pids.max") + field(2, b"max"))
    controller = field(1, b"pids") + field(2, field(1, path) + properties)
    entry = field(1, one_set) + field(2, controller)
    return b"\x19CVT0383" + len(entry).to_bytes(4, "little") + entry


def test_a_container_gets_its_own_control_group() -> None:
    short, long = b"shoal/1/a", b"shoal/" + b"2" * 150 + b"/b"
    assert with_cgroup(cgroup_image(short), b"/" + short, b"/" + long) == cgroup_image(long)
    assert with_cgroup(cgroup_image(long), b"/" + long, b"/" + short) == cgroup_image(short)
    assert with_cgroup(cgroup_image(short), b"/other", b"/x") == cgroup_image(short)
