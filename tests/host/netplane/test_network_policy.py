"""Network policies and the walls around teams hold on a real kernel, with the fast path and without."""

import itertools
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.protocol.dataplane import DataplaneChanges, ServiceRecord, address6_for
from cluster.spec import NetworkSpec
from cluster.values.ports import Protocol
from netplane.model import Attachment, HostPort, Mode, SandboxSpec
from tests.host.netplane.lab_cluster import APP, INGRESS, INGRESS6, PORT, VIP, six
from tests.host.netplane.lab_stacks import DROPPED, REFUSED, Stacks, both_paths, meets
from tests.support.cluster import eventually
from tests.support.network_lab import Lab, PlaneError

pytestmark = pytest.mark.host

METRICS = 9323


@both_paths
def test_a_policy_lets_in_whom_it_names_and_drops_the_rest(lab: Lab, fast_path: bool) -> None:
    cluster = Stacks(lab, fast_path=fast_path)
    web = cluster.task("web", 1, 10)
    lab.serve(cluster.hosts[0].pid, "web", web, 9000)
    cluster.task("near", 1, 11, "job")
    cluster.task("api", 2, 12, "api")
    assert cluster.meets("near", VIP) == "web"

    cluster.allow("80=api,79-81/udp=api,9000=stack:monitoring")
    cluster.task("far", 2, 13, "db")
    cluster.task("prometheus", 1, 14, "prometheus")
    assert cluster.meets("api", "10.0.0.10") == "web"
    assert cluster.dropped("near", "10.0.0.10")
    assert cluster.dropped("prometheus", "10.0.0.10", 9000)  # a policy opens no wall
    for address in ("10.0.1.10", VIP, six("10.0.1.10"), six(VIP)):
        assert cluster.meets("api", address) == "web"
        assert cluster.meets("prometheus", address, 9000) == "web"
        assert cluster.dropped("near", address)
        assert cluster.dropped("far", address)
    assert cluster.meets("api", VIP, kind="udp") == "web"
    assert cluster.dropped("near", VIP, kind="udp")
    assert cluster.dropped("api", VIP, 9000)
    assert cluster.meets("web", VIP, 9000) == "web"
    assert cluster.meets("web", "10.0.1.13") == "far"  # answers to its own connections come back

    # Its published port is everybody's: from outside, from a node and from a task.
    for host in (1, 2):
        assert cluster.through(host)[0].split()[:2] == ["web", "192.0.2.99"]
        assert meets(cluster.hosts[host - 1], "", "127.0.0.1", PORT) == "web"
    assert cluster.meets("far", "192.0.2.2", PORT) == "web"
    assert meets(cluster.hosts[1], "", "10.0.0.10", 80) == "web"  # as the HTTP proxy connects

    assert "by the rule 80=api" in str(cluster.trace("api", "a_web:80")["Steps"])
    for name in ("near", "far"):
        assert "is not in the rule 80=api" in cluster.trace(name, "a_web:80")["Summary"]
    assert "no rule has it" in cluster.trace("api", "a_web:22")["Summary"]

    cluster.allow("80=*")
    assert cluster.meets("far", VIP) == "web"
    assert cluster.dropped("far", VIP, 9000)
    cluster.allow("")
    assert cluster.meets("far", VIP, 9000) == "web"


def test_a_policy_follows_tasks_and_outlives_the_daemon(lab: Lab) -> None:
    cluster = Stacks(lab)
    cluster.allow("80=api")
    web = cluster.task("web", 1, 10)
    cluster.task("api", 2, 11, "api")
    cluster.task("job", 2, 12, "job")
    assert cluster.meets("api", VIP) == "web"

    # The address of a task that was let in goes to one of another service.
    cluster.hosts[1].call("remove", "api-box")
    cluster.tell(DataplaneChanges(removed_endpoints=((APP, "api"), (INGRESS, "api"))))
    del cluster.endpoints[f"api/{APP}"], cluster.endpoints[f"api/{INGRESS}"]
    cluster.task("heir", 2, 11, "job")
    assert cluster.dropped("heir", VIP)

    host = cluster.hosts[0]
    host.kill_plane()
    assert cluster.dropped("job", VIP)
    host.start_plane()
    host.call("join", "node1", host.address, 4789)
    assert cluster.dropped("job", VIP)
    host.apply(cluster.all())
    cluster.task("api2", 2, 13, "api")
    assert cluster.meets("api2", VIP) == "web"
    assert cluster.dropped("job", VIP)

    host.run("nft delete table ip shoal_policy", web)
    eventually("the filter is back", lambda: cluster.dropped("job", VIP))
    cluster.tell(DataplaneChanges(removed_services=((APP, "web"), (INGRESS, "web"))))
    assert cluster.dropped("job", "10.0.1.10")


def test_a_task_is_closed_before_its_record_comes_and_refused_where_nothing_filters(lab: Lab) -> None:
    cluster = Stacks(lab)
    cluster.task("job", 1, 11, "job")
    host = cluster.hosts[0]
    spec = SandboxSpec("new", attachments=(Attachment(APP, "10.0.1.20/24"),), service_id="new", allow="81=*")
    host.create(spec)
    assert cluster.dropped("job", "10.0.1.20")
    assert cluster.meets("job", "10.0.1.20", 81) == REFUSED
    for other in (
        replace(spec, attachments=(Attachment("bridge"),)),
        replace(spec, attachments=(), mode=Mode.HOST),
    ):
        with pytest.raises(PlaneError, match="can't be enforced"):
            host.create(replace(other, id="other"))


def test_a_teams_tasks_do_not_read_metrics(lab: Lab) -> None:
    cluster = Stacks(lab)
    for host in cluster.hosts:
        lab.serve(host.pid, "metrics", port=METRICS)
    cluster.task("web", 1, 10)
    cluster.task("prometheus", 1, 14, "prometheus")
    host = cluster.hosts[0]
    plain = SandboxSpec("plain", attachments=(Attachment("bridge"),), service_id="plain", stack="a")
    cluster.netns["plain"] = host, host.create(plain)["netns"]
    ways = [(name, node) for name in ("web", "plain") for node in ("192.0.2.1", "192.0.2.2")]
    ways += [("web", "10.0.1.1"), ("web", "fd00:0:0:1001::1")]
    # The other node has addresses in the ingress network, too.
    ways += [("web", "10.0.0.102"), ("web", address6_for(INGRESS6, "10.0.0.102").partition("/")[0])]
    assert {cluster.meets(name, node, METRICS) for name, node in ways} == {"metrics"}

    cluster.teams("a")
    assert {cluster.meets(name, node, METRICS) for name, node in ways} == {REFUSED}
    assert {cluster.meets("prometheus", node, METRICS) for _, node in ways} == {"metrics"}
    assert "metrics port" in cluster.trace("web", f"192.0.2.2:{METRICS}")["Summary"]

    host.kill_plane()
    host.start_plane()
    host.call("join", "node1", host.address, 4789)
    host.apply(cluster.all())
    assert {cluster.meets(name, node, METRICS) for name, node in ways} == {REFUSED}
    cluster.teams()
    assert {cluster.meets(name, node, METRICS) for name, node in ways} == {"metrics"}


class Neighbours:
    """A node without cluster networks has servers on its default bridge, which has IPv6."""

    def __init__(self, lab: Lab, **stacks: str) -> None:
        self.lab, self.host = lab, lab.host("host1", "192.0.2.1")
        self.host.kill_plane()
        (self.host.directory / "ipv6").touch()
        self.host.start_plane()
        self.boxes: dict[str, Any] = {}
        for name, stack in stacks.items():
            self.add(name, stack)

    def add(self, name: str, stack: str, network: str = "bridge", **options: Any) -> None:
        spec = SandboxSpec(name, name, attachments=(Attachment(network),), stack=stack, **options)
        self.boxes[name] = self.host.create(spec)
        self.lab.serve(self.host.pid, name, self.boxes[name]["netns"])

    def addresses(self, name: str) -> list[str]:
        box = self.boxes[name]
        return [each.partition("/")[0] for each in (*box["addresses"].values(), *box["addresses6"].values())]

    def reaches(self, name: str, other: str) -> bool:
        """Return whether it does in every way."""
        ways = itertools.product(self.addresses(other), ("tcp", "udp"))
        return all(meets(self.host, self.boxes[name]["netns"], to, 80, kind) == other for to, kind in ways)

    def kept_from(self, name: str, other: str) -> bool:
        """Return whether it is in every way."""
        ways = itertools.product(self.addresses(other), ("tcp", "udp"))
        netns = self.boxes[name]["netns"]
        return all(meets(self.host, netns, to, 80, kind, patience=0.15) != other for to, kind in ways)

    def run(self, name: str, script: str) -> str:
        return self.host.run(script, self.boxes[name]["netns"])


def test_on_the_default_bridge_a_team_reaches_only_its_stack(lab: Lab) -> None:
    node = Neighbours(lab, a1="a", b1="b", admin="", tool="ops")
    host = node.host
    assert len(node.addresses("a1")) == 2
    assert node.reaches("a1", "b1")

    host.call("tell_teams", ["a", "b"])
    node.add("a2", "a")
    node.add("b2", "b", host_ports=(HostPort(Protocol.TCP, 8080, 80),))
    host.call("create_network", msgspec.json.encode(NetworkSpec(name="other", driver="bridge")).decode())
    node.add("beyond", "", "other")
    for pair in ("a1 a2", "b2 b1", "admin tool", "tool admin", "admin a1", "tool b2"):
        assert node.reaches(*pair.split()), pair
    for pair in ("a1 b1", "b2 a2", "b2 tool", "a2 beyond"):
        assert node.kept_from(*pair.split()), pair
    a1, b1 = node.boxes["a1"]["netns"], node.addresses("b1")[0]
    assert lab.peer(host.pid, "echo", b1, 80, 1 << 20, netns=node.boxes["admin"]["netns"])

    outside = lab.namespace()
    lab.plug(outside, "192.0.2.9/24")
    lab.serve(outside, "outside")
    assert meets(host, a1, "192.0.2.9", 80) == "outside"
    assert meets(host, a1, "192.0.2.1", 8080) == meets(host, a1, "172.17.0.1", 8080) == "b2"
    assert meets(host, "", b1, 80) == "b1"
    node.run("a1", f"ip route add {b1} via 172.17.0.1")
    assert meets(host, a1, b1, 80, patience=0.3) == DROPPED

    for source, target, arrives in (("a1", "a2", True), ("a2", "b1", False), ("a1", "admin", False)):
        trace = host.call("trace", source, f"{node.addresses(target)[0]}:80")
        assert (trace["Arrives"], "only within that stack" in trace["Summary"]) == (arrives, not arrives)
    assert host.call("trace", "admin", f"{b1}:80")["Arrives"]

    host.call("tell_teams", ["b"])
    assert node.reaches("a2", "admin")
    assert node.kept_from("b1", "a2")
    for name in ("b1", "b2"):
        host.call("remove", name)
    for held in ("set team_ports", "set team_members", "map team_of", "set senders", "map guarded"):
        assert "elements" not in host.run(f"nft list {held.replace(' ', ' bridge shoal ')}")


def test_a_team_takes_no_neighbours_address(lab: Lab) -> None:
    node = Neighbours(lab, a1="a", admin="", tool="")
    node.host.call("tell_teams", ["a"])
    assert node.reaches("admin", "tool")
    known = node.run("admin", "ip neigh")
    four, six = node.addresses("tool")
    mac = next(iter(node.boxes["a1"]["macs"].values()))
    node.run("a1", "sysctl -w net.ipv4.conf.eth0.arp_notify=1 net.ipv6.conf.eth0.ndisc_notify=1")
    node.run("a1", f"ip addr add {four}/16 dev eth0; ip addr add 172.17.0.1/16 dev eth0")
    node.run("a1", f"ip addr add {six}/64 dev eth0; ip link set eth0 address {mac}")  # which announces them
    eventually(
        "its announcements are dropped",
        lambda: any(each["spoofed"] >= 3 for each in node.host.call("drops")[0].values()),
    )
    assert mac not in known + node.run("admin", f"ip neigh show {four}; ip neigh show {six}")
    assert node.reaches("admin", "tool")


def test_the_walls_on_the_default_bridge_last(lab: Lab) -> None:
    node = Neighbours(lab, a1="a", admin="")
    host = node.host
    node.add("a2", "a")
    host.call("tell_teams", ["a"])

    def holds() -> bool:
        return node.kept_from("a2", "admin") and node.reaches("a1", "a2")

    assert holds()
    host.run("nft flush ruleset")
    eventually("the tables are back", lambda: "chain from_team" in host.run("nft list ruleset"))
    assert holds()
    host.kill_plane()
    assert holds()
    host.run("nft flush ruleset")
    host.start_plane()
    assert holds()
    host.kill_plane()
    host.start_plane()
    assert holds()
    node.add("a3", "a")
    assert node.kept_from("a3", "admin")


def test_a_tasks_own_stack_comes_first_in_names(lab: Lab) -> None:
    cluster = Stacks(lab)
    cluster.task("web", 1, 10)
    own = ServiceRecord(APP, "own", "a_db", aliases=("db",), vip="10.0.1.3/24", stack="a")
    other = ServiceRecord(APP, "db", "b_db", aliases=("db",), vip="10.0.1.4/24", stack="b")
    cluster.tell(DataplaneChanges(services=(own, other)))
    assert cluster.resolve("web", "db")["records"] == ["10.0.1.3"]
    cluster.teams("a", "b")
    for over in ("udp", "tcp"):
        assert cluster.resolve("web", "db", over=over)["records"] == ["10.0.1.3"]
    assert "db → 10.0.1.3, fd00" in str(cluster.trace("web", "db:80")["Steps"])
