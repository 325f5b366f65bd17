"""The manual's blocks that found a cluster, or are for its bad days: steps of one cluster's life."""

import re
import shutil
import sys
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from shoal.tools.playground.layout import CLIENT, CLIENT_ADDRESS
from tests.manual.blocks import ROOT, block
from tests.manual.images import WEB_SERVER, image
from tests.manual.reader import Reader, at_a_host
from tests.support import registries
from tests.support.cluster import Cluster, eventually, playground
from tests.support.registries import PASSWORD, USER

pytestmark = [pytest.mark.playground, pytest.mark.story("machines"), pytest.mark.timeout(900)]

REGISTRY, AUTHORITY = "registry.example.org", "ca.example.org"
OTHERS = ("host2", "host3")
PASSPHRASE = "a long passphrase"
Log = Callable[[str], Reader]


@pytest.fixture(scope="module")
def machines() -> Iterator[Cluster]:
    """Three machines in no cluster."""
    with playground(managers=0, insecure_registries=(registries.OPEN, REGISTRY)) as cluster:
        yield cluster


@pytest.fixture
def log_in(machines: Cluster, tmp_path: Path) -> Iterator[Log]:
    """Logs a reader in on a host."""
    readers, numbers = [], count()

    def log_in(host: str) -> Reader:
        (folder := tmp_path / str(next(numbers))).mkdir()
        readers.append(at_a_host(machines.playground, folder, host))
        return readers[-1]

    yield log_in
    for reader in readers:
        reader.close()


def join_command(printed: str) -> str:
    """What the reader copies from the answer to `docker swarm join-token`."""
    return re.findall(r"docker swarm join --token \S+ \S+", printed)[-1]


def managers(cluster: Cluster) -> int:
    """How many take part."""
    listed = cluster.docker("node", "ls", "--format", "{{.ManagerStatus}}")
    return len(re.findall("Leader|Reachable", listed))


def replace_disk(cluster: Cluster, host: str) -> None:
    """Start a host that is off as a new machine with the old one's address."""
    shutil.rmtree(cluster.playground.host(host).data / "swarm")
    cluster.playground.start(host)


def test_a_cluster_begins(machines: Cluster, log_in: Log) -> None:
    command = join_command(
        log_in("host1").run(block("docs/how-to/install.md", "sudo docker swarm init").text)
    )
    for host in OTHERS:
        log_in(host).run(command)
    eventually("three managers", lambda: managers(machines) == 3)


def test_it_is_healthy(machines: Cluster, log_in: Log) -> None:
    """The exit status is 3 where the disk is slow."""
    text = block("docs/how-to/operate.md", "shoal cluster health").text.strip()
    assert "3 of 3 managers take part" in log_in("host1").run(f"{text} || [ $? = 3 ]")


def test_it_pulls_with_a_password(machines: Cluster, log_in: Log, tmp_path: Path) -> None:
    registries.start(machines.playground)
    name_the_client(machines, REGISTRY, "host1", "host2", "host3")
    redirect = "nft 'add table ip web; add chain ip web in { type nat hook prerouting priority -100; };"
    redirect += " add rule ip web in tcp dport 80 redirect to :5001'"
    assert machines.playground.run(CLIENT, ["sh", "-c", redirect]).returncode == 0
    shop = f"{registries.OPEN}/shop:1"
    registries.push(machines.playground, image(tmp_path, shop, *WEB_SERVER), shop)
    text = block("docs/how-to/images.md", "docker login").text
    assert "Login Succeeded" in log_in("host1").converse(text, USER, PASSWORD)
    machines.docker("service", "rm", "shop")


def name_the_client(cluster: Cluster, name: str, *hosts: str) -> None:
    """Give the machine outside a name that these hosts know."""
    for host in hosts:
        entry = f"echo {CLIENT_ADDRESS} {name} >>/etc/hosts"
        assert cluster.playground.run(host, ["sh", "-c", entry]).returncode == 0


def test_a_ca_outside_signs(machines: Cluster, log_in: Log) -> None:
    reader = log_in("host1")
    home = reader.run("pwd").strip()
    name_the_client(machines, AUTHORITY, "host1", "host2", "host3")
    server = f"{sys.executable} -m tests.support.cfssl {home} {AUTHORITY} 8888"
    ready = f"until [ -e {home}/root.pem ]; do sleep 0.1; done"
    script = f"cd {ROOT}; setsid {server} </dev/null >{home}/log 2>&1 & {ready}"
    assert machines.playground.run(CLIENT, ["sh", "-c", script]).returncode == 0
    reader.run(block("docs/how-to/security.md", "docker swarm ca --rotate --ca-cert root.pem \\").text)
    assert machines.docker("swarm", "ca") == Path(home, "root.pem").read_text().strip()
    machines.docker("swarm", "ca", "--rotate", "--quiet")


def test_a_locked_manager_is_opened(machines: Cluster, log_in: Log) -> None:
    machines.docker("swarm", "update", "--autolock=true")
    key = machines.docker("swarm", "unlock-key", "--quiet")
    machines.playground.restart_daemon("host1")
    state = ("info", "--format", "{{.Swarm.LocalNodeState}}")
    assert machines.docker(*state) == "locked"
    log_in("host1").converse(block("docs/how-to/security.md", "docker swarm unlock\n").text, key)
    assert machines.docker(*state) == "active"
    eventually("three managers", lambda: managers(machines) == 3)
    machines.docker("swarm", "update", "--autolock=false")


def test_a_dead_manager_is_replaced(machines: Cluster, log_in: Log) -> None:
    machines.playground.kill("host3")
    assert "Leader" in machines.docker("node", "ls")  # at once: a look waits for the next one
    printed = log_in("host1").run(
        block("docs/how-to/high-availability.md", "docker node demote host3\ndocker node rm").text
    )
    replace_disk(machines, "host3")
    log_in("host3").run(join_command(printed))
    eventually("three managers", lambda: managers(machines) == 3)


def test_a_cluster_without_a_quorum_goes_on(machines: Cluster, log_in: Log) -> None:
    machines.playground.kill(*OTHERS)
    eventually("host1 misses them", lambda: machines.attempt("node", "ls").returncode)
    log_in("host1").run(
        block("docs/how-to/high-availability.md", "docker swarm init --force-new-cluster").text
    )
    assert managers(machines) == 1


def test_a_cluster_without_managers_is_restored(machines: Cluster, log_in: Log) -> None:
    machines.docker("config", "create", "kept", "-", stdin="x")
    reader = log_in("host1")
    reader.run(block("docs/how-to/backup.md", "echo 'a long passphrase'").text)
    file = Path(reader.run("pwd").strip(), "cluster.backup")
    machines.playground.kill("host1")
    replace_disk(machines, "host1")
    reader = log_in("host1")
    reader.run(f"cp {file} .")
    reader.converse(block("docs/how-to/backup.md", "sudo shoal restore managers").text, PASSPHRASE)
    assert machines.docker("config", "ls", "--format", "{{.Name}}") == "kept"
