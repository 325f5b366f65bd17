"""The kernel's own rules for handing controllers on, with whichever controller cgroup2 has here."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from worker.runtime.resources.cgroups import Cgroups
from worker.runtime.resources.controllers import ROOT, Hierarchy, delegate

pytestmark = pytest.mark.host

MOUNT = ROOT if (ROOT / "cgroup.controllers").exists() else ROOT / "unified"
INSIDE = """
import json, os, sys
from pathlib import Path
from worker import syscalls
from worker.runtime.resources.controllers import Hierarchy, delegate

syscalls.unshare(0x02000000 | syscalls.CLONE_NEWNS)  # CLONE_NEWCGROUP
syscalls.mount("", "/", "", syscalls.MS_REC | syscalls.MS_SLAVE)
syscalls.mount("cgroup2", "/mnt", "cgroup2", 0)
found = delegate(Hierarchy(Path("/mnt")), "/shoal/abc", init="/")
print(json.dumps({"enabled": sorted(found.enabled), "mine": Path("/proc/self/cgroup").read_text()}))
"""


@pytest.fixture
def group() -> Iterator[Path]:
    """A control group that hands nothing on, as a container's."""
    if not (MOUNT / "cgroup.controllers").read_text().split():
        pytest.skip("cgroup2 has no controller here")
    group = MOUNT / f"shoal-tests-{os.getpid()}"
    delegate(Hierarchy(MOUNT), group.name)
    container = group / "container"
    container.mkdir()
    yield container
    for directory, _, _ in os.walk(group, topdown=False):
        os.rmdir(directory)


def test_a_process_in_a_containers_root_group_gets_out_of_the_way(group: Path) -> None:
    code = f"import os; open({str(group / 'cgroup.procs')!r}, 'w').write('0')\n{INSIDE}"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    assert found["enabled"] == sorted((group / "cgroup.controllers").read_text().split()) != []
    assert "0::/init" in found["mine"].splitlines()


def test_nobody_takes_away_a_controller_that_a_group_below_hands_on(group: Path) -> None:
    """As systemd tries to at each reload."""
    tree = Hierarchy(group.parent)
    delegate(tree, "container", init="/init.scope")
    for controller in (group / "cgroup.controllers").read_text().split():
        assert tree.write("", "cgroup.subtree_control", f"-{controller}") is not None
    assert (group / "cgroup.subtree_control").read_text() == (group / "cgroup.controllers").read_text()


def test_a_group_goes_with_what_still_runs_in_it() -> None:
    """A container's last processes may take a moment to end, or be none of its first one's."""
    groups, path = Cgroups(True, (MOUNT,)), f"/shoal-tests-{os.getpid()}"
    (directory,) = groups.directories(path)
    directory.mkdir()
    with subprocess.Popen(["sleep", "1000"]) as process:
        (directory / "cgroup.procs").write_text(str(process.pid))
        groups.remove(path)
        assert process.wait(10) == -signal.SIGKILL
    assert not directory.exists()
