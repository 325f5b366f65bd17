"""`shoal doctor --cluster` in a real cluster, whole and with cuts of every kind."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import Cluster, eventually, playground
from tests.support.shapes import shape

pytestmark = [pytest.mark.playground, pytest.mark.long]

DROP = "table ip fault {{ chain c {{ type filter hook input priority 10; {rule}; }}; }}"


@pytest.fixture(scope="module")
def three(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """Two managers and a worker, host3."""
    with playground(**shape(hosts=3, managers=2, calm=True)) as cluster:
        cluster.load(archive)
        yield cluster


def diagnose(cluster: Cluster, host: str = "host1") -> tuple[dict[str, Any], int]:
    """What the command says as JSON, and its exit status."""
    command = ["shoal", "doctor", "--cluster", "--format", "json"]
    done = cluster.playground.run(host, command, timeout=90)
    assert done.stdout, done.stderr
    return json.loads(done.stdout), done.returncode


def serious(found: dict[str, Any]) -> list[tuple[list[str], str]]:
    """Nodes and words of what keeps the cluster from working."""
    return [(each["nodes"], each["what"]) for each in found["Problems"] if each["level"] == "missing"]


@contextmanager
def dropped(cluster: Cluster, host: str, rule: str) -> Iterator[None]:
    """With a firewall's rule on a host."""
    assert cluster.playground.run(host, ["nft", DROP.format(rule=rule)]).returncode == 0
    try:
        yield
    finally:
        cluster.playground.run(host, ["nft", "delete", "table", "ip", "fault"])


def test_a_whole_cluster_has_no_problems(three: Cluster) -> None:
    found, status = diagnose(three)
    assert serious(found) == []
    assert (found["Fit"], status) == (True, 0)
    assert {node["Hostname"]: len(node["Report"]["Heard"]) for node in found["Nodes"]} == dict.fromkeys(
        three.hosts, 2
    )


def test_a_port_that_a_firewall_drops_is_told_with_its_node(three: Cluster) -> None:
    with dropped(three, "host3", "udp dport 4789 drop"):
        found, status = diagnose(three)
        table = three.playground.run("host2", ["shoal", "doctor", "--cluster"], timeout=90)
    assert serious(found) == [(["host3"], "nothing arrives on 4789/udp from any other node")]
    assert (found["Fit"], status) == (False, 1)
    assert "1. host3\n" in table.stdout
    assert "udp dport 4789 accept" in table.stdout


def test_encrypted_networks_are_tried_through_their_tunnels(three: Cluster) -> None:
    three.docker("network", "create", "-d", "overlay", "--opt", "encrypted", "vault")
    three.run("guard", "--mode", "global", "--network", "vault", replicas=3)
    try:
        assert serious(diagnose(three)[0]) == []
        with dropped(three, "host3", "udp dport { 4787, 4788 } drop"):
            found, _ = diagnose(three)
    finally:
        three.clear()
    assert serious(found) == [
        (["host3"], "nothing arrives on 4787/udp and 4788/udp from any other node"),
    ]


def test_a_manager_that_one_node_cannot_connect_to(three: Cluster) -> None:
    """The session of that node is with the other manager, which leads."""
    address = three.address("host3")
    with dropped(three, "host2", f"tcp dport 2377 ip saddr {address} drop"):
        found, _ = diagnose(three)
    assert [(nodes, "2377/tcp" in what, "host3" in what) for nodes, what in serious(found)] == [
        (["host2"], True, True)
    ]


def test_a_worker_sees_its_own_ways(three: Cluster) -> None:
    with dropped(three, "host3", "udp dport 4789 drop"):
        found, status = diagnose(three, "host3")
    assert serious(found) == [(["host3"], "nothing arrives on 4789/udp from any other node")]
    assert status == 1
    assert [node["Hostname"] for node in found["Nodes"] if node["Report"].get("Findings")] in ([], ["host3"])


def test_a_node_that_is_cut_off_is_told_on_both_sides(three: Cluster) -> None:
    three.playground.partition("host3")
    try:
        eventually("host3 is down", lambda: three.nodes()["host3"]["Status"]["State"] == "down")
        found, status = diagnose(three)
        there = three.playground.run("host3", ["shoal", "doctor", "--cluster"], timeout=90)
    finally:
        three.playground.heal()
    assert serious(found) == [(["host3"], "has no connection to the managers")]
    assert status == 1
    assert there.returncode == 1
    assert "no manager answers this node" in there.stderr
    three.wait_ready(2)
