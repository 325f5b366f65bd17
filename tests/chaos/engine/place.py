"""A host with one engine, in no cluster, whose data lies on a small disk; what can go wrong there."""

import hashlib
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from shoal.tools.demo import registry
from shoal.tools.demo.main import DEFAULT_CACHE
from shoal.tools.playground.layout import CLIENT
from tests.chaos.engine.clients import CONTENT, LAYER, OWNER, TIMEOUT, VOLUME, packed
from tests.chaos.wire import Api
from tests.support.cluster import Cluster, playground
from tests.support.images import busybox_rootfs
from tests.support.remains import end_daemon
from worker.images.build import write_archive
from worker.images.oci.config import ImageConfig

HOST = "host1"
DISK = "384m"
CONTENT_BYTES = 8 << 20
"""Of an image's file of its own: a pull takes long enough for something to happen."""
PROOF = f"{LAYER}/proof"
CHECK = ["sh", "-c", f'echo "$PROOF  {PROOF}" | sha256sum -c']
"""In a container of such an image: succeeds if its file is whole."""
FIRST, FIRST_NAMES = b"\x5a" * 300_000, ("first", "last")
"""What an empty volume gets."""


class Image(NamedTuple):
    """What a client may pull or load."""

    name: str
    archive: Path


class Place:
    """The host, and a registry that it can pull from."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.socket = cluster.playground.host(HOST).socket
        self._filler = cluster.playground.host(HOST).data / "filler"

    def warm_up(self, image: Image) -> None:
        """Have made what is made once and stays, by an image in the registry."""
        self.cluster.load(image.archive)
        self.cluster.docker("rmi", image.name)
        self.cluster.docker("pull", image.name)
        self.cluster.docker("create", "--name", "first", image.name, "true")
        self.cluster.docker("start", "--attach", "first")
        self.cluster.docker("cp", "first:/etc/passwd", "-")
        self.cluster.docker("rm", "first")
        context = packed({"Dockerfile": f"FROM {image.name}".encode()})
        Api(self.socket, TIMEOUT).send("POST", "/build", context, {"Content-Type": "application/x-tar"})
        self.cluster.docker("rmi", image.name)

    def kill_daemon(self) -> None:
        """SIGKILL; containers go on."""
        end_daemon(self.cluster, HOST)

    def start_daemon(self) -> None:
        """Start it, after an orderly stop if it runs."""
        self.cluster.playground.restart_daemon(HOST)

    def fill_disk(self) -> None:
        """Leave no byte free."""
        self.cluster.playground.run(HOST, ["dd", "if=/dev/zero", f"of={self._filler}", "bs=64k"])

    def free_disk(self) -> None:
        """Undo `fill_disk`."""
        self.cluster.playground.run(HOST, ["rm", "-f", str(self._filler)])

    def answers(self, port: int) -> bool:
        """Whether a published port leads to a web server."""
        url = f"http://{self.cluster.address(HOST)}:{port}/"
        done = self.cluster.playground.run(CLIENT, ["curl", "-s", "-m", "5", "-o", "/dev/null", url])
        return done.returncode == 0


def build(directory: Path, owner: str, names: Sequence[str]) -> list[Image]:
    """Images of one client. Each two of them have their files, thus their layer, in common.

    In a folder that volumes are mounted over there are files, too: an empty volume gets them.
    """
    rootfs = directory / "rootfs"
    if not rootfs.exists():
        busybox_rootfs(rootfs, {f"{VOLUME}/{name}": FIRST for name in FIRST_NAMES})
    made = []
    for number, name in enumerate(names):
        if number % 2 == 0:
            (rootfs / PROOF.lstrip("/")).write_bytes(secrets.token_bytes(CONTENT_BYTES))
        digest = hashlib.sha256((rootfs / PROOF.lstrip("/")).read_bytes()).hexdigest()
        env = ("PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", f"PROOF={digest}")
        config = ImageConfig(env=env, labels={OWNER: owner, CONTENT: name})
        made.append(Image(name, directory / f"{owner}-{number}.tar"))
        write_archive(rootfs, made[-1].archive, name, config)
    return made


@contextmanager
def place() -> Iterator[Place]:
    """A new one; nothing of it is left afterwards."""
    with playground(hosts=1, managers=0) as cluster:
        data = cluster.playground.host(HOST).data
        cluster.playground.stop_daemon(HOST)
        mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK},mode=711", "tmpfs", str(data)]
        assert cluster.playground.run(HOST, mount).returncode == 0
        cluster.playground.restart_daemon(HOST)
        registry.start(cluster.playground, DEFAULT_CACHE)
        yield Place(cluster)
