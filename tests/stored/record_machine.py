"""Has a release write a machine into `machines/`. Run it as root when a release is added.

`python -m tests.stored.record_machine COMMIT` records a new cluster. With `--after MACHINE`, the release
starts on a recorded machine instead. With `--finalize`, it also finalizes that upgrade and locks the manager.
"""

import argparse
import errno
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from tests.stored.machines import (
    ANSWER,
    CONFIG,
    DISK,
    IMAGE,
    MANY,
    PASSPHRASE,
    PORT,
    SECRET,
    SITE,
    TAR,
    Facts,
    Machine,
    archive_of,
    machine,
)
from tests.support.acme_server import DIRECTORY, AcmeServer
from tests.support.cluster import eventually
from tests.support.haproxy import path_with_haproxy
from tests.support.releases import RELEASES, code_of
from tests.support.restic_keys import lower_key_cost
from worker.images.build import write_archive
from worker.images.oci.config import ImageConfig
from worker.replicated_volumes.disk import unless

_COMPILE = (
    *("gcc", "-Os", "-static", "-nostdlib", "-s", "-fno-stack-protector", "-fno-asynchronous-unwind-tables"),
    "-Wl,--build-id=none,-z,noseparate-code",
)
_STACK = f"""
services:
  first: {{image: "{IMAGE}", deploy: {{replicas: 0}}}}
  second: {{image: "{IMAGE}", depends_on: [first], deploy: {{replicas: 0}}}}
"""
_BLOG = """
services:
  db: {build: ., environment: ["WORD=${WORD:-none}"], volumes: ["posts:/data", "./config:/config"]}
volumes: {posts: {}}
"""
_SIDECAR = f"""
services:
  owner: {{image: "{IMAGE}", networks: {{default: {{ipv4_address: 10.5.0.2}}}}}}
  sidecar: {{image: "{IMAGE}", network_mode: "service:owner"}}
  client: {{image: "{IMAGE}", environment: ["URL=http://10.5.0.2:80"], deploy: {{replicas: 0}}}}
networks: {{default: {{ipam: {{config: [{{subnet: 10.5.0.0/24}}]}}}}}}
"""
_PREVIEW = f'services: {{app: {{image: "{IMAGE}", deploy: {{replicas: 0}}}}}}'
_DEPLOY = ("deploy", "--yes", "--resolve-image", "never")
_PASSPHRASE = f"--passphrase-file={DISK}/passphrase"


def _make_sparse(image: Path) -> None:
    """Free the blocks that were never written, which tar would otherwise read as gigabytes of zeros."""
    size, at = image.stat().st_size, 0
    with image.open("rb") as file:
        while at < size and (hole := os.lseek(file.fileno(), at, os.SEEK_HOLE)) < size:
            at = size
            with unless(errno.ENXIO):
                at = os.lseek(file.fileno(), hole, os.SEEK_DATA)
            subprocess.run(["fallocate", "--punch-hole", f"-o{hole}", f"-l{at - hole}", image], check=True)


class Recorder:
    """Stores one of everything that a release has. Releases are numbered by their formats."""

    def __init__(self, host: Machine, release: str, scratch: Path) -> None:
        self.host, self.release, self.scratch = host, release, scratch
        self.format = RELEASES.index(release) + 1

    def shoal(self, *words: str, project: str = "") -> str:
        """Run the release's command on the host, so that it notes nothing of the recording machine."""
        (self.host.disk / "projects" / project).mkdir(parents=True, exist_ok=True)
        variables = (f"PYTHONPATH={code_of(self.release)}", "DOCKER_CONFIG=/nonexistent")
        command = ("env", *variables, sys.executable, "-P", "-m", "shoal.cli.main", *words)
        return self.host.on_host(f'cd {DISK}/projects/{project}; exec "$@"', *command)

    def files(self, project: str, files: dict[str, str]) -> None:
        for name, text in files.items():
            (path := self.host.disk / "projects" / project / name).parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)

    def service(self, name: str, *words: str) -> None:
        self.host.create(name, *words, image=IMAGE)

    def update_swarm(self, *options: str) -> str:
        """The first releases refuse an update if their managers have just written to the cluster."""
        return eventually("the update", lambda: self.host.docker("swarm", "update", *options) or " ", pause=1)

    def engine(self) -> None:
        """Store the image, a second one with two layers, a network, volumes and two containers."""
        host, rootfs = self.host, self.scratch / "rootfs"
        (rootfs / "etc").mkdir(parents=True)
        for name in ("kept", "removed"):
            (rootfs / "etc" / name).write_text(name)
        subprocess.run(
            [*_COMPILE, "-o", rootfs / "program", Path(__file__).with_name("program.c")], check=True
        )
        config = ImageConfig(entrypoint=("/program",), stop_signal="SIGKILL")
        write_archive(rootfs, self.scratch / "image.tar", IMAGE, config)
        host.load(self.scratch / "image.tar")
        host.docker("network", "create", "--subnet", "10.99.0.0/24", "--label", "team=a", "bridged")
        host.docker("volume", "create", "--label", "team=a", "notes")
        run = ("run", "--detach", "--pull", "never", "--name")
        host.docker(*run, "stopped", "--network", "bridged", "-v", "notes:/data", "-v", "/anonymous", IMAGE)
        for path in ("/data/file", "/anonymous/file", "/file"):
            host.write("stopped", path, path)
        host.on_host('rm "$1/etc/removed"', host.root_of("stopped"))
        host.docker("stop", "stopped")
        host.docker(*run, "always", "--restart", "always", "--publish", f"{PORT + 1}:80", IMAGE)
        if self.format >= 2:
            host.docker("commit", "stopped", "committed:1")

    def cluster(self, facts: Facts, authority: AcmeServer) -> None:
        host, address = self.host, self.host.address("host1")
        # The node's certificate must not expire for as long as this record is used.
        host.docker("swarm", "init", "--advertise-addr", address, "--cert-expiry", "130000h")
        host.wait_ready(1)
        authority.know(host.playground, SITE, address)
        host.docker("secret", "create", "key", "-", stdin=SECRET)
        host.docker("config", "create", "page", "-", stdin=CONFIG)
        host.docker("network", "create", "--driver", "overlay", "--label", "team=a", "inner")
        route = [f"--label=shoal.http.{each}" for each in (f"host={SITE}", "tls=acme") if self.format >= 2]
        uses = ("--secret", "key", "--config", "page", "--network", "inner")
        self.service("web", "--publish", f"{PORT}:80", *uses, *route)
        self.service("local", "--mount", "type=volume,source=files,target=/data")
        self.service("failed", "--restart-condition", "none", "--", "fail")
        self.service("unplaced", "--constraint", "node.hostname==nowhere")
        # The first release ignores this label; for later ones, it is an admin's order.
        self.service("privileged", "--label", "shoal.container.privileged=true")
        self.files("stack", {"compose.yml": _STACK})
        self.shoal(
            "stack", "deploy", "--resolve-image", "never", "-c", "compose.yml", "plain", project="stack"
        )
        if self.format >= 2:
            facts.token = self.shoal("user", "create", "--role", "viewer", "ann").split()[-1]
            self.replicated()
        host.write(host.container_of("local"), "/data/file", "local")
        if self.format >= 3:
            self.projects()
        if self.format >= 2:
            eventually("a certificate", lambda: f"acme.{SITE}" in host.docker("secret", "ls"), 180, pause=1)
        eventually("web answers", lambda: host.fetch("host1", PORT) == ANSWER)
        host.container_of("privileged")

    def replicated(self) -> None:
        """From 0.2.0 on, an import sets data aside; from 0.3.0 on, also that of a local volume."""
        host = self.host
        if self.format >= 3:
            for word in ("earlier", "later"):
                self.files(word, {"file": word})
                host.on_host(f"tar -cf {DISK}/projects/{word}.tar -C {DISK}/projects/{word} .")
                self.shoal("volume", "import", "copied", f"{word}.tar")
                if self.format >= 4:
                    self.shoal("volume", "import", "--node", "host1", "imported", f"{word}.tar")
        self.service("replicated", "--mount", "type=volume,source=copied,target=/data,volume-driver=shoal")
        host.write(host.container_of("replicated"), "/data/file", "replicated")

    def projects(self) -> None:
        host = self.host
        dockerfile = f"FROM {IMAGE}\nCOPY Dockerfile /\n"
        self.files("blog", {"compose.yml": _BLOG, "Dockerfile": dockerfile, "config/users": "nobody"})
        if self.format >= 4:
            self.shoal("env", "set", "WORD=kept", project="blog")
            self.files("preview", {"compose.yml": _PREVIEW})
            self.shoal(*_DEPLOY, "--expires", "366d", project="preview")
        self.shoal(*_DEPLOY, project="blog")
        host.write(host.container_of("blog_db"), "/data/file", "first")
        if self.format >= 4:  # before, a project's files were read-only
            host.write(host.container_of("blog_db"), "/config/users", "ann")
        if self.format >= 6:
            self.files("pair", {"compose.yml": _SIDECAR})
            self.shoal(*_DEPLOY, project="pair")

    def back_up(self, facts: Facts) -> None:
        """From format 6 on, the second backup reuses the layer of the first that has the many files."""
        host, blog = self.host, self.host.container_of("blog_db")
        if self.format >= 6:
            fill = f'mkdir "$1"; for each in $(seq {MANY}); do echo $each >"$1/$each"; done'
            host.on_host(fill, f"{host.root_of(blog)}/data/many")
            time.sleep(10)  # a file that has just changed is read again by the next backup
        self.shoal("backup", "setup", f"{DISK}/repository", _PASSPHRASE, "--schedule=0 0 29 2 *")
        lower_key_cost(host.disk / "repository", PASSPHRASE)
        if self.format >= 6:
            facts.backups.append(self.shoal("backup", "now").split()[-1])
            self.shoal("backup", "pin", facts.backups[0])
        host.write(blog, "/data/file", "backed up")
        facts.backups.append(self.shoal("backup", "now").split()[-1])
        host.write(blog, "/data/file", "blog_db")

    def finalize(self, facts: Facts) -> None:
        """Also take back the first release's label, as finalizing asks, lock the manager, and snapshot."""
        host = self.host
        if facts.born_in == 1:
            host.update("privileged", "--label-rm", "shoal.container.privileged")
        self.shoal("cluster", "finalize")
        facts.format = self.format
        facts.token = facts.token or self.shoal("user", "create", "--role", "viewer", "ann").split()[-1]
        self.update_swarm("--autolock", "--snapshot-interval", "20")
        facts.unlock_key = host.docker("swarm", "unlock-key", "--quiet")
        for number in range(25):
            host.docker("node", "update", "--label-add", f"writes={number}", "host1")
        eventually("a snapshot", lambda: list((host.disk / "data/swarm/raft").glob("snap*")))

    def keep(self, name: str, facts: Facts) -> None:
        """Shut the machine down, and pack its disk. Its keys and passphrase guard nothing else."""
        host, disk = self.host, self.host.disk
        time.sleep(15)  # nodes report their volumes, and managers store their use, only now and then
        (disk / "backup").unlink(missing_ok=True)
        self.shoal("cluster", "backup", _PASSPHRASE, f"{DISK}/backup")
        facts.inventory = host.inventory()
        (disk / "facts.json").write_bytes(msgspec.json.format(msgspec.json.encode(facts)))
        host.playground.stop_daemon("host1")
        host.playground.kill("host1")
        for image in disk.glob("data/volumes/*/*.img"):
            attached = ["losetup", "--associated", image]
            eventually("it is unmounted", lambda attached=attached: not subprocess.check_output(attached))
            _make_sparse(image)
        archive_of(name).parent.mkdir(exist_ok=True)
        reserves = ("./data/swarm/raft/reserve", "./repository/shoal-reserve")  # they only hold disk space
        left_out = [f"--exclude={each}" for each in ("./projects", "./data/backup-cache/restic", *reserves)]
        subprocess.run(
            [*TAR, "--sort=name", *left_out, "-cJf", archive_of(name), "-C", disk, "."], check=True
        )


@contextmanager
def recorder(release: str, after: str) -> Iterator[tuple[Recorder, AcmeServer]]:
    with tempfile.TemporaryDirectory() as folder, path_with_haproxy() as path:
        authority = AcmeServer(Path(folder))
        ingress = ("--http-port=80", "--https-port=443")
        acme = (f"--acme-directory={DIRECTORY}", f"--acme-ca={authority.root}")
        flags = () if after or release == RELEASES[0] else (*ingress, *acme)
        with machine(after, (f"PYTHONPATH={code_of(release)}", f"PATH={path}"), flags) as host:
            if flags:
                authority.start(host.playground)
            (host.disk / "passphrase").write_text(PASSPHRASE)
            try:
                yield Recorder(host, release, Path(folder)), authority
            finally:
                print(host.troubles())


def record(release: str, after: str, *, finalize: bool) -> None:
    with recorder(release, after) as (old, authority):
        if after:
            facts = old.host.facts()
            old.host.wait_ready(1)
            for service in ("web", "local", "privileged"):
                old.host.container_of(service)
            if finalize:
                old.finalize(facts)
        else:
            facts = Facts(format=old.format, born_in=old.format)
            old.engine()
            old.cluster(facts, authority)
            if old.format >= 3:
                old.back_up(facts)
        old.keep("-".join(filter(None, (after, release, "finalized" if finalize else ""))), facts)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", choices=RELEASES)
    parser.add_argument("--after", default="", metavar="MACHINE")
    parser.add_argument("--finalize", action="store_true")
    options = parser.parse_args()
    record(options.commit, options.after, finalize=options.finalize)
