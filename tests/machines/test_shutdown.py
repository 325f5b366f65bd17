"""What systemd and the distribution do to a node: a reboot, and a Python that goes away."""

import time
from pathlib import Path

import pytest

from shoal.demo.base_images import POSTGRES
from tests.machines.cluster import WAIT_SECONDS, Cluster
from tests.machines.machine import BOOT_SECONDS, Machine
from tests.manual.blocks import block
from tests.support.cluster import eventually

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1800)]

GRACE_SECONDS = 40
"""This is more than the unit's TimeoutStopSec."""
_RESTART = b"reboot: Restarting system"


@pytest.fixture(scope="module", autouse=True)
def postgres() -> Path:
    """The image, made before the machines' LAN hides the package servers."""
    return POSTGRES.archive()


def reboot(machine: Machine) -> float:
    """Have systemd reboot a machine, and return the seconds until its kernel was done."""
    seen = machine.console.stat().st_size
    machine.run("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot")
    begun = time.monotonic() + 1
    eventually("it is down", lambda: _RESTART in machine.console.read_bytes()[seen:], BOOT_SECONDS, 0.2)
    seconds = time.monotonic() - begun
    machine.cut_power()  # the kernel would start again without the line to its agent
    machine.start()
    return seconds


@pytest.mark.parametrize("daemon", ["running", "stopped"])
def test_a_reboot_stops_containers_in_order(cluster: Cluster, postgres: Path, daemon: str) -> None:
    machine, name = cluster.manager, f"db-{daemon}"
    machine.put(postgres, "/run/image.tar")
    machine.run(
        "docker load --input /run/image.tar; rm /run/image.tar;"
        f"docker service create --detach --no-resolve-image --name {name} --restart-condition on-failure"
        f" --constraint node.hostname=={machine.name} --stop-grace-period {GRACE_SECONDS}s"
        f" --env POSTGRES_PASSWORD=secret --mount source={name},target=/var/lib/postgresql/data postgres:17;"
        f"docker run --detach --pull never --name deaf --stop-timeout {GRACE_SECONDS} web sleep 1d"
    )
    ours = f"docker ps --quiet --filter label=com.docker.swarm.service.name={name}"

    def serving() -> str:
        """Return PostgreSQL's container. While it makes its files, it does not listen on TCP."""
        script = f'id=$({ours}) && docker logs "$id" 2>&1 | grep -A9 "on IPv4" | grep -q "ready to accept"'
        return machine.run(f"{{ {script} && echo $id; }} 2>/dev/null || true")

    before = eventually("PostgreSQL serves", serving, WAIT_SECONDS, 2)
    machine.run("systemctl restart shoald shoal-shutdown")
    assert serving() == before, "a restart stops nothing"
    if daemon == "stopped":
        machine.run("systemctl stop shoald")

    seconds = reboot(machine)
    print(f"down after {seconds:.1f} s")
    after = eventually("PostgreSQL serves again", serving, WAIT_SECONDS, 2)
    old = machine.run(f"docker logs {before}").rpartition("ready to accept connections")[2]
    assert "received fast shutdown request" in old
    assert "database system is shut down" in old
    assert "database system was shut down at" in machine.run(f"docker logs {after}")
    tasks = machine.run(f"docker service ps --no-trunc {name}")
    assert "stopped, because its machine was shut down" in tasks
    assert machine.run("docker inspect --format '{{.State.ExitCode}}' deaf") == "137"
    start_of_daemon = 0 if daemon == "running" else 30
    assert GRACE_SECONDS <= seconds <= GRACE_SECONDS + 10 + start_of_daemon
    machine.run(f"docker rm deaf; docker service rm {name}")
    cluster.check()


def test_a_node_whose_python_is_gone_is_repaired(cluster: Cluster) -> None:
    manager, worker, before = cluster.manager, cluster.worker, cluster.tasks()
    python = worker.run("basename $(readlink /opt/shoal/current/bin/python)")
    assert worker.run(f"apt-mark showmanual {python}") == python
    manager.run("mkdir -p /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519")
    manager.run(f"ssh-keyscan {worker.address} >>/root/.ssh/known_hosts")
    worker.run(
        "useradd --create-home ann; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann; cd /home/ann;"
        f"mkdir .ssh; echo '{manager.run('cat /root/.ssh/id_ed25519.pub')}' >.ssh/authorized_keys"
    )
    worker.run(
        "cd /opt/shoal; mv $(readlink current) old-python3.9; ln -sfn /opt/shoal/old-python3.9 current;"
        "for each in current/bin/python*; do ln -sf /usr/bin/python3.9 $each; done;"
        "! systemctl restart shoald"
    )
    said = manager.type(block("docs/how-to/upgrade.md", "shoal node add").text)
    assert "is already a worker" in said
    eventually("it is ready", lambda: manager.run("docker node ls").count("Ready") == 2, WAIT_SECONDS, 2)
    cluster.check()
    assert before[0] == cluster.tasks()[0]
