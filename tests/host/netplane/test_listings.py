"""The links and routes that Shoal reads from the kernel are those that `ip` has made."""

import json
import subprocess
import sys

import pytest

pytestmark = pytest.mark.host

HOST = """
ip link add br0 type bridge; ip link add eth0 address 02:00:00:00:0a:0b mtu 1400 type veth peer name port0
ip link add eth1 type veth peer name far1; ip link add off0 type bridge
ip link set port0 master br0 alias "Büro 2"
for each in lo br0 eth0 port0 eth1 far1; do ip link set $each up; done
ip address add 10.1.0.2/24 dev eth0; ip address add 10.2.0.2/16 dev eth1
ip address add fd00:1::2/64 dev eth0 nodad; ip address add fd00:2::2/64 dev eth1 nodad
ip route add default via 10.1.0.1; ip route add default via fd00:1::1
ip route add blackhole 10.3.0.0/16
ip route add 10.4.0.0/16 nexthop via 10.1.0.1 nexthop via 10.2.0.1
ip route add 10.5.0.0/16 via 10.2.0.1; ip route add fd00:3::/64 via fd00:1::1
ip route add 10.6.0.0/24 dev br0 table 21320
ip route add 10.7.0.0/16 dev eth1 table 7
ip route add 10.6.0.9 dev br0 proto 83
exec "$@"
"""
READ = """
import json, os
from netplane.kernel import links
os.setuid({user})
routes = [(str(each.subnet), *each[1:]) for version in (4, 6) for each in links.subnet_routes(version)]
print(json.dumps([{{name: vars(link) for name, link in links.list_links().items()}}, routes]))
"""


@pytest.mark.parametrize("user", [0, 65534], ids=["root", "nobody"])
def test_links_and_routes_are_read_as_they_were_made(user):
    command = ["unshare", "--net", "sh", "-ec", HOST, "sh", sys.executable, "-c", READ.format(user=user)]
    links, routes = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)

    assert [links[name]["kind"] for name in ("lo", "br0", "eth0")] == ["", "bridge", "veth"]
    assert (links["eth0"]["mac"], links["eth0"]["mtu"]) == ("02:00:00:00:0a:0b", 1400)
    assert (links["port0"]["master"], links["port0"]["alias"]) == (links["br0"]["index"], "Büro 2")
    assert (links["br0"]["up"], links["off0"]["up"]) == (True, False)
    assert sorted(routes) == [
        ["10.1.0.0/24", "eth0", True],
        ["10.2.0.0/16", "eth1", True],
        ["10.3.0.0/16", "", False],
        ["10.4.0.0/16", "", False],
        ["10.5.0.0/16", "eth1", False],
        ["10.6.0.0/24", "br0", True],
        ["fd00:1::/64", "eth0", True],
        ["fd00:2::/64", "eth1", True],
        ["fd00:3::/64", "eth0", False],
    ]
