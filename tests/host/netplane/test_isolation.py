"""The ingress network joins no stacks, and gives an internal task no way out. On a real kernel."""

import itertools
import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.objects import Subnet
from cluster.protocol.dataplane import (
    DataplaneChanges,
    NetworkRecord,
    PeerRecord,
    PublishedPort,
    ServiceRecord,
    address6_for,
    mac_for,
)
from cluster.values.ports import Protocol
from netplane.model import DNS, Attachment, HostPort, SandboxSpec
from netplane.rules.host import link_local_of
from tests.host.netplane.lab_cluster import APP, INGRESS, INGRESS6, OUTSIDE, PORT, VIP, six_underlay
from tests.host.netplane.lab_stacks import DROPPED, REFUSED, Stacks, both_paths, meets
from tests.support.network_lab import Host, Lab, PlaneError, await_file

pytestmark = pytest.mark.host

BACK, INSIDE, CLIENT = "back-id", "inside-id", "192.0.2.99"
KINDS = ("tcp", "udp")
UNREACHABLE = "OSError"


class Apart(Stacks):
    """Stack a also has the networks back (worker) and inside (vault), which is internal. The services one and
    two are in no stack."""

    def __init__(self, lab: Lab, *, fast_path: bool = False) -> None:
        super().__init__(lab, fast_path=fast_path)
        more = tuple(
            NetworkRecord(id, id, "overlay", (Subnet(subnet=f"10.0.{n}.0/24", gateway=f"10.0.{n}.1"),), vni=n)
            for n, id in ((2, BACK), (3, INSIDE))
        )
        networks = (more[0], replace(more[1], internal=True))
        self.base = replace(self.base, networks=(*self.base.networks, *networks))
        services = (("worker", "a", BACK), ("vault", "a", INSIDE), ("one", "", APP), ("two", "", APP))
        for name, stack, own in services:
            for network in (own, INGRESS):
                self.services[network, name] = ServiceRecord(network, name, name, stack=stack)
        self.publish("vault", *(PublishedPort(Protocol(kind), 8081, 80) for kind in KINDS))

    def publish(self, service: str, *ports: PublishedPort) -> None:
        self.services[INGRESS, service] = replace(self.services[INGRESS, service], ports=ports)
        self.tell(self.all())

    def open_ways(self, name: str, *addresses: str) -> list[tuple[str, str]]:
        """Return the addresses and protocols by which a task gets any answer at port 80."""
        host, netns = self.netns[name]
        ways = itertools.product(addresses, KINDS)
        return [way for way in ways if meets(host, netns, way[0], 80, way[1], patience=0.15) != DROPPED]

    def restart(self, host: Host, number: int) -> None:
        host.start_plane()
        host.call("join", f"node{number}", host.address, 4789)
        host.apply(self.all())


def in_ingress(number: int) -> tuple[str, str]:
    """Return an IPv4 address of the ingress network, and the IPv6 address that goes with it."""
    address = f"10.0.0.{number}"
    return address, address6_for(INGRESS6, address).partition("/")[0]


def count_arrivals(lab: Lab, pid: int, netns: str = "", port: int = 80) -> None:
    """Count what reaches a port, for a leak that sends no answer back."""
    chain = "chain input { type filter hook input priority 10; th dport %d counter; }"
    lab.run(pid, f"nft 'table inet seen {{ {chain % port}; }}'", netns=netns)


def arrivals(lab: Lab, pid: int, netns: str = "") -> int:
    return int(lab.run(pid, "nft list table inet seen", netns=netns).partition("packets ")[2].split()[0])


@both_paths
def test_ingress_joins_only_those_of_a_stack_that_share_a_network(lab: Lab, fast_path: bool) -> None:
    cluster = Apart(lab, fast_path=fast_path)
    host = cluster.hosts[0]
    web = cluster.task("web", 1, 10)
    cluster.task("near", 1, 11, "db")
    cluster.task("far", 2, 12, "db")
    cluster.task("api", 2, 13, "api")
    cluster.task("worker", 2, 14, "worker", network=BACK)
    ways = (*in_ingress(10), "10.0.0.2")

    count_arrivals(lab, host.pid, web)
    for stranger in ("near", "far", "worker"):
        assert cluster.open_ways(stranger, *ways) == [], stranger
    assert cluster.open_ways("near", f"{link_local_of(mac_for('10.0.0.10'))}%eth0") == []
    host.run("ip route add 10.0.0.10 via 10.0.0.101", cluster.netns["near"][1])  # to arrive as the node
    assert cluster.open_ways("near", "10.0.0.10") == []
    assert arrivals(lab, host.pid, web) == 0
    assert not cluster.trace("far", "10.0.0.10:80")["Arrives"]

    assert {cluster.meets("api", address, kind=kind) for address in ways for kind in KINDS} == {"web"}
    assert cluster.trace("api", "10.0.0.10:80")["Arrives"]
    assert cluster.meets("far", VIP) == "web"  # a network that they share is theirs to use
    for stranger, node in itertools.product(("near", "far"), ("192.0.2.1", "192.0.2.2")):
        assert cluster.meets(stranger, node, PORT) == "web"
    assert cluster.trace("far", f"192.0.2.2:{PORT}")["Arrives"]
    assert cluster.through(2)[0].split()[:2] == ["web", CLIENT]
    assert meets(cluster.hosts[1], "", "10.0.0.10", 80) == "web"  # as the HTTP proxy connects
    assert lab.peer(cluster.client, "echo", "192.0.2.2", PORT, 1 << 20)


def test_services_outside_stacks_are_strangers_but_a_new_node_is_not(lab: Lab) -> None:
    cluster = Apart(lab)
    cluster.task("one", 1, 10, "one")
    cluster.task("replica", 2, 11, "one")
    cluster.task("two", 2, 12, "two")
    cluster.task("web", 1, 13)
    assert cluster.open_ways("two", *in_ingress(10)) == []
    assert cluster.meets("replica", "10.0.0.10") == "one"

    host = cluster.hosts[0]
    unheard_of = SandboxSpec("new", attachments=(Attachment(INGRESS, "10.0.0.20/24"),), service_id="new")
    cluster.netns["new"] = host, host.create(unheard_of)["netns"]
    assert cluster.open_ways("new", "10.0.0.10") == []
    assert cluster.open_ways("one", "10.0.0.20") == []

    cluster.hosts.append(third := lab.host("host3", "192.0.2.3"))
    third.call("join", "node3", third.address, 4789)
    peer = PeerRecord("node3", third.address, {INGRESS: "10.0.0.103/24"})
    third.apply(cluster.all())
    cluster.tell(DataplaneChanges(peers=(peer,)))
    assert cluster.through(3)[0].split()[0] == "web"


def test_a_port_on_loopback_is_closed_to_neighbours_that_route_there(lab: Lab) -> None:
    cluster = Apart(lab)
    host = cluster.hosts[0]
    cluster.publish("web", PublishedPort(Protocol.TCP, PORT, 80, at=("127.0.0.1",)))
    web = cluster.task("web", 1, 10, host_ports=(HostPort(Protocol.TCP, 9090, 80, "127.0.0.1"),))
    near = cluster.task("near", 1, 11, "db")
    count_arrivals(lab, host.pid, web)
    for pid, netns, via in ((cluster.client, "", "192.0.2.1"), (host.pid, near, "10.0.0.101")):
        lab.run(
            pid,
            "sysctl -w net.ipv4.conf.all.route_localnet=1; ip address flush dev lo; "
            f"ip route add 127.0.0.1 via {via}",
            netns=netns,
        )
        for port in (PORT, 9090):
            assert lab.peer(pid, "ask", "127.0.0.1", port, 1, "tcp", 0, 0.2, netns=netns) == [DROPPED]
    assert arrivals(lab, host.pid, web) == 0
    assert meets(host, "", "127.0.0.1", PORT) == meets(host, "", "127.0.0.1", 9090) == "web"


def test_a_port_on_a_range_is_closed_at_the_gateways_in_that_range(lab: Lab) -> None:
    cluster = Apart(lab)
    host = cluster.hosts[0]
    host.run("ip address add 10.9.0.1/24 dev eth0")
    cluster.publish("web", PublishedPort(Protocol.TCP, PORT, 80, at=("10.0.0.0/8", "10.0.2.1")))
    cluster.task("web", 1, 10, host_ports=(HostPort(Protocol.TCP, 9090, 80, at=("10.0.0.0/8",)),))
    cluster.task("near", 1, 11, "db")
    cluster.task("worker", 1, 12, "worker", network=BACK)
    for gateway in ("10.0.0.101", "10.0.0.102", "10.0.1.1"):
        assert cluster.meets("near", gateway, PORT) == REFUSED
    assert not cluster.trace("near", f"10.0.0.101:{PORT}")["Arrives"]
    assert cluster.meets("near", "10.9.0.1", PORT) == cluster.meets("worker", "10.0.2.1", PORT) == "web"
    assert cluster.meets("near", "10.9.0.1", 9090) == "web"
    with pytest.raises(PlaneError):
        cluster.task("other", 2, 13, host_ports=(HostPort(Protocol.TCP, 9090, 80, at=("10.0.0.0/8",)),))


def test_a_host_mode_port_leads_into_an_internal_network_and_nothing_leads_out(lab: Lab) -> None:
    cluster = Apart(lab)
    host = cluster.hosts[0]
    cluster.services[INSIDE, "vault"] = replace(cluster.services[INSIDE, "vault"], allow="81=*")
    cluster.tell(cluster.all())
    ports = tuple(HostPort(Protocol(kind), 9090, 80) for kind in KINDS)
    vault = cluster.task("vault", 1, 10, "vault", network=INSIDE, ingress=False, host_ports=ports)
    cluster.task("web", 2, 11)
    cluster.task("inner", 1, 12, "other", network=INSIDE, ingress=False)
    plain = (Attachment(INSIDE, "10.0.3.13/24"),)
    alone = host.create(SandboxSpec("alone", attachments=plain, host_ports=(HostPort(Protocol.TCP, 91, 80),)))
    lab.serve(host.pid, "alone", alone["netns"])

    def answers(port: int, kind: str = "tcp", patience: float = 3) -> str:
        return lab.peer(cluster.client, "ask", "192.0.2.1", port, 1, kind, 0, patience)[0].split()[0]

    assert answers(9090) == answers(9090, "udp") == cluster.meets("web", "192.0.2.1", 9090) == "vault"
    assert answers(91, patience=0.2) == DROPPED
    assert cluster.dropped("inner", "10.0.3.1", 9090)
    assert cluster.meets("vault", CLIENT) == UNREACHABLE
    host.run("ip route add default via 10.0.3.1", vault)
    assert cluster.dropped("vault", CLIENT)
    host.kill_plane()
    cluster.restart(host, 1)
    assert answers(9090) == "vault"
    host.call("remove", "vault-box")
    assert "elements" not in host.run("nft list set ip shoal internal_entrances")


@both_paths
def test_an_internal_task_answers_and_opens_no_connection(lab: Lab, fast_path: bool) -> None:
    cluster = Apart(lab, fast_path=fast_path)
    six_underlay(cluster)
    host, other = cluster.hosts
    ports = tuple(HostPort(Protocol(kind), 9090, 80) for kind in KINDS)
    vault = cluster.task("vault", 1, 10, "vault", network=INSIDE, host_ports=ports, dns=DNS((CLIENT,)))
    cluster.task("replica", 2, 11, "vault", network=INSIDE)
    cluster.serving("replica", serving=False)
    cluster.task("web", 1, 12)
    for pid in (cluster.client, host.pid, other.pid):
        lab.serve(pid, "outside")
    assert cluster.meets("web", CLIENT) == cluster.meets("web", OUTSIDE) == "outside"

    entrances = (("192.0.2.1", 8081), ("192.0.2.2", 8081), ("2001:db8::2", 8081), ("192.0.2.1", 9090))
    for (node, port), kind in itertools.product(entrances, KINDS):
        answer = lab.peer(cluster.client, "ask", node, port, 1, kind, 0)[0]
        assert answer.split()[:2] == ["vault", OUTSIDE if ":" in node else CLIENT]
    assert lab.peer(cluster.client, "echo", "192.0.2.2", 8081, 1 << 20)
    assert meets(other, "", "10.0.0.10", 80) == meets(host, "", "127.0.0.1", 8081) == "vault"
    assert cluster.meets("vault", "10.0.3.11") == "replica"

    for pid in (cluster.client, host.pid, other.pid):
        count_arrivals(lab, pid)
    assert cluster.meets("vault", CLIENT) == cluster.meets("vault", OUTSIDE) == UNREACHABLE

    def gets_out() -> list[str]:
        places = (CLIENT, OUTSIDE, "192.0.2.1", *in_ingress(101), *in_ingress(102))
        ways = [*((place, 80, kind) for place in places for kind in KINDS), ("192.0.2.1", PORT, "tcp")]
        answers = {way: meets(host, vault, *way, patience=0.1) for way in ways}
        return [f"{way}: {answer}" for way, answer in answers.items() if answer in ("outside", "web")]

    assert gets_out() == []
    host.run(
        f"ip route replace default via 10.0.0.102; ip route replace ::/0 via {in_ingress(102)[1]}", vault
    )
    assert gets_out() == []
    assert [arrivals(lab, pid) for pid in (cluster.client, host.pid, other.pid)] == [0, 0, 0]

    lab.run(cluster.client, "nft delete table inet seen")
    count_arrivals(lab, cluster.client, port=53)
    assert cluster.resolve("vault", "secret.example.org")["code"] == "SERVFAIL"
    assert arrivals(lab, cluster.client) == 0
    for target in (f"{CLIENT}:80", f"192.0.2.1:{PORT}"):
        assert not cluster.trace("vault", target)["Arrives"]

    # Its address is free for a task that may go out.
    host.call("remove", "vault-box")
    cluster.tell(DataplaneChanges(removed_endpoints=((INSIDE, "vault"), (INGRESS, "vault"))))
    cluster.task("heir", 1, 10)
    assert cluster.meets("heir", CLIENT) == cluster.meets("heir", "10.0.0.102") == "outside"


def test_running_tasks_without_these_rules_get_them_and_keep_their_clients(lab: Lab, tmp_path: Path) -> None:
    cluster = Apart(lab)
    host = cluster.hosts[0]
    web = cluster.task("web", 1, 10)
    near = cluster.task("near", 1, 11, "db")
    cluster.task("vault", 1, 12, "vault", network=INSIDE)
    lab.serve(cluster.client, "outside")

    def leaks() -> list[bool]:
        return [not cluster.dropped("near", "10.0.0.10"), cluster.meets("vault", CLIENT) == "outside"]

    host.kill_plane()
    assert leaks() == [False, False]
    for netns in (web, near):
        host.run("nft 'delete table ip shoal_policy; delete table ip6 shoal_policy'", netns)
    host.run("nft flush set ip shoal internal_tasks")
    assert leaks() == [True, True]

    stop = tmp_path / "stop"
    held = lab.begin(cluster.client, "hold", "192.0.2.2", PORT, stop)
    await_file(tmp_path / "stop.started")
    cluster.restart(host, 1)
    assert leaks() == [False, False]
    stop.touch()
    assert not json.loads(held.communicate()[0])["broken"]
