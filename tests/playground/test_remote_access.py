"""A client outside the cluster, over real ssh: `shoal node add`, `ssh://`, and another manager.

Playground hosts have no systemd, and run this code already; tests/machines has the installation.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.tools.provision import exposure
from tests.manual.blocks import block
from tests.support import ssh
from tests.support.cluster import eventually, playground
from tests.support.laptop import Laptop
from tests.support.shapes import shape

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600), pytest.mark.story("laptop")]


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Laptop]:
    if ssh.server() is None:
        pytest.skip("there is no sshd to log in by: setup/tests unpacks one")
    folder = tmp_path_factory.mktemp("remote")
    with playground(**shape(hosts=3, managers=0, calm=True)) as cluster:
        shell = ssh.SecureShell(cluster.playground, folder)
        try:
            yield Laptop(cluster, folder, shell)
        finally:
            shell.stop()


def test_the_first_machine_creates_the_cluster_that_the_client_then_uses(laptop: Laptop) -> None:
    assert "joined as a manager" in laptop.type(f"shoal node add {laptop.logins[0]}")
    before = laptop.let_in()
    assert laptop.type("shoal node ls").count("Active") == 1
    assert laptop.let_in() == before + 1


def test_a_machine_of_another_cluster_is_refused_before_any_is_changed(laptop: Laptop) -> None:
    other = laptop.cluster.playground.engine("host3")
    other.post(
        "/swarm/init", {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": laptop.cluster.address("host3")}
    )
    assert "another cluster" in laptop.refused(f"shoal node add {' '.join(laptop.logins[1:])}")
    assert len(laptop.cluster.nodes()) == 1
    other.post("/swarm/leave", force=True)


def test_run_again_it_adds_only_what_is_missing(laptop: Laptop) -> None:
    said = laptop.type(f"shoal node add {' '.join(laptop.logins)}").splitlines()
    assert [line.partition(": ")[2] for line in said] == [
        "is already a manager",
        *["joined as a manager"] * 2,
    ]
    laptop.cluster.wait_ready(3)
    text = block("docs/how-to/remote-access.md", "export SHOAL_HOST=ssh:").text
    assert laptop.type(text.replace("ann@192.0.2.11", laptop.logins[1])).count("Active") == 3


def test_a_refused_login_and_a_missing_socket_are_told_apart(laptop: Laptop) -> None:
    address = laptop.cluster.address("host1")
    assert "the login was refused" in laptop.refused(f"shoal -H ssh://nobody-here@{address} info")
    assert "is shoald running there?" in laptop.refused(f"shoal -H ssh://root@{address}/run/none.sock info")


def test_another_manager_answers_for_the_cluster_but_not_for_the_node(laptop: Laptop) -> None:
    laptop.cluster.playground.stop_daemon("host1")
    eventually("another manager answers", lambda: laptop.attempt("shoal node ls").returncode == 0)
    assert "Using the manager at" in laptop.attempt("echo word | shoal secret create pin -").stderr
    assert len(laptop.cluster.playground.engine("host2").get("/secrets")) == 1
    assert "no engine answers" in laptop.refused("shoal info")


def start_over(laptop: Laptop) -> None:
    for host in laptop.cluster.hosts[:2]:
        laptop.cluster.playground.engine(host).post("/swarm/leave", force=True)


def add_two(laptop: Laptop) -> tuple[list[str], str]:
    """Make a cluster of the first two hosts; return their data-path addresses, and the command's remarks."""
    done = laptop.attempt(f"shoal node add --new-cluster {' '.join(laptop.logins[:2])}")
    assert done.returncode == 0, done.stderr
    return sorted(exposure.data_paths(laptop.cluster.playground.engine("host1")).values()), done.stderr


def test_a_private_network_is_preferred_if_it_connects_the_machines(laptop: Laptop) -> None:
    """As in a cloud: a public address, a private /32 with a route, and a range that each has for itself."""
    laptop.cluster.playground.stop_daemon("host3")
    laptop.cluster.playground.restart_daemon("host1")
    start_over(laptop)
    for number in (1, 2):
        laptop.on(
            f"host{number}",
            f"""ip address add 192.88.99.{number}/24 dev eth0
            ip link add apart type veth peer name nowhere; ip link set apart up; ip link set nowhere up
            ip address add 10.77.0.{number}/24 dev apart
            ip link add private link eth0 type macvlan mode bridge; ip link set private up
            ip address add 10.88.0.{number}/32 dev private; ip route add 10.88.0.0/16 dev private
            echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore""",
        )
    addresses, said = add_two(laptop)
    assert addresses == ["10.88.0.1", "10.88.0.2"]
    assert "unencrypted" not in said


def test_a_new_node_follows_the_clusters_private_data_path(laptop: Laptop) -> None:
    start_over(laptop)
    laptop.on("host1", "shoal swarm init --advertise-addr 192.88.99.1 --data-path-addr 10.88.0.1")
    addresses, said = add_two(laptop)
    assert addresses == ["10.88.0.1", "10.88.0.2"]
    assert {node["Status"]["Addr"] for node in laptop.cluster.nodes().values()} == {
        "192.88.99.1",
        "192.88.99.2",
    }
    assert "unencrypted" not in said


def test_on_a_public_network_the_advice_encrypts_the_traffic(laptop: Laptop, archive: Path) -> None:
    start_over(laptop)
    for address in ("10.88.0.1", "10.77.0.1", laptop.cluster.address("host1")):
        laptop.on("host2", f"ip route add unreachable {address}")
    addresses, said = add_two(laptop)
    assert addresses == ["192.88.99.1", "192.88.99.2"]
    assert "travels unencrypted in ingress" in said
    networks, *commands = (line.strip() for line in said.splitlines() if line.startswith("    "))
    laptop.on("host1", "\n".join(commands))
    laptop.on("host2", f"docker load --input {archive}")
    (project := laptop.folder / "site").mkdir()
    (project / "compose.yml").write_text(f"""{networks}
services:
  web:
    image: busybox
    pull_policy: never
    command: httpd -f -h /etc
    hostname: served
    ports: ["8080:80"]
    deploy: {{placement: {{constraints: [node.hostname == host2]}}}}
""")
    laptop.type(f"cd {project}; shoal deploy --yes --resolve-image never")
    assert "travels unencrypted by default in new networks" in laptop.type("shoal system exposure")
    ask = ["curl", "--silent", "--max-time", "2", "http://192.88.99.1:8080/hostname"]
    eventually("the site answers", lambda: laptop.cluster.playground.run("host1", ask).stdout == "served\n")
