"""What systemd and the distribution do to a node: a reboot, and a Python that goes away."""

import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.tools.demo.base_images import POSTGRES
from tests.machines.cluster import WAIT_SECONDS, from_wheel
from tests.machines.group import Group
from tests.machines.image import image
from tests.machines.machine import BOOT_SECONDS, Machine
from tests.machines.workshop import scratch, workshop
from tests.manual.blocks import block
from tests.support.cluster import eventually

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1800)]

GRACE_SECONDS = 40
"""This is more than the unit's TimeoutStopSec."""
_RESTART = b"reboot: Restarting system"
_FORCED = r".*(?:timed out\. (?:Killing|Terminating)|result 'timeout'|Waiting for process).*"
"""systemd's messages when a unit or a process that was left over holds up the shutdown."""


@pytest.fixture(scope="module")
def group(records: Path) -> Iterator[Group]:
    """One machine, which is a cluster and has PostgreSQL's image."""
    postgres = POSTGRES.archive()  # before the machines' LAN hides the package servers
    with workshop(), scratch() as disks, Group(machine := Machine(2, image(), disks, records)) as one:
        one.start()
        machine.type(from_wheel())
        machine.put(postgres, "/run/image.tar")
        machine.run("docker load --input /run/image.tar; rm /run/image.tar")
        machine.run("docker load --input /srv/images/*.tar; shoal swarm init")
        yield one


def reboot(machine: Machine) -> float:
    """Have systemd reboot a machine, and return the seconds until its kernel was done."""
    seen = machine.console.stat().st_size
    machine.run("true")
    begun = time.monotonic() + 5  # the agent, which the reboot ends, answers first
    machine.run("(sleep 5; systemctl reboot) >/dev/null 2>&1 &")
    eventually("it is down", lambda: _RESTART in machine.console.read_bytes()[seen:], BOOT_SECONDS, 0.2)
    seconds = time.monotonic() - begun
    machine.cut_power()  # the kernel would start again without the line to its agent
    machine.start()
    return seconds


@pytest.mark.parametrize("daemon", ["running", "stopped"])
def test_a_reboot_stops_containers_in_order(group: Group, daemon: str) -> None:
    (machine,), name = group.machines, f"db-{daemon}"
    machine.run(
        f"docker service create --detach --no-resolve-image --name {name} --restart-condition on-failure"
        f" --stop-grace-period {GRACE_SECONDS}s"
        " --env POSTGRES_DB=shop --env POSTGRES_PASSWORD_FILE=/etc/hostname"
        f" --mount source={name},target=/var/lib/postgresql/data postgres:17;"
        f"docker run --detach --pull never --name deaf-{daemon} --stop-timeout {GRACE_SECONDS} web sleep 1d"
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
    assert machine.run("docker inspect --format '{{.State.ExitCode}}' deaf-" + daemon) == "137"
    machine.run(f"docker service rm {name}")
    assert seconds >= GRACE_SECONDS, "the container that ignores SIGTERM gets its whole grace period"
    journal = machine.run("journalctl --boot -1 --no-pager --output cat _PID=1")
    shutdown = journal.partition("Stopped target multi-user.target")[2]
    assert "shoald.service: Deactivated successfully" in shutdown
    assert "shoal-shutdown.service: Deactivated successfully" in shutdown
    assert re.findall(_FORCED, shutdown + machine.console.read_text(errors="replace")) == []


def test_a_node_whose_python_is_gone_is_repaired(group: Group) -> None:
    """It is the only manager, so no cluster answers meanwhile. The client is the wheel's environment."""
    (machine,) = group.machines
    python = machine.run("basename $(readlink /opt/shoal/current/bin/python)")
    assert machine.run(f"apt-mark showmanual {python}") == python
    machine.run(
        "mkdir -p /root/.ssh; cd /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f id_ed25519;"
        f"ssh-keyscan {machine.address} >>known_hosts;"
        "useradd --create-home ann; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann;"
        "install -D -m 644 id_ed25519.pub /home/ann/.ssh/authorized_keys;"
        "docker run --detach --pull never --name stays web sleep 1d"
    )
    state = "docker inspect --format '{{.State.Pid}}' stays; docker node ls --quiet"
    before = machine.run(state)
    machine.run(
        "cd /opt/shoal; mv $(readlink current) old-python3.9; ln -sfn /opt/shoal/old-python3.9 current;"
        "for each in current/bin/python*; do ln -sf /usr/bin/python3.9 $each; done;"
        "! systemctl restart shoald"
    )
    client = f"export PATH=/root/shoal/bin:$PATH SHOAL_HOST=ssh://ann@{machine.address}\n"
    assert "is already a manager" in machine.type(
        client + block("docs/how-to/upgrade.md", "shoal node add").text
    )
    assert machine.run(state) == before
