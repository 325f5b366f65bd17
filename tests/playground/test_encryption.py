"""Encrypted overlay networks in a real cluster: from `--opt encrypted` to what passes on the underlay."""

import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.restarts import restart_announced
from tests.support.shapes import THREE_HOSTS

pytestmark = pytest.mark.playground

MARK = "a-payload-that-nobody-may-read"
TAP = """
import select, socket, sys
tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
tap.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
tap.bind(("eth0", 0))
print("ready", flush=True)
count, read, ports = 0, 0, set()
while tap in select.select([tap, sys.stdin], [], [])[0]:  # until it is told, and has read all
    frame = tap.recv(65535)
    count += 1
    read += sys.argv[1].encode() in frame
    if frame[12:14] == b"\\x08\\x00" and frame[23] == 17:
        ports.add(int.from_bytes(frame[36:38], "big"))
print(count, read, *sorted(ports))
"""


@pytest.fixture(scope="module")
def cluster(archive: Path) -> Iterator[Cluster]:
    with playground(**THREE_HOSTS) as own:
        own.load(archive)
        yield own


class Tap:
    """What passes a host's eth0 until `seen`: frames, those with MARK in them, and UDP ports."""

    def __init__(self, cluster: Cluster, host: str) -> None:
        command = ["python3", "-c", TAP, MARK]
        self._process = cluster.playground.popen(host, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "ready\n"

    def seen(self) -> tuple[int, int, list[int]]:
        said, _ = self._process.communicate("enough\n", timeout=60)
        count, read, *ports = map(int, said.split())
        return count, read, ports


@contextmanager
def lossless(cluster: Cluster, source: Json, address: str) -> Iterator[None]:
    """200 pings a second from a task while the block runs; none may be lost."""
    pid = str(cluster.container(source)["State"]["Pid"])
    script = f"ping -n -i 0.005 {address} & read line; kill -INT $!; wait"
    command = ["nsenter", "-t", pid, "-n", "sh", "-c", script]
    with tempfile.NamedTemporaryFile("w") as said:

        def answers() -> set[int]:
            return {int(number) for number in re.findall(r"icmp_seq=(\d+) ttl=", Path(said.name).read_text())}

        process = cluster.playground.popen(
            cluster.host_of(source), command, stdin=subprocess.PIPE, stdout=said
        )
        try:
            yield
            so_far = len(answers())
            eventually("100 more pings are answered", lambda: len(answers()) > so_far + 100)
            process.communicate("enough\n", timeout=30)
        finally:
            process.kill()
        answered = answers()
    # What was sent last may be on its way yet.
    lost = sorted(set(range(1, max(answered))) - answered)
    assert not lost, f"{len(lost)} of {max(answered)} pings were lost, from {lost[0]} to {lost[-1]}"


def address(task: Json, network: str) -> str:
    for attachment in task["NetworksAttachments"]:
        if attachment["Network"]["Spec"]["Name"] == network:
            return str(attachment["Addresses"][0]).partition("/")[0]
    raise AssertionError(f"{network} not in {task['NetworksAttachments']}")


def encryption(cluster: Cluster, network: str = "vault") -> Json:
    found: Json = cluster.curl("host1", "GET", f"/networks/{network}")[1]["Encryption"]
    return found


def epochs(cluster: Cluster) -> set[tuple[int, ...]]:
    """Return the cluster's newest and oldest epoch, and those of each node. A failure then shows them."""
    said = encryption(cluster)
    return {(said["Epoch"],), (said["OldestEpoch"],), *(tuple(node["Epochs"]) for node in said["Nodes"])}


def devices(cluster: Cluster, host: str) -> list[str]:
    links = json.loads(cluster.playground.run(host, ["ip", "-j", "link"]).stdout)
    return [each["ifname"] for each in links if each["ifname"].startswith("shs")]


def ping(cluster: Cluster, source: Json, target: str) -> bool:
    return " 0% packet loss" in cluster.enter(source, f"ping -c 1 -W 1 {target} || true")


def by_host(cluster: Cluster) -> list[Json]:
    """The three tasks, once they run."""
    return sorted(cluster.running("box", 3), key=cluster.host_of)


def test_the_life_of_an_encrypted_network(cluster: Cluster) -> None:
    assert "no keys to rotate" in cluster.curl("host1", "POST", "/shoal/networks/rotate-keys")[1]["message"]
    cluster.docker("network", "create", "-d", "overlay", "--attachable", "--opt", "encrypted", "vault")
    assert "encrypted" in cluster.inspect("network", "vault")["Options"]
    serve = ("--", "sh", "-c", f"echo {MARK} > /index.html; httpd -f -p 80 -h /")
    cluster.run("box", "--network", "vault", "--mode", "global", *serve, replicas=3)
    one, two, three = by_host(cluster)
    for task, other in ((one, two), (two, three), (three, one)):
        eventually("they reach each other", lambda t=task, o=other: ping(cluster, t, address(o, "vault")))
    eventually("the first keys are in force", lambda: epochs(cluster) == {(1,)})
    assert {node["Method"] for node in encryption(cluster)["Nodes"]} <= {"kernel", "userspace"}

    tap = Tap(cluster, "host1")
    for _ in range(3):
        assert cluster.enter(one, f"timeout 5 wget -q -O - http://{address(two, 'vault')}/") == MARK
    count, read, ports = tap.seen()
    assert count > 10
    assert read == 0
    assert 4788 in ports
    assert 4789 not in ports

    # Rotation, and then a restart of the daemon, under traffic.
    with lossless(cluster, one, address(two, "vault")):
        assert cluster.curl("host1", "POST", "/shoal/networks/rotate-keys")[0] == 200
        eventually("new keys are in force", lambda: epochs(cluster) == {(2,)})
    assert encryption(cluster)["Because"] == "somebody asked for it"
    before = devices(cluster, "host1")
    with lossless(cluster, two, address(one, "vault")):
        restart_announced(cluster, "host1")
    assert devices(cluster, "host1") == before
    cluster.wait_ready(1)

    # A node that is cut off while keys are rotated has the new ones once it is back.
    cluster.playground.partition("host3")
    assert cluster.curl("host1", "POST", "/shoal/networks/rotate-keys")[0] == 200
    eventually("there are new keys", lambda: encryption(cluster)["Epoch"] == 3)
    eventually("the others reach each other", lambda: ping(cluster, one, address(two, "vault")))
    assert encryption(cluster)["OldestEpoch"] == 2, "the old keys must stay in force for who is away"
    cluster.playground.heal()
    eventually("the rotation is over", lambda: epochs(cluster) == {(3,)})
    # A node that was away may get a new task, at another address.
    eventually("it is reached", lambda: ping(cluster, one, address(by_host(cluster)[2], "vault")))

    # A power loss takes a node's keys, and it makes others.
    cluster.playground.kill("host2")
    cluster.playground.start("host2")
    cluster.wait_ready(1)
    eventually("it is reached", lambda: ping(cluster, one, address(by_host(cluster)[1], "vault")))

    cluster.docker("service", "rm", "box")
    eventually("it can be removed", lambda: cluster.attempt("network", "rm", "vault").returncode == 0)
    programs = ["pgrep", "-x", "wireguard-go"]
    for host in cluster.hosts:
        eventually("nothing of it is left", lambda h=host: not devices(cluster, h))
        eventually("its program ends", lambda h=host: not cluster.playground.run(h, programs).stdout)


def test_the_mesh_may_be_encrypted(cluster: Cluster) -> None:
    cluster.docker("network", "rm", "ingress", stdin="y\n")
    cluster.docker(
        "network",
        "create",
        "-d",
        "overlay",
        "--ingress",
        "--opt",
        "encrypted",
        "--subnet",
        "10.0.0.0/24",
        "mesh",
    )
    serve = ("--", "sh", "-c", f"echo {MARK} > /index.html; httpd -f -p 80 -h /")
    (task,) = cluster.run("web", "--publish", "8080:80", *serve)
    (entry, *_) = [host for host in cluster.hosts if host != cluster.host_of(task)]
    eventually(
        "it answers",
        lambda: (
            cluster.from_client(
                "curl", "-fsS", "-m", "2", f"http://{cluster.address(entry)}:8080/"
            ).stdout.strip()
            == MARK
        ),
    )
    tap = Tap(cluster, cluster.host_of(task))
    for _ in range(3):
        assert cluster.fetch(entry, 8080) == MARK
    count, read, _ = tap.seen()
    assert count > 10
    assert read == 0
