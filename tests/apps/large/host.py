"""A host whose volumes lie on an ext4 disk of their own, and the photo library on that host."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from bench.cluster import host_processes
from shoal.tools.demo.base_images import POSTGRES, PYTHON
from shoal.tools.playground import processes
from tests.apps.large.visitors import PORT
from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.shoal_command import shoal
from worker.images.oci.config import ImageConfig

HOST, STACK = "host1", "library"
UPLOADS, SQLITE, DATABASE = (f"{STACK}_{name}" for name in ("files", "catalog", "postgres"))
SLOW_SECONDS = 3600
LIBRARY = replace(
    PYTHON,
    name="library",
    tag="latest",
    config=ImageConfig(cmd=("python3", "/library.py", "serve"), env=PYTHON.config.env),
    programs=(Path(__file__).with_name("library.py"),),
)
# The mount and its loop device go with the host's mount namespace. Direct I/O keeps the data from being
# cached twice; not every file system offers it.
_MAKE_DISK = """
truncate --size "$3" "$1"
mkfs.ext4 -q -T default -m 0 -N "$4" "$1"
mkdir -p "$2"
mount -o loop "$1" "$2"
rmdir "$2/lost+found"
losetup --direct-io=on "$(findmnt -no SOURCE "$2")" || true
"""


def wal_bytes(scale: float) -> int:
    """Return PostgreSQL's `max_wal_size`: its default at scale 1, and at least 32 MiB."""
    return max(32, round(1024 * scale)) << 20


def wal_segment_bytes(scale: float) -> int:
    """Return the size of a file of PostgreSQL's log: the default from a tenth of the full scale on.

    A backup begins two segments, and copies three or four. At the default size, those would take all room
    that a hundredth of the disk has left.
    """
    return (16 if scale >= 0.1 else 1) << 20


def _compose_file(scale: float) -> Json:
    """The names sort the files before PostgreSQL, which is the wrong order for a backup."""
    settings = (
        # The cache is as small a share of the table at every scale, so changed pages keep reaching the files.
        f"shared_buffers={round(128 * 1024 * scale)}kB",
        "checkpoint_timeout=30s",
        f"max_wal_size={wal_bytes(scale) >> 20}MB",
        "min_wal_size=32MB",
    )
    app = {
        "image": LIBRARY.reference,
        "init": True,
        "restart": "unless-stopped",
        "environment": {"PGPASSWORD": "a password"},
        "ports": [f"{PORT}:8000"],
        "volumes": ["files:/uploads", "catalog:/catalog"],
        "depends_on": ["db"],
    }
    db = {
        "image": POSTGRES.reference,
        "command": ["postgres", *(f"--{each}" for each in settings)],
        "restart": "unless-stopped",
        "environment": {
            "POSTGRES_DB": "library",
            "POSTGRES_PASSWORD": "a password",
            "POSTGRES_INITDB_ARGS": f"--wal-segsize={wal_segment_bytes(scale) >> 20}",
        },
        "volumes": ["postgres:/var/lib/postgresql/data"],
    }
    volumes: Json = {"files": {}, "catalog": {}, "postgres": {}}
    return {"name": STACK, "services": {"app": app, "db": db}, "volumes": volumes}


class Host:
    """The only host of a playground."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.log = cluster.playground.host(HOST).log
        self.volumes = cluster.playground.host(HOST).data / "volumes"
        """The disk is mounted here, as the host sees it."""
        root = Path(f"/proc/{processes.inits(cluster.playground.layout.directory)[HOST]}/root")
        self.disk = root / self.volumes.relative_to("/")
        """This leads to the disk from outside of the host."""

    def shoal(self, *words: str) -> str:
        """Run the `shoal` command, which must succeed."""
        return shoal(self.cluster, *words, timeout=SLOW_SECONDS)

    def run(self, *command: str, statuses: tuple[int, ...] = (0,)) -> str:
        """Run a program on the host, and return its output."""
        done = self.cluster.playground.run(HOST, command, SLOW_SECONDS)
        assert done.returncode in statuses, f"{command}: {done.stderr}"
        return done.stdout

    def attempt_in(self, service: str, *command: str) -> "subprocess.CompletedProcess[str]":
        """Run a program in a service's container."""
        (task,) = self.cluster.running(f"{STACK}_{service}", 1)
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        return self.cluster.attempt("exec", container, *command, timeout=SLOW_SECONDS)

    def library(self, *words: object) -> str:
        """Run a command of `library.py`, and return its output."""
        done = self.attempt_in("app", "python3", "/library.py", *map(str, words))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def shoald(self) -> int:
        """Return the daemon's process ID, as this machine numbers it."""
        option = f"--data-root={self.volumes.parent}"
        found = host_processes(self.cluster.playground, HOST)
        (pid,) = (pid for pid, command in found.items() if option in command and "--pidfile" in command)
        return pid

    def deploy(self, scale: float) -> None:
        """Make the host a cluster, and deploy the library without any data."""
        self.cluster.docker("swarm", "init", "--advertise-addr", self.cluster.address(HOST))
        file = self.cluster.playground.layout.directory.with_name("compose.yaml")
        file.write_text(json.dumps(_compose_file(scale)))
        self.shoal("deploy", "--yes", "--resolve-image=never", "-f", str(file))
        self.await_postgres()

    def await_postgres(self) -> None:
        """Wait until PostgreSQL takes connections, which is after its recovery."""
        ready = ("pg_isready", "--host=127.0.0.1")
        eventually("PostgreSQL is ready", lambda: self.attempt_in("db", *ready).returncode == 0, 600, 0.2)

    def fill_disk(self, share: float) -> None:
        """Write all data to the disk, and add a file so that this share of the disk is in use."""
        self.run("sync", "--file-system", str(self.volumes))
        usage = shutil.disk_usage(self.disk)
        lacking = round((usage.used + usage.free) * share) - usage.used
        assert lacking > 0, f"the disk is too small for the data: {usage}"
        with open(self.disk / ".ballast", "wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, lacking)

    def folder(self, volume: str) -> str:
        """Return where the host has a volume's files."""
        return str(self.volumes / volume / "_data")


@contextmanager
def new_host(disk_bytes: int, inodes: int) -> Iterator[Host]:
    """Yield a host that has the images, and is in no cluster."""
    archives = [image.archive() for image in (POSTGRES, LIBRARY)]
    with playground(hosts=1, managers=0) as cluster:
        host, place = Host(cluster), cluster.playground
        place.stop_daemon(HOST)
        image = place.host(HOST).home / "disk"
        host.run("sh", "-ec", _MAKE_DISK, "sh", *map(str, (image, host.volumes, disk_bytes, inodes)))
        place.restart_daemon(HOST)
        for archive in archives:
            cluster.load(archive)
        try:
            yield host
        except Exception as error:
            error.add_note(cluster.troubles())
            raise
