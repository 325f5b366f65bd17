"""Hosts in a cloud's network, 10.0.0.0/16, reach all that they reached before Shoal's networks came."""

import json
import re
import sys
from collections.abc import Iterator
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.objects import Cluster as ClusterObject
from cluster.objects import Network, Node, NodeDescription, NodeSubnet, Subnet
from cluster.protocol.dataplane import DataplaneChanges, NetworkRecord, PeerRecord
from cluster.spec import IPAM, IPAMConfig, NetworkSpec
from manager.allocator.claims import Allocations
from manager.allocator.networks import allocated
from netplane.kernel import routing
from netplane.model import Attachment, SandboxSpec
from netplane.relays.http_launch import USER as PROXY_USER
from tests.host.netplane.lab_cluster import PORT, Cluster, six
from tests.support.cluster import eventually
from tests.support.network_lab import REPOSITORY, Host, Lab, await_file
from tests.support.releases import SIXTH, code_of

pytestmark = [pytest.mark.host, pytest.mark.long]

RESOLVER, CLIENT, DATABASE = "10.0.0.2", "10.0.0.77", "10.0.1.50"
_STUB = """
mount -t tmpfs none /run && mkdir -p /run/systemd/resolve
echo nameserver {resolver} > /run/systemd/resolve/resolv.conf
echo nameserver 127.0.0.53 > /run/stub.conf && mount --bind /run/stub.conf /etc/resolv.conf
"""


class Cloud(Lab):
    """Machines are in `home`.0/24, and all else is behind its gateway, the underlay's own namespace. They
    name their resolver only behind systemd-resolved's stub."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.home, self.resolver = "10.0.200", RESOLVER
        self.serve(self.underlay, "outside")

    def plug(self, pid: int, address: str) -> None:
        super().plug(pid, address)
        number = address.rpartition(".")[2].partition("/")[0]
        self.run(self.underlay, f"ip addr replace {self.home}.254/24 dev br0")
        self.run(self.underlay, "ip addr replace 2001:db8::254/64 dev br0 nodad")
        self.run(
            pid,
            f"ip addr add {self.home}.{number}/24 dev eth0 && ip route add default via {self.home}.254 && "
            f"ip addr add 2001:db8::{number}/64 dev eth0 nodad && ip route add ::/0 via 2001:db8::254 && "
            "sysctl -w net.ipv4.conf.eth0.rp_filter=2" + _STUB.format(resolver=self.resolver),
        )

    def place(self, *addresses: str) -> None:
        """Have machines behind the gateway."""
        self.run(self.underlay, " && ".join(f"ip addr replace {each} dev lo" for each in addresses))

    def who(self, pid: int, address: str, port: int = 80, netns: str = "", kind: str = "tcp") -> str:
        """The name of the server that answers, or of the error."""
        return str(self.peer(pid, "ask", address, port, 1, kind, 0, netns=netns)[0].split()[0])

    def visit(self, client: str, port: int = 80, kind: str = "tcp") -> str:
        """Who answers a client behind the gateway at the first machine's port."""
        self.place(client)
        self.run(self.underlay, f"ip route replace {self.home}.1 dev br0 src {client}")
        return self.who(self.underlay, f"{self.home}.1", port, kind=kind)


@pytest.fixture
def cloud(tmp_path: Path) -> Iterator[Cloud]:
    made = Cloud(tmp_path)
    try:
        yield made
    finally:
        made.close()


def overlay(number: int, subnet: str) -> NetworkRecord:
    given = Subnet(subnet=subnet, gateway=str(ip_network(subnet)[1]))
    return NetworkRecord(
        id=f"n{number}", name=f"n{number}", driver="overlay", subnets=(given,), vni=5000 + number
    )


def container(host: Host, name: str, network: str, address: str = "") -> tuple[str, str]:
    """Start a server in a container; its namespace and its address."""
    sandbox = host.create(SandboxSpec(id=name, attachments=(Attachment(network, address),)))
    host.lab.serve(host.pid, name, sandbox["netns"])
    (given,) = sandbox["addresses"].values()
    return sandbox["netns"], given.partition("/")[0]


def bridge(host: Host, name: str, subnet: str = "") -> dict[str, Any]:
    ipam = IPAM(config=[IPAMConfig(subnet=subnet)]) if subnet else None
    spec = NetworkSpec(name=name, driver="bridge", ipam=ipam)
    return dict(host.call("create_network", msgspec.json.encode(spec).decode()))


def remove_routing(host: Host) -> None:
    program = "from netplane.kernel import routing; routing.remove_all()"
    host.run(f"PYTHONPATH={REPOSITORY} {sys.executable} -c '{program}'")


def test_twenty_chosen_overlays_leave_the_cloud_to_hosts_and_containers(cloud: Cloud) -> None:
    cloud.place(RESOLVER, DATABASE)
    host = cloud.host("host1", "192.0.2.1")
    cloud.serve(host.pid, "sshd")
    host.call("join", "node1", host.address, 4789)
    subnets = msgspec.convert(host.call("subnets"), tuple[NodeSubnet, ...])
    node, state = Node(id="node1", description=NodeDescription(subnets=subnets)), Allocations()
    networks = []
    for number in range(20):
        network = allocated(
            Network(id=f"n{number}", spec=NetworkSpec()), ClusterObject(id="c"), [node], state
        )
        state.put(network)
        networks.append(overlay(number, network.subnets[0].subnet))
    assert [each.subnets[0].subnet for each in networks] == [f"10.1.{number}.0/24" for number in range(20)]
    peers = (PeerRecord(node_id="node1", address=host.address),)
    host.apply(DataplaneChanges(full=True, networks=tuple(networks), peers=peers))
    netns, address = container(host, "app", "n1", "10.1.1.50/24")
    for place in ("", netns):
        assert (
            cloud.who(host.pid, DATABASE, netns=place)
            == cloud.who(host.pid, RESOLVER, netns=place)
            == "outside"
        )
    assert cloud.visit(CLIENT) == "sshd"
    assert cloud.who(host.pid, address) == "app"


def test_twenty_overlays_on_the_clouds_own_subnets_take_nothing_from_the_host(cloud: Cloud) -> None:
    cluster = Cluster(cloud, 2)
    host = cluster.hosts[0]
    cloud.serve(host.pid, "sshd")
    cluster.tell(DataplaneChanges(networks=tuple(overlay(n, f"10.0.{n}.0/24") for n in range(2, 20))))
    near = cluster.task("t1", 1, 50)  # with the database's address
    cluster.task("t2", 2, 77)  # with the client's
    own, gateway, broadcast = "10.0.0.101", "10.0.1.1", "10.0.1.255"
    outside = [RESOLVER, DATABASE, own, gateway, broadcast, *(f"10.0.{n}.9" for n in range(20))]
    cloud.place(*outside)
    assert {cloud.who(host.pid, each) for each in outside} == {"outside"}
    assert {cloud.visit(each) for each in (CLIENT, own, DATABASE)} == {"sshd"}
    assert cloud.visit(CLIENT, kind="udp") == "sshd"

    # The networks work all the same.
    assert cloud.who(host.pid, "10.0.1.77", netns=near) == "t2"
    assert cloud.who(host.pid, "10.0.7.9", netns=near) == "outside"
    assert {cloud.who(host.pid, each, netns=near) for each in (own, "10.0.200.1")} == {"sshd"}
    assert cloud.who(host.pid, own, PORT, netns=near) in {"t1", "t2"}
    assert {each.split()[0] for each in cluster.through(1, count=4)} == {"t1", "t2"}
    for client in (CLIENT, "10.0.7.9"):
        assert {cloud.visit(client, PORT) for _ in range(2)} == {"t1", "t2"}
    for address in ("127.0.0.1", "10.0.200.1"):
        assert {cloud.who(host.pid, address, PORT) for _ in range(2)} == {"t1", "t2"}
    as_proxy = f"setpriv --reuid {PROXY_USER} bash -c 'head -1 </dev/tcp/{CLIENT}/80'"
    assert host.run(as_proxy).split()[:2] == ["t2", own]
    assert host.call("flaws") == {}


def test_where_nothing_is_known_only_addresses_in_use_lead_into_an_overlay(cloud: Cloud) -> None:
    cloud.home, cloud.resolver = "10.31.0", "10.31.0.254"
    cluster = Cluster(cloud, 2)
    host = cluster.hosts[0]
    cloud.serve(host.pid, "sshd")
    cloud.place(DATABASE, six(DATABASE), "10.0.1.10")
    cluster.task("t1", 1, 10)
    cluster.task("t2", 2, 11)
    assert [cloud.who(host.pid, each) for each in (DATABASE, six(DATABASE))] == ["outside"] * 2
    assert [cloud.who(host.pid, each) for each in ("10.0.1.10", six("10.0.1.10"))] == ["t1"] * 2
    assert cloud.who(host.pid, "10.0.0.11") == "t2"
    assert {cloud.visit(each) for each in (CLIENT, "10.0.1.10", "172.17.9.9")} == {"sshd"}

    host.call("remove", "t1-box")
    assert cloud.who(host.pid, "10.0.1.10") == "outside"


def test_a_claim_that_comes_later_is_heeded_and_one_that_goes_is_forgotten(cloud: Cloud) -> None:
    cloud.home, cloud.resolver = "10.31.0", "10.31.0.254"
    cluster = Cluster(cloud, 1)
    (host,) = cluster.hosts
    cloud.serve(host.pid, "itself")
    cluster.task("t1", 1, 10)
    own, gateway6 = "10.0.0.101", "fd00:0:0:1001::1"
    cloud.place(own, six("10.0.1.10"))
    before = host.run("ip rule; ip -6 rule")

    cluster.tell(DataplaneChanges(peers=(PeerRecord(node_id="late", address=own),)))
    assert cloud.who(host.pid, own) == "outside"
    cluster.task("t2", 1, 11)
    assert cloud.who(host.pid, "10.0.0.11") == "t2"
    cluster.tell(DataplaneChanges(removed_peers=("late",)))
    assert cloud.who(host.pid, own) == "itself"

    host.run(f"echo nameserver {six('10.0.1.10')} > /run/systemd/resolve/resolv.conf")
    eventually("the name server is outside", lambda: cloud.who(host.pid, six("10.0.1.10")) == "outside")
    eventually("so is the gateway's address", lambda: " dev eth0 " in host.run(f"ip route get {gateway6}"))
    assert cloud.who(host.pid, "2001:db8::1", netns=cluster.netns["t1"][1]) == "itself"
    host.run("echo > /run/systemd/resolve/resolv.conf")
    eventually("the task is reached again", lambda: cloud.who(host.pid, six("10.0.1.10")) == "t1")
    eventually("the host has its address again", lambda: cloud.who(host.pid, gateway6) == "itself")
    eventually("the rules are back", lambda: host.run("ip rule; ip -6 rule") == before)


def test_local_networks_avoid_the_cloud_and_named_ones_take_only_their_containers_addresses(
    cloud: Cloud,
) -> None:
    cloud.home, cloud.resolver = "172.18.5", "172.17.0.2"
    cloud.place("172.17.0.2", "172.18.1.50")
    host = cloud.host("host1", "192.0.2.1")
    assert "172.19.0.0/16 dev shoal0" in host.run("ip route")
    assert bridge(host, "chosen")["subnet"] == "172.20.0.0/16"
    first, address = container(host, "first", bridge(host, "named", "172.17.0.0/24")["id"])
    assert address == "172.17.0.3"
    container(host, "second", bridge(host, "other", "172.18.1.0/24")["id"])
    answers = [cloud.who(host.pid, each) for each in ("172.17.0.2", "172.18.1.50", address, "172.18.1.2")]
    assert answers == ["outside", "outside", "first", "second"]
    assert cloud.who(host.pid, "172.18.1.50", netns=first) == "outside"


def test_a_name_server_in_a_container_of_the_host_stays_its_name_server(cloud: Cloud) -> None:
    cloud.resolver = "172.30.0.53"
    host = cloud.host("host1", "192.0.2.1")
    container(host, "dns", bridge(host, "named", "172.30.0.0/24")["id"], "172.30.0.53/24")
    assert cloud.who(host.pid, "172.30.0.53") == "dns"
    assert [each for each in host.call("subnets") if each.get("use") == "name server"] == []


@pytest.mark.parametrize("made_by_previous", [True, False])
def test_an_upgrade_and_going_back_stop_no_traffic(cloud: Cloud, tmp_path: Path, made_by_previous: bool):
    first, second = (code_of(SIXTH), REPOSITORY) if made_by_previous else (REPOSITORY, code_of(SIXTH))
    cloud.place(DATABASE, "10.0.7.9")
    cluster = Cluster(cloud, 1)
    (host,) = cluster.hosts
    cloud.serve(host.pid, "sshd")

    def restart(code: Path) -> None:
        host.kill_plane()
        host.start_plane(code)
        host.call("join", "node1", host.address, 4789)
        host.apply(replace(cluster.base, endpoints=tuple(cluster.endpoints.values())))

    host.call("leave")
    host.kill_plane()
    remove_routing(host)
    restart(first)
    netns = cluster.task("t1", 1, 10)
    ways = [
        (cluster.client, "192.0.2.1", PORT, ""),
        (host.pid, "10.0.7.9", 80, netns),
        (host.pid, "10.0.200.1", 80, netns),
        (host.pid, "10.0.0.101", 80, netns),
    ]
    stops = [tmp_path / f"stop{number}" for number in range(len(ways))]
    held = [
        cloud.begin(pid, "hold", address, port, stop, netns=place)
        for (pid, address, port, place), stop in zip(ways, stops, strict=True)
    ]
    for stop in stops:
        await_file(Path(f"{stop}.started"), 60)

    for code in (second, first):
        restart(code)
        assert cloud.who(host.pid, DATABASE) == "outside"
        assert cloud.visit(CLIENT) == "sshd"
        answers = [cloud.who(pid, address, port, place) for pid, address, port, place in ways]
        assert answers == ["t1", "outside", "sshd", "sshd"]
    for stop, process in zip(stops, held, strict=True):
        stop.touch()
        assert json.loads(process.communicate()[0])["broken"] is False


def test_a_chosen_subnet_avoids_the_ssh_client(cloud: Cloud, tmp_path: Path) -> None:
    host = cloud.host("host1", "192.0.2.1")
    cloud.serve(host.pid, "sshd", port=22)
    assert cloud.visit("172.18.9.9", 22) == "sshd"
    cloud.begin(cloud.underlay, "hold", "10.0.200.1", 22, tmp_path / "stop")
    await_file(tmp_path / "stop.started", 60)
    assert bridge(host, "chosen")["subnet"] == "172.19.0.0/16"
    assert {"subnet": "172.18.0.0/16", "use": "ssh client"} in host.call("subnets")


def test_a_chosen_subnet_avoids_the_hosts_peers_but_not_its_containers(cloud: Cloud, tmp_path: Path) -> None:
    cloud.place("172.18.0.9")
    host = cloud.host("host1", "192.0.2.1")
    _, address = container(host, "app", bridge(host, "named", "10.77.0.0/24")["id"])
    for each in ("172.18.0.9", address):
        cloud.begin(host.pid, "hold", each, 80, tmp_path / each)
        await_file(tmp_path / f"{each}.started", 60)
    assert bridge(host, "chosen")["subnet"] == "172.19.0.0/16"
    peers = [each["subnet"] for each in host.call("subnets") if each.get("use") == "peer"]
    assert peers == ["172.18.0.9/32", "172.18.0.0/16"]


def assert_containers_are_served(cloud: Cloud, host: Host, netns: str) -> None:
    eventually("the way out is open", lambda: cloud.who(host.pid, "198.51.100.7", netns=netns) == "outside")
    assert cloud.visit("10.8.0.6", PORT) == cloud.who(host.pid, "127.0.0.1", PORT) == "t1"
    as_proxy = f"setpriv --reuid {PROXY_USER} bash -c 'head -1 </dev/tcp/10.0.0.10/80'"
    assert host.run(as_proxy).split()[0] == "t1"


def test_containers_come_before_rules_without_a_priority_which_keep_their_order(cloud: Cloud) -> None:
    cloud.place("198.51.100.7")
    cluster = Cluster(cloud, 1)
    (host,) = cluster.hosts
    netns = cluster.task("t1", 1, 10)
    before = host.run("ip rule; ip -6 rule")
    for ip, gateway in (("ip", "10.0.200.254"), ("ip -6", "2001:db8::254")):  # as wg-quick does
        host.run(f"{ip} route add default via {gateway} table 51820")
        host.run(f"{ip} rule add not fwmark 51820 table 51820")
        host.run(f"{ip} rule add table main suppress_prefixlength 0")
        eventually(
            f"Shoal's is the first in `{ip} rule`",
            lambda ip=ip: "lookup 21320" in host.run(f"{ip} rule").splitlines()[1],
        )
    assert_containers_are_served(cloud, host, netns)
    assert "table 51820" in host.run("ip route get 198.51.100.7")
    assert "table 51820" not in host.run("ip route get 10.0.200.9")
    host.run("ip rule add pref 10001 to 198.51.100.7 table main")  # without Shoal, this comes before them
    assert "table 51820" not in host.run("ip route get 198.51.100.7")
    host.run("ip rule del pref 10001")

    for ip in ("ip", "ip -6"):
        host.run(f"{ip} rule del table 51820 && {ip} rule del table main suppress_prefixlength 0")
    eventually(
        "the rules are back",
        lambda: sorted(host.run("ip rule; ip -6 rule").splitlines()) == sorted(before.splitlines()),
    )


@pytest.mark.parametrize("priority", [5270, 1])
def test_a_route_in_another_table_is_a_claim_and_stays_the_hosts(cloud: Cloud, priority: int) -> None:
    cloud.home, cloud.resolver = "10.31.0", "10.31.0.254"
    cloud.place("198.51.100.7", "10.0.1.10", "10.0.1.1")
    cluster = Cluster(cloud, 1)
    (host,) = cluster.hosts
    netns = cluster.task("t1", 1, 10)
    host.run("ip route add 10.0.0.0/8 via 10.31.0.254 && ip route add 10.0.0.0/16 via 10.31.0.254 table 52")
    host.run(f"ip rule add pref {priority} table 52")
    eventually("the gateway's address is outside", lambda: cloud.who(host.pid, "10.0.1.1") == "outside")
    assert_containers_are_served(cloud, host, netns)
    assert cloud.who(host.pid, "10.0.1.10") == "outside"
    assert {"subnet": "10.0.0.0/16"} in host.call("subnets")
    host.kill_plane()  # or it brings its rules back
    remove_routing(host)
    assert [each.split()[-1] for each in host.run("ip rule").splitlines()] == [
        "local",
        "52",
        "main",
        "default",
    ]


def test_what_is_no_conflict_leaves_the_host_its_containers(cloud: Cloud) -> None:
    cloud.home, cloud.resolver = "10.31.0", "10.31.0.254"
    gateway6 = "fd00:0:0:1001::1"
    cloud.place(DATABASE, gateway6)
    cluster = Cluster(cloud, 1)
    (host,) = cluster.hosts
    cluster.task("t1", 1, 10)
    cloud.run(cloud.underlay, "ip route add fd00:0:0:5::/64 dev br0")
    host.run("ip route add 10.0.0.0/8 via 10.31.0.254 && ip addr add fd00:0:0:5::10/64 dev eth0 nodad")
    eventually("the site has the gateway's address", lambda: cloud.who(host.pid, gateway6) == "outside")
    eventually("it has a source", lambda: " src fd00:0:0:5::10 " in host.run(f"ip route get {gateway6}"))
    for number in (2, 3):  # each look at the routes leaves them as they are
        bridge(host, f"other{number}")
        assert f"local {gateway6} " in host.run(f"ip -6 route show table {routing.NETWORKS}")
    assert [cloud.who(host.pid, each) for each in ("10.0.1.10", six("10.0.1.10"))] == ["t1"] * 2
    assert cloud.who(host.pid, DATABASE) == "outside"


def test_containers_ask_the_hosts_name_server_though_ingress_has_its_address(cloud: Cloud) -> None:
    cloud.place(RESOLVER)
    cloud.serve(cloud.underlay, "198.51.100.7", verb="name_server")
    cluster = Cluster(cloud, 1)
    (host,) = cluster.hosts
    host.run(f"echo nameserver {RESOLVER} > /etc/resolv.conf")
    cloud.run(cloud.underlay, f"ip route replace 10.0.200.1 dev br0 src {RESOLVER}")
    for number, ingress in ((10, True), (11, False)):
        cluster.task(f"t{number}", 1, number, ingress=ingress)
        answer = cluster.resolve(f"t{number}", f"db{number}.example.com")
        assert answer == {"code": "NOERROR", "records": ["198.51.100.7"]}


def test_replies_take_a_default_route_with_several_gateways(cloud: Cloud) -> None:
    host = cloud.host("host1", "192.0.2.1")
    cloud.serve(host.pid, "sshd")
    cloud.run(cloud.underlay, "ip addr add 10.0.200.253/24 dev br0")
    host.run("ip route replace default nexthop via 10.0.200.253 nexthop via 10.0.200.254")
    bridge(host, "any")
    assert host.run(f"ip route show table {routing.UNDERLAY}").count("nexthop") == 2
    assert cloud.visit("172.17.9.9") == "sshd"


def test_uninstalling_leaves_no_rule_and_no_route(cloud: Cloud) -> None:
    (host,) = Cluster(cloud, 1).hosts
    host.kill_plane()
    host.run("for link in $(ip -o link show type bridge | cut -d: -f2); do ip link del $link; done")
    listing = "ip rule; ip -6 rule; ip route show table all"
    assert str(routing.NETWORKS) in host.run(listing)
    assert str(routing.UNDERLAY) in host.run(listing)
    remove_routing(host)
    assert not re.search(r"(lookup|table) 2132", host.run(listing))
