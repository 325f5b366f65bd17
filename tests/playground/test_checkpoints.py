"""`docker checkpoint` where CRIU works, and what is said where it is not installed."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.manual.blocks import block
from tests.manual.images import WEB_SERVER, image
from tests.manual.reader import at_a_host
from tests.support import ssh
from tests.support.cluster import Cluster, eventually, playground
from tests.support.criu import CRIU, WORKS

pytestmark = pytest.mark.playground

COUNT = (
    "echo kept > /state; exec 3>>/state; i=0; while :; do i=$((i+1)); echo $i; echo $i >&3; sleep 0.2; done"
)


@pytest.fixture(scope="module")
def hosts(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """Two engines that know nothing of each other."""
    with playground(hosts=2, managers=0) as cluster:
        for host in ("host1", "host2"):
            cluster.docker("load", "--input", str(archive), host=host)
        yield cluster


def numbers(hosts: Cluster, name: str, host: str = "host1") -> list[int]:
    return [int(line) for line in hosts.docker("logs", name, host=host).split()]


@pytest.mark.skipif(CRIU is not None, reason="CRIU is installed")
def test_without_criu_its_package_is_named(hosts: Cluster) -> None:
    hosts.docker("run", "-d", "--name", "plain", "busybox", "sleep", "1000")
    assert "install the package criu" in hosts.refused("checkpoint", "create", "plain", "k1")
    assert hosts.docker("inspect", "--format", "{{.State.Status}}", "plain") == "running"
    assert hosts.docker("checkpoint", "ls", "plain") == "CHECKPOINT NAME"
    hosts.docker("rm", "-f", "plain")


@pytest.mark.skipif(not WORKS, reason="CRIU is not installed, or does not work with this kernel")
def test_a_container_goes_on_where_it_was(hosts: Cluster) -> None:
    """On its host, with its address if that is free, then on another with the files that it has changed."""
    shelf = str(hosts.playground.layout.directory / "shelf")
    publish = ("--publish", "8151:80")
    fetch_state = ["curl", "-s", "http://127.0.0.1:8151/state"]
    hosts.docker("run", "-d", "--name", "lower", "busybox", "sleep", "1000")
    hosts.docker(
        "run", "-d", "--name", "count", *publish, "busybox", "sh", "-c", f"httpd -p 80 -h /; {COUNT}"
    )
    address = "{{.NetworkSettings.Networks.bridge.IPAddress}}"
    before = hosts.docker("inspect", "--format", address, "count")
    eventually("it counts", lambda: len(numbers(hosts, "count")) > 3)
    hosts.docker("checkpoint", "create", "count", "k1")
    written = numbers(hosts, "count")
    hosts.docker("rm", "--force", "lower")  # an ordinary start would now get this lower address
    hosts.docker("start", "--checkpoint", "k1", "count")
    assert hosts.docker("inspect", "--format", address, "count") == before
    eventually("it goes on", lambda: len(numbers(hosts, "count")) > len(written))
    assert hosts.playground.run("host1", fetch_state).stdout.startswith("kept")

    hosts.docker("checkpoint", "create", "count", "displaced")
    written = numbers(hosts, "count")
    for name in ("lower", "usurper"):
        hosts.docker("run", "-d", "--name", name, "busybox", "sleep", "1000")
    assert hosts.docker("inspect", "--format", address, "usurper") == before
    hosts.docker("start", "--checkpoint", "displaced", "count")
    assert hosts.docker("inspect", "--format", address, "count") != before
    eventually("it goes on", lambda: len(numbers(hosts, "count")) > len(written))
    assert hosts.playground.run("host1", fetch_state).stdout.startswith("kept")

    hosts.docker("checkpoint", "create", "--checkpoint-dir", shelf, "count", "k2")
    written = numbers(hosts, "count")
    assert written == list(range(1, len(written) + 1))
    hosts.docker("create", "--name", "count", *publish, "busybox", "sh", "-c", "unused", host="host2")
    hosts.docker("start", "--checkpoint-dir", shelf, "--checkpoint", "k2", "count", host="host2")
    eventually("it goes on", lambda: len(numbers(hosts, "count", "host2")) > 3)
    assert numbers(hosts, "count", "host2")[0] == written[-1] + 1
    state = hosts.docker("exec", "count", "cat", "/state", host="host2").split()
    assert state[: len(written) + 2] == ["kept", *(str(each) for each in range(1, len(written) + 2))]


@pytest.mark.skipif(not WORKS, reason="CRIU is not installed, or does not work with this kernel")
def test_a_full_disk_leaves_the_container_running(hosts: Cluster) -> None:
    shelf = str(hosts.playground.layout.directory / "small")
    make = f"mkdir {shelf} && mount -t tmpfs -o size=100k tmpfs {shelf}"
    hosts.playground.run("host1", ["sh", "-c", make])
    hosts.docker("run", "-d", "--name", "full", "busybox", "sleep", "1000")
    said = hosts.refused("checkpoint", "create", "--checkpoint-dir", shelf, "full", "k1")
    assert "No space left on device" in said
    assert hosts.docker("checkpoint", "ls", "--checkpoint-dir", shelf, "full") == "CHECKPOINT NAME"
    assert hosts.docker("exec", "full", "echo", "alive") == "alive"


SSH = """\
Host other
HostName {address}
HostKeyAlias {address}
IdentityFile {keys}/user
UserKnownHostsFile {keys}/known_hosts
"""


@pytest.mark.skipif(not WORKS or ssh.server() is None, reason="there is no CRIU that works, or no sshd")
@pytest.mark.skipif(str(CRIU).startswith("/srv/"), reason="the hosts' own /srv would hide this CRIU")
def test_a_container_moves_as_the_manual_says(hosts: Cluster, tmp_path: Path) -> None:
    """Each host has an /srv of its own, and host1 knows host2 as `other`."""
    folders = [tmp_path / name for name in ("keys", "host1", "host2")]
    for folder in folders:
        folder.mkdir()
    hosts.load(image(tmp_path, "nginx:latest", *WEB_SERVER))
    server = ssh.SecureShell(hosts.playground, folders[0])
    server.start("host2")
    reader, other = (at_a_host(hosts.playground, folder, folder.name) for folder in folders[1:])
    try:
        for each in (reader, other):
            each.run("mount -t tmpfs tmpfs /srv")
        settings = SSH.format(address=hosts.address("host2"), keys=folders[0])
        reader.run(f"cat >>/etc/ssh/ssh_config <<END\n{settings}END\n")
        reader.run("docker run --detach --name web --publish 80:80 nginx")
        reader.run(block("docs/how-to/containers.md", "docker checkpoint create").text)
        assert hosts.fetch("host2", 80) == "hello"
    finally:
        for each in (reader, other):
            each.close()
        server.stop()
