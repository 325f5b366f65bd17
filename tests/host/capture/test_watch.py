"""A watch survives what busy applications do. Without it, a pause lasts as long as a walk of all files."""

import ctypes
import errno
import os
import socket
import subprocess
import sys
from contextlib import closing

import pytest

from worker.replicated_volumes.capture import watch
from worker.replicated_volumes.capture.watch import Change, Watch

pytestmark = pytest.mark.host

_TEMPORARY_FILES = """
import os
for _ in range(10_000):
    os.mkdir("tmp")
    open("tmp/file", "w").close()
    os.unlink("tmp/file")
    os.rmdir("tmp")
"""


def test_a_neighbour_that_reuses_inodes_all_the_time_does_not_end_the_watch(disk):
    with closing(Watch(disk / "volume", with_links=True)) as watching:
        with subprocess.Popen([sys.executable, "-c", _TEMPORARY_FILES], cwd=disk) as neighbour:
            while neighbour.poll() is None:
                assert watching.take() == {}
        assert neighbour.returncode == 0
        (disk / "volume/new").touch()
        assert watching.take()[b"new"] is Change.REPLACED


@pytest.mark.parametrize(("failures", "is_lost"), [(2, False), (1000, True)])
def test_a_lack_of_memory_is_never_taken_for_a_deleted_folder(disk, monkeypatch, failures, is_lost):
    real, left = watch.libc.open_by_handle_at, iter(range(failures))

    def failing(*arguments):
        if next(left, None) is None:
            return real(*arguments)
        ctypes.set_errno(errno.ENOMEM)
        return -1

    monkeypatch.setattr(watch.libc, "open_by_handle_at", failing)
    monkeypatch.setattr(watch, "_REUSE_PAUSES", (0, 0, 0))
    with closing(Watch(disk / "volume")) as watching:
        (disk / "volume/new").touch()
        assert watching.take() == (None if is_lost else {b"new": Change.REPLACED, b"": Change.MODIFIED})


def test_a_descriptor_that_becomes_a_socket_while_it_is_examined_is_no_error(disk, monkeypatch):
    real = watch.libc.statx
    with (
        open(disk / "volume/closed", "wb") as closed,
        open(disk / "volume/open", "wb"),
        socket.socket() as connection,
        closing(Watch(disk / "volume")) as watching,
    ):

        def statx_then_reuse(folder, link, *rest):
            result = real(folder, link, *rest)
            if link.endswith(b"/fd/%d" % closed.fileno()):
                os.dup2(connection.fileno(), closed.fileno())
            return result

        monkeypatch.setattr(watch.libc, "statx", statx_then_reuse)
        assert watching.in_use([os.getpid()]) == {b"open": Change.OPEN}
