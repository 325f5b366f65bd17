"""Has a release back up a cluster of two nodes, and keeps the restic repository in `state/`.

Run it as root when a release is added: `python -m tests.stored.record_repository RELEASE`.
"""

import shutil
import sys
import tempfile
from pathlib import Path

from tests.stored.record_state import STATE
from tests.support import namesakes
from tests.support.images import build_image
from tests.support.releases import released_playground
from tests.support.restic_keys import lower_key_cost


def record(release: str, scratch: Path) -> None:
    """Keep the repository, and the ids of the nodes. Its passphrase guards nothing else."""
    repository, passphrase = scratch / "repository", scratch / "pass"
    passphrase.write_text(namesakes.PASSPHRASE)
    stack = f"of-{release}"
    with released_playground(release, hosts=2, managers=1) as old:
        old.load(build_image(scratch))
        namesakes.rename(old, *namesakes.HOSTS)
        for host in namesakes.HOSTS:  # the earliest versions read the hostname only at their start
            old.playground.restart_daemon(host)
        old.close()
        namesakes.await_namesakes(old)
        namesakes.deploy(old, old.old_shoal, stack, scratch / "project")
        namesakes.run_in(old, f"{stack}_app", f"echo {namesakes.EDITED} > /config/users")
        old.old_shoal("backup", "setup", str(repository), "--passphrase-file", str(passphrase))
        old.old_shoal("backup", "now")
        (STATE / release / "nodes").write_text("\n".join([*namesakes.node_ids(old), ""]))
    lower_key_cost(repository, namesakes.PASSPHRASE)
    (repository / "shoal-reserve").unlink(missing_ok=True)  # it only holds disk space
    shutil.make_archive(str(STATE / release / "repository"), "gztar", repository)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        record(sys.argv[1], Path(folder))
