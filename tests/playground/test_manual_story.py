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

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.story("machines"),
    pytest.mark.timeout(900),
]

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


@pytest.fixture(scope="module")
def share(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder that outlives the hosts, for the backups and their passphrase."""
    return tmp_path_factory.mktemp("share")


def with_share(text: str, share: Path) -> str:
    """A block as it is typed where the backups are."""
    return f"cd {share}\n" + text.replace("/mnt/backups", str(share))


def orders(cluster: Cluster) -> str:
    """What the service db finds in its volume."""
    return cluster.enter(cluster.running("db", 1)[0], "cat /data/orders")


def test_backups_are_set_up_and_tried(machines: Cluster, log_in: Log, share: Path, tmp_path: Path) -> None:
    """The service db goes to host3, which has its volume."""
    machines.load(image(tmp_path, "nginx:latest", *WEB_SERVER))
    log_in("host3").run(
        "docker run --rm --pull never -v shop_db:/data --entrypoint sh nginx -c 'echo 42 >/data/orders'\n"
        "shoal service create --detach --name db --data-guard --no-resolve-image --stop-grace-period 0s"
        " --constraint node.hostname==host3 --mount type=volume,source=shop_db,target=/data nginx"
    )
    assert orders(machines) == "42"
    reader = log_in("host1")
    reader.run("shoal service update --detach --no-resolve-image --constraint-rm node.hostname==host3 db")
    reader.run(with_share(block("docs/how-to/production.md", "head -c 24").text, share))
    reader.run(block("docs/how-to/production.md", "shoal restore volume").text)
    assert "orders" in reader.run("shoal volume export shop_db-trial trial.tar; tar -tf trial.tar")
    reader.run("shoal volume rm shop_db-trial")


def test_a_dead_manager_is_replaced(machines: Cluster, log_in: Log) -> None:
    machines.playground.kill("host3")
    assert "Leader" in machines.docker("node", "ls")  # at once: a look waits for the next one
    status = ("node", "inspect", "host3", "--format", "{{.Status.State}}")
    eventually("host3 is down", lambda: machines.docker(*status) == "down")
    reader = log_in("host1")
    health = block("docs/how-to/disasters.md", "shoal cluster health").text.strip()
    assert "host3" in reader.run(f"{health} || [ $? -ge 3 ]")
    reader.run(block("docs/how-to/disasters.md", "shoal restore volume").text)
    assert orders(machines) == "42"
    printed = log_in("host1").run(
        block("docs/how-to/disasters.md", "docker node demote host3\ndocker node rm").text
    )
    machines.docker("service", "rm", "db")
    replace_disk(machines, "host3")
    log_in("host3").run(join_command(printed))
    eventually("three managers", lambda: managers(machines) == 3)


def test_a_cluster_without_a_quorum_goes_on(machines: Cluster, log_in: Log) -> None:
    machines.playground.kill(*OTHERS)
    eventually("host1 misses them", lambda: machines.attempt("node", "ls").returncode)
    log_in("host1").run(block("docs/how-to/disasters.md", "docker swarm init --force-new-cluster").text)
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
    reader.converse(block("docs/how-to/restore.md", "sudo shoal restore managers").text, PASSPHRASE)
    assert machines.docker("config", "ls", "--format", "{{.Name}}") == "kept"


def test_a_cluster_is_restored_from_its_repository(machines: Cluster, log_in: Log, share: Path) -> None:
    """First without volumes, then with them: db's goes to host1, as host3 stays away."""
    state = block("docs/how-to/disasters.md", "sudo shoal restore cluster /mnt/backups/shoal --state-only")
    whole = block("docs/how-to/disasters.md", "sudo shoal restore cluster /mnt/backups/shoal \\")
    for text in (state.text, f"{whole.text.strip()} --node host3=host1"):
        machines.playground.kill("host1")
        replace_disk(machines, "host1")
        log_in("host1").run(with_share(text, share))
        assert machines.docker("service", "ls", "--format", "{{.Name}}") == "db"
    assert orders(machines) == "42"
