"""The subnets that a host lives in, as it tells the managers."""

import pytest

from tests.host.netplane.lab_cluster import Cluster
from tests.support.network_lab import Lab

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
