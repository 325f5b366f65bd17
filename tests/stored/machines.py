"""A recorded machine is the disk of a cluster's only host, as a released version left it at a shutdown.

Its archive has the data root `data`, the restic repository `repository` from 0.2.0 on, a state file `backup`,
and `facts.json`. The host sees them at `DISK`, as records in a data root may name its path.
"""

import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from shoal.tools.playground.playground import Playground
from tests.support.cluster import Cluster, Json, eventually, settings_with

MACHINES = Path(__file__).with_name("machines")
DISK = "/media"
IMAGE, ANSWER, LOGGED = "tiny:1", "hello", "started"
"""The image has only program.c, which answers and logs these words."""
PORT, SITE, SECRET, CONFIG, PASSPHRASE = 8080, "web.example.org", "a secret", "a page", "a long passphrase"
MANY = 2100
"""A volume with so many files is backed up in layers."""
TAR = ("tar", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--sparse")


class Facts(msgspec.Struct):
    """What the version that wrote a machine said about it."""

    format: int
    born_in: int
    """The format with which the cluster began, which decides what was stored in it."""
    token: str = ""
    unlock_key: str = ""
    backups: list[str] = []
    """The ids of the repository's backups, the oldest first."""
    inventory: dict[str, dict[str, str]] = {}


def names() -> list[str]:
    """Return the machines' names. Each has the commits that have run on it, in their order."""
    return sorted(path.name.removesuffix(".tar.xz") for path in MACHINES.iterdir())


def archive_of(name: str) -> Path:
    return MACHINES / f"{name}.tar.xz"


def unpack_files(name: str, folder: Path, below: tuple[str, ...]) -> Facts:
    """Unpack regular files and their times, which needs no root. Disk images are left empty."""
    with tarfile.open(archive_of(name)) as archive:
        for member in archive:
            path = member.name.removeprefix("./")
            if member.isfile() and path.startswith((*below, "facts.json")):
                (file := folder / path).parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(b"" if file.suffix == ".img" else archive.extractfile(member).read())
                os.utime(file, (member.mtime, member.mtime))
    return msgspec.json.decode((folder / "facts.json").read_bytes(), type=Facts)


class Machine(Cluster):
    """A playground's host with such a disk."""

    def __init__(self, playground: Playground, disk: Path) -> None:
        super().__init__(playground)
        self.disk = disk

    def facts(self) -> Facts:
        return msgspec.json.decode((self.disk / "facts.json").read_bytes(), type=Facts)

    def on_host(self, script: str, *arguments: str) -> str:
        done = self.playground.run("host1", ["sh", "-ec", script, "sh", *arguments], timeout=300)
        assert done.returncode == 0, f"{script} {arguments}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def container_of(self, service: str) -> str:
        """Wait until a service's only task runs in a container that runs, and return that one's id."""
        return eventually(
            f"a container of {service} runs",
            lambda: [
                each["Id"]
                for each in self.client().api.containers(
                    filters={"label": f"com.docker.swarm.service.name={service}"}
                )
            ],
            seconds=90,
        )[0]

    def root_of(self, container: str) -> str:
        """Return the path under which the host sees a container's files, its mounts included."""
        return f"/proc/{self.client().api.inspect_container(container)['State']['Pid']}/root"

    def read(self, container: str, path: str) -> str:
        return self.on_host('cat "$1"', self.root_of(container) + path)

    def write(self, container: str, path: str, text: str) -> None:
        self.on_host('echo "$2" >"$1"', self.root_of(container) + path, text)

    def get(self, path: str) -> Json:
        status, answer = self.curl("host1", "GET", f"/v1.50{path}")
        assert status == 200, answer
        return answer

    def inventory(self) -> dict[str, dict[str, str]]:
        """Return what the API lists: by kind and name, a value that must stay as it is."""
        containers = self.get("/containers/json?all=1")
        return {
            "images": {
                tag: each["Id"] for each in self.get("/images/json") for tag in each["RepoTags"] or ()
            },
            "networks": {each["Name"]: each["Id"] for each in self.get("/networks")},
            "volumes": {each["Name"]: each["Driver"] for each in self.get("/volumes")["Volumes"]},
            "containers": {
                each["Names"][0]: each["Id"]
                for each in containers
                if "com.docker.swarm.task.id" not in each["Labels"]
            },
            "nodes": {each["Description"]["Hostname"]: each["ID"] for each in self.get("/nodes")},
            **{
                kind: {each["Spec"]["Name"]: each["ID"] for each in self.get(f"/{kind}")}
                for kind in ("services", "secrets", "configs")
            },
        }


@contextmanager
def machine(name: str = "", environment: Sequence[str] = (), flags: Sequence[str] = ()) -> Iterator[Machine]:
    """Boot a recorded machine, or without a name an empty one. Its shoald gets the variables and flags."""
    parent = Path(tempfile.mkdtemp(prefix="shoal-"))
    (disk := parent / "disk").mkdir()
    booted = Machine(Playground(parent / "p"), disk)
    mount = f'[ {disk} -ef {DISK} ] || mount --bind {disk} {DISK}; exec "$@"'
    shoald = (sys.executable, "-P", "-c", "from shoal.daemon.main import main; raise SystemExit(main())")
    daemon = ("sh", "-ec", mount, "sh", "env", *environment, *shoald)
    try:
        if name:
            subprocess.run([*TAR, "-xpf", archive_of(name), "-C", disk], check=True)
        arguments = (f"--data-root={DISK}/data", *flags)
        booted.playground.up(settings_with(hosts=1, managers=0, daemon=daemon, daemon_args=arguments))
        yield booted
    finally:
        booted.close()
        booted.playground.down()
        shutil.rmtree(parent)
