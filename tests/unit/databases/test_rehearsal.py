"""The script around a rehearsed load passes the load's input and result on, and watches the disk."""

import os
import subprocess

from cluster.databases.scripts import REFUSED, REHEARSE


def rehearse(folder, load):
    (folder / "free").write_text("2000000")
    (folder / "df").write_text('#!/bin/sh\necho head; echo "disk 1 1 $(cat free) 1% /"\n')
    (folder / "df").chmod(0o755)
    environment = {"PATH": f"{folder}:{os.environ['PATH']}"}
    command = ["sh", "-c", REHEARSE, "sh", load]
    return subprocess.run(command, input=b"dump", cwd=folder, env=environment, timeout=30).returncode


def test_the_load_gets_the_dump_and_decides_the_result(tmp_path):
    assert rehearse(tmp_path, 'test "$(cat)" = dump') == 0
    assert rehearse(tmp_path, "exit 3") == 3


def test_a_load_that_fills_the_disk_is_given_up(tmp_path):
    filling = "echo 500000 >next; mv next free; while kill -0 $PPID 2>/dev/null; do sleep 0.1; done"
    assert rehearse(tmp_path, filling) == REFUSED
