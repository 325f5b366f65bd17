"""The subnets that a host lives in, as it tells the managers."""

import shlex
import sys

import pytest

from tests.host.netplane.lab_cluster import Cluster
from tests.support.network_lab import REPOSITORY, Lab

pytestmark = pytest.mark.host


def test_links_and_ways_but_not_the_clusters_own_networks(lab: Lab) -> None:
    cluster = Cluster(lab, 1)
    (host,) = cluster.hosts
    cluster.task("t1", 1, 10)
    host.run("ip addr add 10.0.2.15/24 dev eth0 && ip addr add fd07::1/64 dev eth0")
    host.run("ip route add 10.8.0.0/16 via 10.0.2.2 && ip route add 10.9.0.0/16 via 10.0.2.2")
    found = {each["subnet"]: each.get("link", "") for each in host.call("subnets")}
    bridge = found.pop("172.17.0.0/16")
    assert bridge == "shoal0"
    assert found == {
        "192.0.2.0/24": "eth0",
        "10.0.2.0/24": "eth0",
        "fd07::/64": "eth0",
        "10.8.0.0/16": "",
        "10.9.0.0/16": "",
    }


# Adds or deletes a link right after the first listing of the IPv4 routes, and prints what is reported.
CHANGE_DURING_READ = """
import subprocess, sys
from netplane.kernel import routing
from netplane.node.host_subnets import read_subnets

list_routes, pending = routing.destinations, [sys.argv[1]]

def list_then_change(*arguments):
    routes = list_routes(*arguments)
    if pending:
        subprocess.run(pending.pop(), shell=True, check=True)
    return routes

routing.destinations = list_then_change
for _ in range(2):
    print([each.link for each in read_subnets() if each.subnet == "10.0.8.0/21"])
"""
ADD_LINK = "ip link add mine type bridge && ip link set mine up && ip addr add 10.0.15.1/21 dev mine"


def test_a_link_that_comes_or_goes_during_the_read_is_not_reported_as_a_route(lab: Lab) -> None:
    (host,) = Cluster(lab, 1).hosts

    def links_during_and_after(change: str) -> list[str]:
        command = shlex.join([sys.executable, "-c", CHANGE_DURING_READ, change])
        return host.run(f"PYTHONPATH={REPOSITORY} {command}").splitlines()

    assert links_during_and_after(ADD_LINK) == ["[]", "['mine']"]
    assert links_during_and_after("ip link del mine") == ["[]", "[]"]
