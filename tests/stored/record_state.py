"""Has each release write a manager's state and a backup into `state/`.

Run it as root when a release is added: `python -m tests.stored.record_state RELEASE`.
"""

import shutil
import sys
import tempfile
from collections.abc import Mapping
from contextlib import chdir
from pathlib import Path

from cluster.extensions.registry import OPTIONS
from tests.stored.machines import CONFIG, PASSPHRASE, PORT, SECRET
from tests.support.cluster import Cluster
from tests.support.htpasswd import HASHES
from tests.support.images import build_image
from tests.support.releases import MixedCluster, released_playground

STATE = Path(__file__).with_name("state")
WORDS = ("first", "second")
"""The two releases of the stack `blog` have these values of the variable WORD."""
_BLOG = """
services:
  app: {image: busybox, environment: ["WORD=${WORD}"], deploy: {replicas: 0}}
  db: {image: busybox, command: sleep infinity, init: true, volumes: ["posts:/data"]}
volumes: {posts: {}}
"""
NOTICE = "Back at noon"
_FORUM = """
services:
  app:
    image: busybox
    env_file: .env
    deploy: {replicas: 0}
    x-shoal: {http: {host: forum.test, port: 80, compress: true}}
"""
WORKING = {
    "shoal.allow": "80=web",
    "shoal.container.privileged": "true",
    "shoal.container.shm-size": "128m",
    "shoal.depends-on": "web",
    "shoal.failover.after": "90s",
    "shoal.min-running": "1",
    "shoal.priority": "10",
    "shoal.ready.cmd": "true",
    "shoal.ready.interval": "1m",
    "shoal.release.canary": "1",
    "shoal.scale.cpu": "70%",
    "shoal.scale.max": "3",
    "shoal.scale.min": "1",
}
"""A task runs with these labels, whether its release knows them or not."""
PASSWORDS = f"ann:{HASHES['bcrypt']}\n"
_ANY_TEXT = ("shoal.ready.cmd", "shoal.container.post-start", "shoal.container.pre-stop", "shoal.depends-on")
NONSENSE = {
    **{label: "non sense?" for label in OPTIONS if label not in _ANY_TEXT},
    **dict.fromkeys(("shoal.container.owner", "shoal.release.version", "shoal.priorty", "shoal."), "ann"),
}
_NOWHERE = ("--constraint", "node.hostname==nowhere")


def _labelled(cluster: Cluster, name: str, labels: Mapping[str, str], *words: str) -> None:
    """Create a service with one replica, and as many of the labels as the release takes."""
    cluster.create(name, "--replicas", "0", *words)
    path = f"/v1.50/services/{name}"
    engine = cluster.playground.engine("host1")

    def change(labels: Mapping[str, str], replicas: int = 0) -> int:
        while True:
            found = engine.get(f"/services/{name}")
            spec = found["Spec"]
            spec |= {"Labels": spec["Labels"] | labels, "Mode": {"Replicated": {"Replicas": replicas}}}
            status, said = cluster.curl(
                "host1", "POST", f"{path}/update?version={found['Version']['Index']}", spec
            )
            if "out of sequence" not in str(said):
                return status

    # A feature's labels go together: some are refused without the others.
    groups: dict[str, dict[str, str]] = {}
    for label, value in labels.items():
        groups.setdefault(label.split(".")[1], {})[label] = value
    for group in groups.values():
        if change(group) != 200:
            for label, value in group.items():
                change({label: value})
    assert change({}, 1) == 200


def _fill(old: MixedCluster) -> None:
    """Store one of everything, and wait until it runs. Earlier releases stored as much as they had."""
    old.docker("secret", "create", "key", "-", stdin=SECRET)
    old.docker("config", "create", "page", "-", stdin=CONFIG)
    old.docker("network", "create", "--driver", "overlay", "--label", "team=a", "inner")
    site = ("--config", "source=page,target=/srv/index.html", "--secret", "key", "--network", "inner")
    serve = ("--", "httpd", "-f", "-h", "/srv")
    routed = ("--label", "shoal.http.host=web.example.org")
    old.create("web", "--replicas", "2", "--publish", f"{PORT}:80", *routed, *site, *serve)
    old.create("idle", "--replicas", "0", "--label", "step=none")
    old.create("local", "--mount", "type=volume,source=files,target=/data")
    _labelled(old, "working", WORKING, "--network", "inner")
    _labelled(old, "nonsense", NONSENSE)
    _labelled(
        old,
        "examples",
        {label: option.example for label, option in OPTIONS.items() if "scale" not in label},
        *_NOWHERE,
    )
    job = ("--mode", "replicated-job", "--label")
    old.create("yearly", *job, "shoal.schedule=0 0 29 2 *", "--", "true")
    old.old_shoal("user", "create", "--role", "viewer", "ann")
    old.create("replicated", "--mount", "type=volume,source=copied,target=/data,volume-driver=shoal")
    _guards(old)
    _built(old)
    _deployed(old)
    _in_maintenance(old)
    for name, count in (("web", 2), ("working", 1), ("nonsense", 1)):
        old.running(name, count, seconds=60)
    for name in ("local", "replicated"):
        old.enter(old.running(name, 1, seconds=60)[0], f"echo {name} >/data/file")


def _guards(old: MixedCluster) -> None:
    """Store what 0.2.0 brought: a password, a token that has expired, a quota and a channel."""
    old.docker("secret", "create", "staff", "-", stdin=PASSWORDS)
    route = ("host=private.test", "port=80", "password=staff")
    old.create("private", "--replicas", "0", *(f"--label=shoal.http.{each}" for each in route))
    old.old_shoal("user", "create", "--role", "admin", "--expires", "1s", "bob")
    old.old_shoal("quota", "set", "--tasks", "5", "shop")
    old.old_shoal("notify", "add", "chat", "http://127.0.0.1:9/")


def _built(old: MixedCluster) -> None:
    """Deploy the service `shop_built`, whose image is the cluster's."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "Dockerfile").write_text('FROM busybox\nCOPY Dockerfile /\nCMD ["sleep", "infinity"]\n')
        (file := Path(folder, "compose.yml")).write_text(
            "services: {built: {build: ., stop_grace_period: 1s}}"
        )
        old.old_shoal("deploy", "--yes", "--resolve-image", "never", "-p", "shop", "-f", str(file))


def _deployed(old: MixedCluster) -> None:
    """Store what 0.3.0 brought: a stack with two releases, a value kept for it, and a guarded volume."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder):  # else it would note this repository
        Path("compose.yml").write_text(_BLOG)
        for word in WORDS:
            old.old_shoal("env", "set", "-p", "blog", f"WORD={word}")
            old.old_shoal("deploy", "--yes", "--resolve-image", "never", "-p", "blog")


def _in_maintenance(old: MixedCluster) -> None:
    """Store what 0.4.0 brought: a stack's inputs, a route's response option, and maintenance mode."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        Path("compose.yml").write_text(_FORUM)
        Path(".env").write_text("THEME=dark\n")
        old.old_shoal("deploy", "--yes", "--resolve-image", "never", "-p", "forum")
        old.old_shoal("maintenance", "on", "-p", "forum", "--message", NOTICE)


def record(release: str, scratch: Path) -> None:
    """Fill a cluster of one host, and keep its backup and its Raft files. Their keys guard nothing else."""
    with released_playground(release, hosts=1, managers=1) as old:
        old.load(build_image(scratch))
        _fill(old)
        (passphrase := scratch / "passphrase").write_text(PASSPHRASE)
        backup = scratch / "backup"
        old.old_shoal("cluster", "backup", "--passphrase-file", str(passphrase), str(backup))
        old.playground.stop_daemon("host1")
        raft = old.playground.host("host1").data / "swarm/raft"
        shutil.copytree(raft, STATE / release / "raft", ignore=shutil.ignore_patterns("reserve"))
        shutil.copyfile(backup, STATE / release / "backup")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        record(sys.argv[1], Path(folder))
