"""Machines that run a released version reach today's in the manual's two ways, under systemd."""

import sys
from pathlib import Path

import pytest

from tests.machines.cluster import Cluster, from_wheel, joining
from tests.machines.conftest import Formed
from tests.machines.image import SOURCE
from tests.machines.machine import CommandFailed, Machine
from tests.machines.test_manual import ANN, trust
from tests.machines.workshop import run
from tests.support.cluster import eventually
from tests.support.releases import RELEASES

pytestmark = [pytest.mark.machines, pytest.mark.timeout(2400)]

TOO_OLD, PREVIOUS = RELEASES[-2:]
OLD, NEW = "/srv/old/shoal-*.whl", "/srv/wheels/shoal-*.whl"
NOTES = "docker exec $(docker ps --quiet --filter label=com.docker.swarm.service.name=notes)"
READ = f"{NOTES} cat /data/note /run/secrets/key 2>/dev/null || true"


def released(machines: Formed, release: str, folder: Path) -> Cluster:
    """Return a new cluster of a release, with a web server and a note in a volume."""
    archive = str(folder / "shoal.tar.gz")
    run("git", "-C", str(SOURCE), "archive", "--prefix=shoal/", f"--output={archive}", release)
    run(sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", f"--wheel-dir={folder}", archive)
    (wheel,) = folder.glob("*.whl")
    cluster, machines.whole = machines.cluster, False
    cluster.each(Machine.reset)
    cluster.start()
    cluster.run("mkdir /srv/old")
    cluster.each(lambda machine: machine.put(wheel, "/srv/old"))
    cluster.each(lambda machine: machine.type(from_wheel().replace(NEW, OLD), "/srv/old"))
    cluster.worker.run(joining(cluster.manager.run("shoal swarm init")))
    cluster.deploy()
    cluster.manager.run(
        "printf secret | docker secret create key -; docker service create --quiet --no-resolve-image"
        " --name notes --constraint node.role==worker --secret key --mount source=notes,target=/data"
        " --init web sleep infinity"
    )
    cluster.worker.run(f"{NOTES} sh -c 'echo written >/data/note'")
    return cluster


def check(cluster: Cluster) -> None:
    cluster.check()
    eventually("the note is there", lambda: cluster.worker.run(READ).split() == ["written", "secret"], 180, 2)


def test_an_older_cluster_is_refused_until_its_machines_have_stopped(
    machines: Formed, tmp_path: Path
) -> None:
    cluster = released(machines, TOO_OLD, tmp_path)
    tasks, installed = cluster.tasks(), cluster.run("readlink /opt/shoal/current")
    with pytest.raises(CommandFailed, match=r"(?i)older.clusters"):
        cluster.worker.type(from_wheel())
    assert (cluster.tasks(), cluster.run("readlink /opt/shoal/current")) == (tasks, installed)

    cluster.run("systemctl disable shoald")
    for machine in (cluster.worker, cluster.manager):
        machine.shut_down()
    cluster.start()
    for machine in (cluster.worker, cluster.manager):
        machine.type(from_wheel())
    check(cluster)
    assert cluster.run("systemctl is-enabled shoald") == ["enabled"] * 2
    cluster.manager.run("shoal cluster health")


def test_the_previous_version_rolls_forward_and_back_until_it_is_finalized(
    machines: Formed, tmp_path: Path
) -> None:
    cluster = released(machines, PREVIOUS, tmp_path)
    cluster.run(f"{ANN}; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann")
    for machine in cluster.machines:
        trust(cluster.manager, machine)
    cluster.manager.type(f"python3 -m venv new; new/bin/pip install --quiet {NEW}")
    tasks, versions = cluster.tasks(), []
    for wheel in (NEW, OLD, NEW):
        cluster.manager.type(f"new/bin/shoal upgrade --login ann {wheel}")
        (version,) = set(cluster.run("/opt/shoal/current/bin/shoal --version"))
        versions.append(version)
        check(cluster)
    assert versions[0] == versions[2] != versions[1]
    cluster.manager.run("shoal cluster finalize")
    with pytest.raises(CommandFailed, match="restore"):
        cluster.manager.type(f"new/bin/shoal upgrade --login ann {OLD}")
    check(cluster)
    assert cluster.tasks() == tasks
