"""Has each release write a manager's state and a backup into `state/`.

Run it as root when a release is added: `python -m tests.stored.record_state RELEASE`.
"""

import shutil
import sys
import tempfile
from pathlib import Path

from tests.support import released_state
from tests.support.images import build_image
from tests.support.releases import released_playground

STATE = Path(__file__).with_name("state")


def record(release: str, scratch: Path) -> None:
    """Fill a cluster of one host, and keep its backup and its Raft files. Their keys guard nothing else."""
    with released_playground(release, hosts=1, managers=1) as old:
        old.load(build_image(scratch))
        released_state.fill(old)
        released_state.back_up(old, backup := scratch / "backup")
        old.playground.stop_daemon("host1")
        raft = old.playground.host("host1").data / "swarm/raft"
        shutil.copytree(raft, STATE / release / "raft", ignore=shutil.ignore_patterns("reserve"))
        shutil.copyfile(backup, STATE / release / "backup")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        record(sys.argv[1], Path(folder))
