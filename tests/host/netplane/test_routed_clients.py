"""A container on a macvlan network answers clients behind the LAN's router, whatever its other networks."""

import json
from typing import Any

import msgspec
import pytest

from cluster.protocol.dataplane import DataplaneChanges, EndpointRecord
from cluster.spec import IPAM, IPAMConfig, NetworkSpec
from cluster.values.ports import Protocol
from netplane.model import Attachment, HostPort, SandboxSpec
from tests.host.netplane.lab_cluster import APP, INGRESS, PORT, Cluster
from tests.support.cluster import eventually
from tests.support.network_lab import Lab
from tests.support.releases import SIXTH, code_of

pytestmark = pytest.mark.host

CLIENT, CLIENT6, NODE = "203.0.113.5", "fd00:113::5", "192.0.2.1"
ROUTER, SECOND_ROUTER, OVERLAY_GATEWAY = "192.0.2.9", "198.51.100.9", "10.0.1.1"
ON_LAN, ON_LAN6, ON_SECOND = "192.0.2.80", "fd00:2::80", "198.51.100.80"
LAN = Attachment("lan", ON_LAN, address6=ON_LAN6)
SECOND = Attachment("second", ON_SECOND)
OVERLAY, MESH = Attachment(APP, "10.0.1.7/24"), Attachment(INGRESS, "10.0.0.7/24")
HOST_PORT = 9090
HOST_PORTS = tuple(HostPort(protocol, HOST_PORT, 80) for protocol in (Protocol.TCP, Protocol.UDP))


class Site:
    """A node on two LANs, and a client behind their router, which drops what comes by the wrong one."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.cluster = lab, Cluster(lab, 1)
        (self.host,) = self.cluster.hosts
        self.client, router = lab.namespace(), lab.namespace()
        lab.plug(router, f"{ROUTER}/24")
        lab.run(
            router,
            f"""set -e
            echo 1 | tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding
            echo 0 > /proc/sys/net/ipv4/conf/default/rp_filter
            echo 0 > /proc/sys/net/ipv4/conf/eth0/rp_filter
            echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter
            echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad
            ip link add second type veth peer name eth1 netns {self.host.pid}
            ip link add far type veth peer name eth0 netns {self.client}
            ip addr add fd00:2::9/64 dev eth0 nodad
            ip addr add {SECOND_ROUTER}/24 dev second
            ip addr add 203.0.113.9/24 dev far
            ip addr add fd00:113::9/64 dev far nodad
            ip link set second up
            ip link set far up""",
        )
        lab.run(
            self.client,
            f"""set -e
            ip link set eth0 up
            ip addr add {CLIENT}/24 dev eth0
            ip addr add {CLIENT6}/64 dev eth0 nodad
            ip route add default via 203.0.113.9
            ip route add default via fd00:113::9""",
        )
        self.host.run(f"ip link set eth1 up && ip route add 203.0.113.0/24 via {ROUTER}")
        six = IPAMConfig(subnet="fd00:2::/64", gateway="fd00:2::9")
        self.ids = {
            "lan": self._macvlan("lan", "eth0", IPAMConfig(subnet="192.0.2.0/24", gateway=ROUTER), six),
            "second": self._macvlan(
                "second", "eth1", IPAMConfig(subnet="198.51.100.0/24", gateway=SECOND_ROUTER)
            ),
        }
        self.netns = ""

    def _macvlan(self, name: str, parent: str, *subnets: IPAMConfig) -> str:
        spec = NetworkSpec(
            name=name,
            driver="macvlan",
            options={"parent": parent},
            enable_ipv6=len(subnets) > 1,
            ipam=IPAM(config=list(subnets)),
        )
        return str(self.host.call("create_network", msgspec.json.encode(spec).decode())["id"])

    def start(self, *attachments: Attachment, **spec: Any) -> dict[str, Any]:
        """Start a task of the published service. Its UDP server leaves a reply's source to the kernel."""
        sandbox = self.host.create(
            SandboxSpec("box", attachments=attachments, task_id="t", service_id="web", **spec)
        )
        self.netns = sandbox["netns"]
        self.lab.serve(self.host.pid, "box", self.netns)
        if MESH in attachments:
            endpoint = EndpointRecord(INGRESS, "t", "web.1.t", "web", "node1", MESH.address)
            self.cluster.tell(DataplaneChanges(endpoints=(endpoint,)))
        return sandbox

    def answers(self, address: str, port: int = 80) -> None:
        """Assert that the client gets answers by TCP and UDP, and is known by its own address."""
        expected = ["box", CLIENT6 if ":" in address else CLIENT]
        for kind in ("tcp", "udp"):

            def greeted(kind: str = kind) -> bool:
                (answer,) = self.lab.peer(self.client, "ask", address, port, 1, kind, 0, 1)
                return answer.split()[:2] == expected

            eventually(f"{address} answers at {port}/{kind}", greeted, 15)

    def gateway(self) -> str:
        (route,) = json.loads(self.host.run("ip -j route show default", self.netns))
        return str(route["gateway"])

    def connect(self, attachment: Attachment) -> None:
        self.host.call("attach", "box", msgspec.json.encode(attachment).decode())


@pytest.fixture
def site(lab: Lab) -> Site:
    return Site(lab)


@pytest.mark.parametrize(("priority", "gateway"), [(0, ROUTER), (1, OVERLAY_GATEWAY)])
def test_with_an_overlay_a_second_lan_and_the_mesh(site: Site, priority: int, gateway: str) -> None:
    overlay = msgspec.structs.replace(OVERLAY, priority=priority)
    sandbox = site.start(overlay, LAN, SECOND, MESH, extra_hosts=("node:host-gateway",))
    assert site.gateway() == gateway
    for address, port in ((ON_LAN, 80), (ON_LAN6, 80), (ON_SECOND, 80), (NODE, PORT)):
        site.answers(address, port)
    assert site.lab.peer(site.client, "echo", NODE, PORT, 1 << 18), "the mesh's MTU is below the LAN's"
    (neighbour,) = site.lab.peer(site.cluster.client, "ask", NODE, PORT, 1, "udp", 0)
    assert neighbour.startswith("box 192.0.2.99 ")
    assert ROUTER not in sandbox["hosts"]


def test_with_a_bridge_as_networks_come_and_go(site: Site) -> None:
    site.start(Attachment("bridge"), host_ports=HOST_PORTS)
    by_bridge = site.gateway()
    site.connect(LAN)
    assert site.gateway() == by_bridge
    site.answers(ON_LAN)
    site.answers(NODE, HOST_PORT)
    for kind in ("tcp", "udp"):
        (neighbour,) = site.lab.peer(site.cluster.client, "ask", NODE, HOST_PORT, 1, kind, 0)
        assert neighbour.startswith("box 192.0.2.99 "), "a client on the LAN itself comes through the node"

    site.connect(msgspec.structs.replace(SECOND, priority=1))
    assert site.gateway() == SECOND_ROUTER
    for address, port in ((ON_LAN, 80), (ON_SECOND, 80), (NODE, HOST_PORT)):
        site.answers(address, port)

    site.host.call("detach", "box", site.ids["second"])
    assert site.gateway() == by_bridge
    site.answers(ON_LAN)
    site.host.call("detach", "box", site.ids["lan"])
    site.answers(NODE, HOST_PORT)
    site.connect(SECOND)  # it gets the number of the link that has gone
    site.answers(ON_SECOND)


def test_host_ports_stay_open_where_the_lan_has_the_default_route(site: Site) -> None:
    site.start(OVERLAY, LAN, host_ports=HOST_PORTS)
    assert site.gateway() == ROUTER
    site.answers(ON_LAN)
    site.answers(NODE, HOST_PORT)


def test_running_tasks_keep_their_routes(site: Site) -> None:
    def restart(*code: Any) -> None:
        site.host.kill_plane()
        site.host.start_plane(*code)
        site.host.call("join", "node1", NODE, 4789)
        site.cluster.tell(site.cluster.base)

    def routes() -> str:
        return site.host.run("ip rule; ip -4 route show table all", site.netns)

    restart(code_of(SIXTH))
    site.start(OVERLAY, LAN, SECOND, host_ports=HOST_PORTS)
    before = routes()
    for code in ((), (code_of(SIXTH),)):
        restart(*code)
        assert routes() == before
        site.answers(ON_SECOND)
        site.answers(NODE, HOST_PORT)
