"""What the doctor tries on the real machine, which must be as before afterwards."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from shoal.tools.doctor import trials
from shoal.tools.doctor.kernel import TRIALS
from shoal.tools.doctor.trials import leftovers

pytestmark = pytest.mark.host

OLD_CONMON = """#!/bin/sh
case "$*" in *--full-attach*) echo 'conmon: unknown option --full-attach' >&2; exit 1;; esac
"""


def state() -> dict[str, object]:
    """What trials could leave behind."""
    return {
        "links": set(os.listdir("/sys/class/net")),
        "mounts": Path("/proc/self/mountinfo").read_text(),
        "groups": {path for path in Path("/sys/fs/cgroup").glob("*/shoal-doctor*")},
        "folders": {*Path("/run").glob("shoal-doctor*"), *Path("/run/wireguard").glob("*")},
    }


@pytest.mark.alone
def test_trials_find_what_the_playground_uses_and_leave_nothing_behind(tmp_path: Path) -> None:
    before = state()
    found, untried = trials.run(TRIALS, tmp_path / "not" / "there" / "yet")
    assert untried == ""
    assert found.keys() == set(TRIALS)
    needed = ("overlayfs", "container", "packet rules", "service addresses", "vxlan", "published ports")
    assert {name: found[name] for name in needed} == dict.fromkeys(needed, "")
    assert state() == before
    assert not list(tmp_path.iterdir())


def test_a_data_root_that_overlayfs_cannot_write_to_is_told() -> None:
    """As in a container whose own root is an overlay, or on a file system without extended attributes."""
    found, _ = trials.run(("overlayfs",), Path("/proc"))
    assert found["overlayfs"]


def test_a_conmon_that_is_too_old_is_told_in_its_own_words(tmp_path: Path) -> None:
    old = tmp_path / "conmon"
    old.write_text(OLD_CONMON)
    old.chmod(0o755)
    code = (
        "import sys; from pathlib import Path; from shoal.tools.doctor import trials;"
        "print(trials.run(('container',), Path(sys.argv[1]))[0]['container'])"
    )
    script = 'mount --bind "$0" "$(command -v conmon)" && exec "$@"'
    command = ["unshare", "--mount", "sh", "-c", script, str(old), sys.executable, "-c", code, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    assert "unknown option --full-attach" in done.stdout


def test_what_takes_too_long_counts_as_not_tried(tmp_path: Path) -> None:
    found, untried = trials.run(("overlayfs",), tmp_path, seconds=1.0)
    assert found == {}
    assert untried


def test_what_a_killed_trial_left_is_removed_by_a_later_one(tmp_path: Path) -> None:
    old, new = tmp_path / f".{leftovers.NAME}old", tmp_path / f".{leftovers.NAME}new"
    group = Path("/sys/fs/cgroup/pids") if Path("/sys/fs/cgroup/pids").is_dir() else Path("/sys/fs/cgroup")
    run = Path(f"/run/{leftovers.NAME}killed")
    for path in (old, new, run, group / run.name):
        path.mkdir()
    (old / "upper").mkdir()
    for path in (old, run):
        os.utime(path, (0, 0))
    trials.run(("macvlan",), tmp_path / "data")
    assert list(tmp_path.iterdir()) == [new]
    assert not run.exists()
    assert not (group / run.name).exists()
