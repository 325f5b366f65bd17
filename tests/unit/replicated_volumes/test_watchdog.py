"""The watchdog kills at the deadline, whichever shoald has started it."""

import fcntl
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.seams import SECOND
from worker.replicated_volumes import watchdog_process
from worker.replicated_volumes.watchdog import ProcessWatchdog

LATER = 3600 * SECOND


class Node:
    """The files of a node, and a container that is one process."""

    def __init__(self, root: Path, container: "subprocess.Popen[bytes]") -> None:
        self.folder = root / "watchdog"
        self.container, self.group = container, root / "group"
        self.folder.mkdir()
        self.group.mkdir()
        (self.group / "cgroup.procs").write_text(f"{container.pid}\n")
        (self.group / "cgroup.freeze").write_text("1")

    def watchdog(self) -> ProcessWatchdog:
        return ProcessWatchdog(self.folder)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with subprocess.Popen(["sleep", "3600"]) as container:
        made = Node(tmp_path, container)
        yield made
        container.kill()
        (made.folder / "lock").unlink(missing_ok=True)  # which ends the watchdog


def test_it_takes_the_arguments_of_a_shoald_of_0_5_0(node: Node) -> None:
    (node.folder / "kill-data.order").write_text(f"kill 0\n{node.group}\n")
    subprocess.run([sys.executable, watchdog_process.__file__, node.folder, "pidfile", "journal"], check=True)
    assert node.container.wait(60) == -signal.SIGKILL


def test_the_next_shoald_replaces_the_watchdog(node: Node) -> None:
    node.watchdog().arm("kill", "data", time.monotonic_ns() + LATER, [node.group], b"lease")
    with (node.folder / "lock").open() as former:
        assert node.watchdog().resume() == [b"lease"]
        fcntl.flock(former, fcntl.LOCK_EX)  # it has ended
    node.watchdog().arm("kill", "data", 0, [node.group])
    assert node.container.wait(60) == -signal.SIGKILL


def test_the_former_watchdog_goes_on_if_no_other_starts(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.watchdog().arm("kill", "data", time.monotonic_ns() + LATER, [node.group], b"lease")
    monkeypatch.setattr(watchdog_process, "__file__", "/nonexistent")
    assert node.watchdog().resume() == [b"lease"]
    node.watchdog().arm("kill", "data", 0, [node.group])
    assert node.container.wait(60) == -signal.SIGKILL
