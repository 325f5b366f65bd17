"""UDP clients that keep their source port get through once there is a server, whenever they began, and only
as long as the rules allow it."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.extensions.publish import Policy
from cluster.objects import FloatingAddress
from cluster.protocol.dataplane import DataplaneChanges, PublishedPort
from cluster.protocol.floating import Lease
from cluster.values.ports import Protocol
from netplane.kernel.leased_addresses import host_addresses
from netplane.kernel.netns import enter_namespace
from netplane.model import Attachment, HostPort, SandboxSpec
from tests.fakes.clock import ManualClock
from tests.host.netplane.lab_cluster import APP, INGRESS, PORT, VIP, Cluster, six, six_underlay
from tests.support.cluster import eventually
from tests.support.network_lab import Lab
from worker.floating.holding import Holding

pytestmark = pytest.mark.host

SOURCE = 5000


class Senders(Cluster):
    """One host, and clients that always send from the same port."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab, 1)
        six_underlay(self)
        self.host = self.hosts[0]

    def answer(self, pid: int, address: str, port: int, patience: float, netns: str = "") -> str:
        (answer,) = self.lab.peer(pid, "ask", address, port, 1, "udp", SOURCE, patience, netns=netns)
        return str(answer).partition(" ")[0]

    def at(self, *ports: int, patience: float = 3) -> set[str]:
        """Who answers at the host's ports, from outside and on loopback, by both IP versions."""
        ways = [(self.client, "192.0.2.1"), (self.client, "2001:db8::1")]
        ways += [(self.host.pid, "127.0.0.1"), (self.host.pid, "::1")]
        return {self.answer(pid, address, port, patience) for pid, address in ways for port in ports}

    def unanswered(self, *ports: int) -> None:
        assert self.at(*ports, patience=0.05) <= {"ConnectionRefusedError", "TimeoutError"}

    def reach(self, name: str, *ports: int) -> None:
        eventually(f"{name} answers", lambda: self.at(*ports, patience=0.5) == {name})

    def container(self, name: str, port: int) -> str:
        ports = (HostPort(Protocol.UDP, port, 80),)
        box = self.host.create(SandboxSpec(id=name, attachments=(Attachment("bridge"),), host_ports=ports))
        return str(box["netns"])

    def restart(self, *, without: str = "") -> None:
        """Start a new daemon, whose first records lack a task."""
        self.host.kill_plane()
        self.host.start_plane()
        self.host.call("join", "node1", self.host.address, 4789)
        endpoints = tuple(each for each in self.endpoints.values() if each.task_id != without)
        self.tell(replace(self.base, endpoints=endpoints))


def test_a_containers_port(lab: Lab) -> None:
    senders = Senders(lab)
    host = senders.host
    for name in ("first", "second"):
        senders.unanswered(9000)
        lab.serve(host.pid, name, senders.container(name, 9000))
        senders.reach(name, 9000)
        host.call("remove", name)

    netns = senders.container("closed", 9001)
    lab.serve(host.pid, "closed", netns)
    host.call("close_ports", "closed")
    senders.unanswered(9001)
    host.call("open_ports", "closed")
    senders.reach("closed", 9001)
    host.call("close_ports", "closed")
    senders.unanswered(9001)
    assert "src=fd53:" not in host.run("conntrack -L -f ipv6 -p udp --dport 9001"), "nor to the relay"

    # A server that sent first, from its published port: the client's datagrams are replies to conntrack.
    lab.peer(host.pid, "ask", "192.0.2.99", SOURCE, 1, "udp", 9002, 0.05, netns=senders.container("a", 9002))
    host.call("remove", "a")
    senders.container("takes-the-address", 9003)
    lab.serve(host.pid, "b", senders.container("b", 9002))
    senders.reach("b", 9002)


def test_a_sender_follows_a_floating_address_to_its_own_node_and_away(lab: Lab) -> None:
    senders = Senders(lab)
    host, wanted = senders.host, FloatingAddress(address="192.0.2.250", command="true")
    lab.serve(host.pid, "here", senders.container("here", 9000))
    netns = senders.container("sender", 9001)
    holding = Holding(Lease(wanted), ManualClock())

    def apply() -> None:
        with Path(f"/proc/{host.pid}/ns/net").open() as namespace:
            enter_namespace(namespace.fileno())
        holding.apply(host_addresses(), host.address, 60, leaderless=False)

    def answer(*, granted: bool, patience: float) -> str:
        holding.lease = Lease(wanted, granted)
        with ThreadPoolExecutor(1) as thread:
            thread.submit(apply).result()
        assert holding.held == granted
        return senders.answer(host.pid, wanted.address, 9000, patience, netns)

    assert answer(granted=False, patience=0.05) != "here"
    assert answer(granted=True, patience=3) == "here"
    assert answer(granted=False, patience=0.3) != "here"


def test_the_ports_of_the_routing_mesh(lab: Lab) -> None:
    senders = Senders(lab)
    netns = senders.task("t1", 1, 10)
    senders.reach("t1", PORT)
    senders.task("t2", 1, 11)
    senders.serving("t1", serving=False)  # it has a TCP port, too
    senders.reach("t2", PORT)
    senders.restart(without="t2")
    senders.reach("t1", PORT)

    senders.tell(DataplaneChanges(removed_services=((INGRESS, "web"), (APP, "web"))))
    senders.unanswered(PORT, 8100, 8101)
    senders.host.run(f"conntrack -I -p udp -s 192.0.2.1 -d 192.0.2.99 --sport 7 --dport {PORT} -t 100 2>&1")
    for port in (8100, 8101):
        lab.serve(senders.host.pid, "t1", netns, port)
    web = senders.base.services[0]
    span = (PublishedPort(protocol=Protocol.UDP, published=each, target=each) for each in (8100, 8101))
    senders.tell(DataplaneChanges(services=(replace(web, ports=(*web.ports, *span)),)))
    senders.reach("t1", PORT, 8100, 8101)
    assert "sport=7 " in senders.host.run("conntrack -L -d 192.0.2.99"), "flows to other hosts stay"

    senders.host.kill_plane()
    senders.host.run("nft delete table ip shoal; nft delete table ip6 shoal; conntrack -F")  # as by a reboot
    senders.host.start_plane()
    senders.unanswered(PORT)
    senders.restart(without="t2")
    senders.reach("t1", PORT)


def test_a_services_virtual_ip(lab: Lab) -> None:
    senders = Senders(lab)
    senders.task("t1", 1, 10)
    netns = senders.task("client", 1, 30, service="other")

    def answers(patience: float = 3) -> set[str]:
        return {senders.answer(senders.host.pid, each, 80, patience, netns) for each in (VIP, six(VIP))}

    assert answers() == {"t1"}
    senders.tell(DataplaneChanges(removed_services=((INGRESS, "web"), (APP, "web"))))
    assert "t1" not in answers(0.05)
    senders.tell(DataplaneChanges(services=senders.base.services))
    assert answers() == {"t1"}
    senders.task("t2", 1, 11)
    senders.restart(without="t1")
    assert answers() == {"t2"}

    # A client that sent to more addresses than its rules can note, and whose table is then written anew.
    senders.tell(DataplaneChanges(removed_services=((INGRESS, "web"), (APP, "web"))))
    for number in range(1, 300):
        senders.answer(senders.host.pid, f"127.1.{number // 200}.{number % 200}", 9, 0.05, netns)
    senders.restart(without="t1")
    assert answers() == {"t2"}
    late = replace(senders.base.services[1], vip="10.0.1.3/24")
    assert senders.answer(senders.host.pid, "10.0.1.3", 80, 0.05, netns) != "t2"
    senders.tell(DataplaneChanges(services=(late,)))
    assert senders.answer(senders.host.pid, "10.0.1.3", 80, 3, netns) == "t2"


def test_flows_end_with_the_rule_that_made_them(lab: Lab) -> None:
    senders = Senders(lab)
    host, web = senders.host, senders.base.services[0]
    tcp, udp = web.ports
    lab.serve(host.pid, "other-port", senders.task("t1", 1, 10), 81)

    def publish(*ports: PublishedPort) -> None:
        senders.tell(DataplaneChanges(services=(replace(web, ports=(tcp, *ports)),)))

    def outside(patience: float) -> list[str]:
        return [senders.answer(senders.client, each, PORT, patience) for each in ("192.0.2.1", "2001:db8::1")]

    senders.reach("t1", PORT)
    publish(replace(udp, target=81))
    senders.reach("other-port", PORT)
    publish()
    senders.unanswered(PORT)
    assert "src=fd53:" not in host.run("conntrack -L -f ipv6 -p udp"), "nor to the relay"
    for place in ("127.0.0.1", "lo"):
        publish(udp)
        senders.reach("t1", PORT)
        publish(replace(udp, at=(place,)))
        assert "t1" not in outside(0.05)
    publish(replace(udp, at=("192.0.2.0/24", "2001:db8::1")))
    assert outside(3) == ["t1", "t1"]

    publish(udp)
    senders.reach("t1", PORT)
    senders.base = replace(senders.base, services=(replace(web, ports=(tcp,)), *senders.base.services[1:]))
    senders.restart()  # the port went while the daemon was down
    senders.unanswered(PORT)


def test_flows_follow_a_ports_policy(lab: Lab) -> None:
    cluster = Cluster(lab, 2)
    cluster.task("far", 2, 10)
    assert cluster.through(1, 1, "udp", SOURCE)[0].startswith("far ")
    web = cluster.base.services[0]
    ports = tuple(replace(each, policy=Policy.LOCAL) for each in web.ports)
    cluster.tell(DataplaneChanges(services=(replace(web, ports=ports),)))
    assert cluster.through(1, 1, "udp", SOURCE) == ["ConnectionRefusedError"]


def test_a_network_policy_ends_the_flows_that_it_forbids(lab: Lab) -> None:
    senders = Senders(lab)
    senders.task("t1", 1, 10)
    netns = senders.task("client", 1, 30, service="other")

    def answers(allow: str, patience: float) -> set[str]:
        web = tuple(replace(each, allow=allow) for each in senders.base.services[:2])
        senders.tell(DataplaneChanges(services=web))
        return {senders.answer(senders.host.pid, each, 80, patience, netns) for each in (VIP, six(VIP))}

    assert answers("", 3) == {"t1"}
    assert answers("80=*", 0.1) == {"TimeoutError"}
    assert answers("80/udp=*", 3) == {"t1"}
    assert answers("80/udp=flat", 0.1) == {"TimeoutError"}
    senders.reach("t1", PORT)
