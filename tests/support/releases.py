"""The code of earlier releases comes from git's history, and runs on a playground's hosts beside today's."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cluster.objects.formats import Format
from shoal.tools.install.collisions import PACKAGES
from tests.support.cluster import Cluster, eventually, playground

RELEASES = ("d44a6e9", "4b1d2732", "d3b3c1fd", "179984be", "415ecba35", "9285ce948")
"""The released commits, the oldest first. Each release has its own format, which names its version."""
FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH = RELEASES
EARLY_FOURTH, EARLY_FIFTH = "54f37b9a", "d36179e8"
"""These ancestors of FOURTH and FIFTH call themselves 0.3.0 and 0.4.0. The first differs from FOURTH only in
that number. The second, unlike FIFTH, neither announces nor stores a restart of shoald."""
FORMATS = {release: Format(number) for number, release in enumerate(RELEASES, 1)}
FORMATS |= {EARLY_FOURTH: Format.FOURTH, EARLY_FIFTH: Format.FIFTH}
VERSIONS = {release: format.release.split()[0] for release, format in FORMATS.items()}
VERSIONS |= {FOURTH: "0.4.0.dev0", FIFTH: "0.5.0.dev0"}  # released after the next version's number was set
RECORDED_BY = {release: release for release in RELEASES} | {FOURTH: EARLY_FOURTH, FIFTH: EARLY_FIFTH}
"""For each release, the commit that wrote its data in tests/stored/state."""
CACHE = Path("/var/cache/shoal/releases")

_ROOT = Path(__file__).parents[2]
_METADATA = "Metadata-Version: 2.1\nName: shoal\nVersion: {}\n"
_DAEMON = """#!/bin/sh
if [ ! -e {folder}/upgraded-$(hostname) ]; then export PYTHONPATH={code}
elif [ -s {folder}/upgraded-$(hostname) ]; then export PYTHONPATH=$(cat {folder}/upgraded-$(hostname)); fi
exec {python} -P -c 'import sys; sys.argv[0] = "shoald"
from shoal.daemon.main import main; sys.exit(main())' "$@"
"""


def since(release: str) -> tuple[str, ...]:
    """Return the commits that have a release's format or a later one."""
    return tuple(each for each, format in FORMATS.items() if format >= FORMATS[release])


def code_of(release: str, cache: Path = CACHE) -> Path:
    """Return a folder with a release's packages, as pip would install them."""
    folder = cache / release
    if folder.exists():
        return folder
    command = ["git", "-c", f"safe.directory={_ROOT}", "-C", str(_ROOT), "archive", release, *PACKAGES]
    archive = subprocess.run(command, capture_output=True, check=False)
    assert archive.returncode == 0, (
        f"this test runs the release {release}, which git does not find here: fetch the whole history "
        f"(`git fetch --unshallow`). git says: {archive.stderr.decode().strip()}"
    )
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache) as parent:
        (fresh := Path(parent, release)).mkdir()
        subprocess.run(["tar", "-x", "-C", fresh], input=archive.stdout, check=True)
        (described := fresh / f"shoal-{VERSIONS[release]}.dist-info").mkdir()
        (described / "METADATA").write_text(_METADATA.format(VERSIONS[release]))
        if cache == CACHE:  # managers run this copy, and without root they can't keep what they compile
            subprocess.run([sys.executable, "-m", "compileall", "-q", fresh], check=True)
        try:
            fresh.rename(folder)
        except OSError:
            if not folder.exists():  # else another test has made it meanwhile
                raise
    return folder


class MixedCluster(Cluster):
    """Each host of this cluster runs an earlier release until it is upgraded."""

    def __init__(self, cluster: Cluster, release: str, folder: Path) -> None:
        super().__init__(cluster.playground)
        self.release, self._folder = release, folder

    def upgraded_mark(self, host: str) -> Path:
        """Return the file that names the folder of a host's later code; today's, if it is empty."""
        return self._folder / f"upgraded-{host}"

    def upgrade(self, host: str, to: str = "") -> None:
        """Restart a host's daemon with a later release's code, or with today's."""
        self.upgraded_mark(host).write_text(str(code_of(to)) if to else "")
        self._restart(host)

    def downgrade(self, host: str) -> None:
        """Restart a host's daemon with the release's code."""
        self.upgraded_mark(host).unlink()
        self._restart(host)

    def _restart(self, host: str) -> None:
        self.playground.restart_daemon(host)
        self.close()
        self.wait_ready(self.playground.settings().managers)

    def await_settled(self, path: str) -> None:
        """Wait until the object at an API path keeps its version for a second. Earlier releases refuse an
        update as out of sequence even if only the managers have written to the object since it was read."""

        def unchanged() -> bool:
            before = self.curl("host1", "GET", path)[1].get("Version")
            time.sleep(1)
            return before is not None and self.curl("host1", "GET", path)[1].get("Version") == before

        eventually(f"{path} is settled", unchanged)

    def old_shoal(self, *words: str) -> str:
        """Run the release's own `shoal` command against host1, and return its output."""
        host = self.playground.host("host1").docker_host
        environment = os.environ | {"PYTHONPATH": str(code_of(self.release)), "DOCKER_CONFIG": "/nonexistent"}
        command = [sys.executable, "-P", "-m", "shoal.cli.main", "-H", host, *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
        assert done.returncode == 0, f"shoal {' '.join(words)}: {done.stdout}{done.stderr}"
        return done.stdout.strip()


@contextmanager
def released_playground(release: str, path: str = "", **settings: Any) -> Iterator[MixedCluster]:
    """Yield a new playground that the release's code has made. Args: path: the daemons' PATH."""
    folder = Path(tempfile.mkdtemp(prefix="shoal-"))
    try:
        daemon = folder / "shoald"
        daemon.write_text(_DAEMON.format(folder=folder, code=code_of(release), python=sys.executable))
        daemon.chmod(0o755)
        command = ("env", f"PATH={path}", str(daemon)) if path else (str(daemon),)
        with playground(daemon=command, **settings) as plain:
            cluster = MixedCluster(plain, release, folder)
            try:
                cluster.await_settled("/swarm")
                # These releases replace the tasks of a node that is silent for three periods.
                cluster.docker("swarm", "update", "--dispatcher-heartbeat", "60s")
                yield cluster
            finally:
                cluster.close()
    finally:
        shutil.rmtree(folder)
