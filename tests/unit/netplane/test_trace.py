"""Traces on what a node knows, with a kernel that agrees or not."""

import socket
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from cluster.errors import NotFound
from cluster.networks.encryption import tunnel_address
from cluster.objects import Subnet, TakenPort
from cluster.protocol.dataplane import (
    DataplaneChanges,
    PublishedPort,
    address6_for,
)
from cluster.values.ports import Protocol
from netplane.errors import InvalidNetwork
from netplane.firewalls.ruleset import Chain, Condition, Rule, Table, Verdict
from netplane.networks.devices import SYSCTLS
from netplane.trace.kernel import SystemKernel, destinations, slots
from netplane.trace.model import Scene, Target, parse_target
from tests.unit.netplane.trace_scenes import (
    FORWARD,
    HERE,
    THERE,
    VIP,
    FakeKernel,
    endpoint,
    scene,
    stops,
    walked,
)

INPUT = Table("ip", "other", {"i": Chain("i", (), "input", Verdict.DROP)})


SUBNETS6 = {"app": "fd00:1::/64", "ing": "fd00:9::/64"}


def six_of(address: str, network: str = "app") -> str:
    return address6_for(SUBNETS6[network], address).partition("/")[0]


def with_ipv6(at: Scene) -> Scene:
    """The same with IPv6 in the networks app and ingress."""
    for network, subnet in SUBNETS6.items():
        record = at.records.networks[network]
        wider = msgspec.structs.replace(record, subnets6=(Subnet(subnet, ""),))
        at.records.apply(DataplaneChanges(networks=(wider,)))
    sandboxes = {
        sandbox_id: msgspec.structs.replace(
            record,
            interfaces=tuple(
                msgspec.structs.replace(each, address6=six_of(each.address, each.network_id))
                if each.network_id in SUBNETS6
                else each
                for each in record.interfaces
            ),
        )
        for sandbox_id, record in at.sandboxes.items()
    }
    return replace(at, sandboxes=sandboxes)


async def test_the_whole_way() -> None:
    found = await walked("client", "web:80")
    assert found.arrives, found.summary
    assert [step.stage for step in found.steps] == [
        "source", "name", "balance", "way", "way", "arrival", "way", "arrival",
    ]  # fmt: skip
    told = "\n".join(step.text for step in found.steps)
    for part in (
        f"web → {VIP}",
        f"{HERE}, {THERE}",
        "p-client → br-app",
        "VNI 4097",
        "→ 192.0.2.2",
        "listens on",
    ):
        assert part in told


async def test_names_that_lead_nowhere() -> None:
    assert "share none" in stops(await walked("client", "far:80"))
    assert "nobody is called nowhere" in stops(await walked("client", "nowhere"))
    assert "default bridge" in stops(await walked("alone", "other"))
    assert "is in no network" in stops(await walked("none", "web"))
    waiting = scene(endpoint("t1", "node1", HERE, serving=False))
    assert stops(await walked("client", "tasks.web", at=waiting)).startswith("name: tasks.web is known")
    assert "none of its 1 tasks serves" in stops(await walked("client", "web", at=waiting))
    with pytest.raises(NotFound, match="stranger"):
        await walked("stranger", "web")


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"vips": {}}, "don't know it"),
        ({"vips": {VIP: (HERE, "10.0.1.99")}}, "still sends connections to 10.0.1.99"),
        ({"programs": {VIP: (HERE, "10.0.1.98")}}, "by its program at connect() the kernel still sends"),
        ({"up": {}}, "p-client, by which packets leave, is gone"),
        ({"entries": {}}, "does not know it"),
        ({"entries": {THERE: "192.0.2.9"}}, "sends it to 192.0.2.9"),
        ({"mtu": 1400}, "small ones pass, large ones don't"),
        ({"open": {}}, "nothing listens on port 80/tcp in web.1.t1"),
        ({"open": {80: {"127.0.0.1"}}}, "only at 127.0.0.1"),
    ],
)
async def test_a_kernel_that_does_not_agree(change: dict[str, object], said: str) -> None:
    assert said in stops(await walked("client", "web:80", replace(FakeKernel(), **change)))  # type: ignore[arg-type]


async def test_addresses() -> None:
    assert (await walked("client", f"{HERE}:80")).arrives
    assert "nobody has 10.0.1.77" in stops(await walked("client", "10.0.1.77"))
    assert "networks don't reach each other" in stops(await walked("client", "10.0.2.7"))
    assert "is outside: eth0 → gateway" in (await walked("client", "203.0.113.1")).steps[-1].text
    assert "only in containers" in stops(await walked("host", f"{VIP}:80"))
    blocked = scene(firewalls=(FORWARD,))
    assert "table inet other" in stops(await walked("client", "203.0.113.1", at=blocked))


async def test_ports_published_at_some_addresses_only() -> None:
    def at(*places: str) -> Scene:
        before = scene()
        boxes = {}
        for number, place in enumerate(places):
            box = before.sandboxes["alone-id"]
            (port,) = box.sandbox.ports
            held = msgspec.structs.replace(
                box.sandbox, id=f"box{number}", ports=(msgspec.structs.replace(port, host_ip=place),)
            )
            boxes[held.id] = msgspec.structs.replace(box, sandbox=held)
        return replace(before, sandboxes=boxes)

    for place in ("127.0.0.1", "::"):
        assert f"at {place} only, not at 192.0.2.1" in stops(
            await walked("outside", "192.0.2.1:9000", at=at(place))
        )
    assert "at 0.0.0.0 only" in stops(await walked("outside", "[2001:db8::1]:9000", at=at("0.0.0.0")))
    assert (await walked("outside", "192.0.2.1:9000", at=at("127.0.0.1", "192.0.2.1"))).arrives
    assert (await walked("outside", "alone:9000", at=at("192.0.2.1"))).arrives
    assert (await walked("host", "alone:9000", at=at("127.0.0.1"))).arrives
    for target in ("alone:9000", "127.0.0.1:9000"):
        assert not (await walked("outside", target, at=at("127.0.0.1"))).arrives


@pytest.mark.parametrize(
    ("place", "from_outside", "from_host"),
    [("127.0.0.1", False, True), ("10.0.0.0/8", False, False), ("192.0.2.0/24", True, True)],
)
async def test_a_services_name_means_the_addresses_that_the_source_can_call(place, from_outside, from_host):
    at = scene()
    port = PublishedPort(Protocol.TCP, 8080, 80, at=(place,))
    service = msgspec.structs.replace(at.records.service(("ing", "s")), ports=(port,))
    at.records.apply(DataplaneChanges(services=(service,)))
    assert (await walked("outside", "web:8080", at=at)).arrives == from_outside
    assert (await walked("host", "web:8080", at=at)).arrives == from_host


async def test_foreign_firewalls() -> None:
    blocked = scene(firewalls=(FORWARD, INPUT))
    for target in ("192.0.2.1:8080", "192.0.2.1:9000", "web:80"):
        assert "the chain f of the nftables table inet other drops connections to published ports" in stops(
            await walked("outside", target, at=blocked)
        )
    assert (
        await walked("host", "192.0.2.1:9000", at=blocked)
    ).arrives  # what the host sends, it does not forward
    assert (await walked("outside", "192.0.2.1:9000", at=scene(firewalls=(INPUT,)))).arrives  # led elsewhere
    ipv6 = scene(firewalls=(replace(FORWARD, family="ip6"),))
    assert (await walked("outside", "192.0.2.1:9000", at=ipv6)).arrives


@pytest.mark.parametrize(
    ("part", "how", "source", "destination"),
    [
        ("app", "vx-app has the MAC address 3e:11:22:33:44:55 instead of 02:53", "client", f"{THERE}:80"),
        ("client-id", "p-client is no port of its bridge any more", "client", f"{HERE}:80"),
        (SYSCTLS, "net.ipv4.ip_forward is 0", "client", "203.0.113.1"),
        (SYSCTLS, "net.ipv4.ip_forward is 0", "outside", "192.0.2.1:8080"),
    ],
)
async def test_what_others_changed(part: str, how: str, source: str, destination: str) -> None:
    assert (await walked(source, destination)).arrives
    found = await walked(source, destination, at=replace(scene(), flaws={part: how}))
    assert how in stops(found)
    assert "docs/how-to/host-network.md" in found.advice
    elsewhere = replace(scene(), flaws={"red": how, "web-id": how})
    assert (await walked("client", f"{THERE}:80", at=elsewhere)).arrives, "not in its way"


async def test_a_firewall_that_sees_frames_within_a_network() -> None:
    flaws = {SYSCTLS: "net.bridge.bridge-nf-call-iptables is 1"}
    assert (await walked("client", f"{HERE}:80", at=replace(scene(), flaws=flaws))).arrives
    behind = replace(scene(firewalls=(FORWARD,)), flaws=flaws)
    assert "bridge-nf-call-iptables is 1" in stops(await walked("client", f"{HERE}:80", at=behind))


async def test_foreign_firewalls_before_the_host_itself_and_its_tunnels() -> None:
    kernel = FakeKernel(open_on_host={22: {"0.0.0.0"}})
    ssh = Rule((Condition("port", ("22",)),), Verdict.ACCEPT)
    open_to_ssh = scene(firewalls=(replace(INPUT, chains={"i": Chain("i", (ssh,), "input", Verdict.DROP)}),))
    assert (await walked("outside", "192.0.2.1:22", kernel, open_to_ssh)).arrives
    shut = scene(firewalls=(INPUT,))
    assert "drops connections to port 22/tcp" in stops(await walked("outside", "192.0.2.1:22", kernel, shut))
    assert (await walked("host", "192.0.2.1:22", kernel, shut)).arrives
    for at in (open_to_ssh, shut):
        far = await walked("client", f"{THERE}:80", at=at)
        assert "drops what other nodes' containers send (4789/udp)" in stops(far)
        assert "udp dport 4789 accept" in far.advice
    limited = Rule((Condition(""),), Verdict.ACCEPT)
    perhaps = replace(INPUT, chains={"i": Chain("i", (limited,), "input", Verdict.DROP)})
    far = await walked("client", f"{THERE}:80", at=scene(firewalls=(perhaps,)))
    assert far.arrives
    assert "not checked: whether the chain i" in "".join(step.text for step in far.steps)


async def test_published_ports() -> None:
    for source, target in (("outside", "192.0.2.1:8080"), ("outside", "web:80"), ("host", "web:8080")):
        found = await walked(source, target)
        assert found.arrives, found.summary
        assert "port 8080/tcp of every node routes to service web" in found.steps[1].text
    assert "8080/tcp" in stops(await walked("outside", "192.0.2.1:81"))
    assert "is node node2, not this one" in stops(await walked("outside", "192.0.2.2:8080"))
    assert "can't be reached from outside" in stops(await walked("outside", HERE))
    assert "this node's rules don't know it" in stops(
        await walked("outside", "192.0.2.1:8080", FakeKernel(ports={}))
    )
    local = stops(await walked("outside", "192.0.2.1:8080", FakeKernel(ports={8080: ()})))
    assert "shoal.publish.policy" in (await walked("outside", "web:80", FakeKernel(ports={8080: ()}))).advice
    assert "routes to none of its tasks" in local
    taken = TakenPort(protocol="tcp", port=8080, holder="nginx (process 12)")
    at = replace(scene(), taken_ports=(taken,))
    assert "nginx (process 12) has it here" in stops(await walked("outside", "192.0.2.1:8080", at=at))
    assert (
        (await walked("outside", "192.0.2.1:9000")).steps[1].text.endswith("is forwarded to alone, port 80")
    )


async def test_an_internal_container_resolves_no_name_outside_the_cluster():
    at = scene()
    client = at.sandboxes["client-id"]
    inside = tuple(msgspec.structs.replace(each, gateway="") for each in client.interfaces)
    internal = replace(at, sandboxes={"client-id": msgspec.structs.replace(client, interfaces=inside)})
    assert stops(await walked("client", "example.test:80", at=at)).startswith("name")
    assert stops(await walked("client", "example.test:80", at=internal)).startswith("way")


async def test_a_task_on_the_same_wire() -> None:
    at = scene()
    (before,) = (each for each in at.records.networks.values() if each.id == "app")
    at.records.apply(DataplaneChanges(networks=(msgspec.structs.replace(before, driver="macvlan"),)))
    found = await walked("client", f"{THERE}:80", FakeKernel(entries={}), at)
    assert found.arrives, found.summary
    assert "on the wire of this node's network app" in found.steps[-2].text


async def test_the_fast_path() -> None:
    assert "fast path" not in str(await walked("client", f"{THERE}:80"))
    right = replace(scene(), fast_path=lambda network_id, address: "192.0.2.2")
    found = await walked("client", f"{THERE}:80", at=right)
    assert found.arrives, found.summary
    assert found.steps[-2].text.startswith("the fast path (eBPF) sends it to 192.0.2.2, past")
    wrong = replace(scene(), fast_path=lambda network_id, address: "192.0.2.9")
    assert "(eBPF) sends it to 192.0.2.9" in stops(await walked("client", f"{THERE}:80", at=wrong))


async def test_an_encrypted_network() -> None:
    at = scene()
    (before,) = (each for each in at.records.networks.values() if each.id == "app")
    at.records.apply(
        DataplaneChanges(networks=(msgspec.structs.replace(before, options={"encrypted": ""}, mtu=1350),))
    )
    found = await walked("client", f"{THERE}:80", FakeKernel(entries={THERE: tunnel_address("node2")}), at)
    assert found.arrives, found.summary
    assert found.steps[-2].text.endswith(f"→ {tunnel_address('node2')}, encrypted, to 192.0.2.2")
    assert "sends it to 192.0.2.2" in stops(await walked("client", f"{THERE}:80", at=at))  # plain: not so


async def test_from_a_task_of_another_node() -> None:
    found = await walked("web.1.t2", "web")
    assert found.arrives
    assert "runs on node node2 (192.0.2.2)" in found.steps[0].text
    assert "as this node's records say" in found.steps[2].text


async def test_a_probe_connects_from_the_source() -> None:
    kernel = FakeKernel()
    found = await walked("client", f"{HERE}:80", kernel, probe=True)
    assert kernel.connected == [(Path("/run/client"), HERE, 80)]
    assert found.steps[-1].stage == "probe"
    kernel.open[81] = {"0.0.0.0"}
    assert "Connection refused" in stops(await walked("client", f"{HERE}:81", kernel, probe=True))


async def test_a_probe_from_outside_is_not_claimed() -> None:
    kernel = FakeKernel()
    found = await walked("outside", "192.0.2.1:9000", kernel, probe=True)
    assert kernel.connected == []
    assert found.arrives
    assert "this node can't try from outside" in found.summary


def test_destinations_are_read() -> None:
    assert parse_target("web") == Target("web")
    assert parse_target("[fd00::1]:80") == Target("fd00::1", 80)
    assert str(parse_target("[fd00::1]:80")) == "[fd00::1]:80"
    assert parse_target("fd00::1").address == "fd00::1"
    assert parse_target("[fd00::1]") == Target("fd00::1")
    for wrong in ("", ":80", "web:", "[fd00::1]:"):
        with pytest.raises(InvalidNetwork, match="write NAME"):
            parse_target(wrong)
    for port in ("0", "http", "65536", "70000", "-1", "9" * 5000, "٣"):
        for host in ("web", "[fd00::1]", "192.0.2.1"):
            with pytest.raises(InvalidNetwork, match="from 1 to 65535"):
                parse_target(f"{host}:{port}")
    for wrong in ("[fd00::1", "[fd00::1]80", "[web]:80", "fd00::zz:80", "fd00::1]:80"):
        with pytest.raises(InvalidNetwork, match=r"\[IPv6\]:PORT"):
            parse_target(wrong)


async def test_listeners_are_those_of_the_address_family() -> None:
    at = with_ipv6(scene())
    six = f"[{six_of(HERE)}]:80"
    assert "only at 0.0.0.0, not at" in stops(await walked("client", six, FakeKernel(), at))
    assert (await walked("client", six, FakeKernel(open={80: {"::"}}), at)).arrives
    assert "only at ::" in stops(await walked("client", f"{HERE}:80", FakeKernel(open={80: {"::"}}), at))
    untold = await walked("client", six, FakeKernel(open={80: None}), at)
    assert untold.arrives
    assert "this kernel does not tell" in untold.summary


async def test_a_name_that_has_ipv6_alone() -> None:
    at = with_ipv6(scene())
    six = socket.inet_pton(socket.AF_INET6, six_of(HERE))
    zone = replace(at.zone_of("app"), names={}, names6={b"six": (six,)})
    found = await walked(
        "client", "six:80", FakeKernel(open={80: {"::"}}), replace(at, zone_of=lambda _: zone)
    )
    assert found.arrives, found.summary
    assert f"six → {six_of(HERE)}" in found.steps[1].text


async def test_a_published_port_by_ipv6() -> None:
    kernel = FakeKernel(ports6={8080: ("fd00:9::a09:a",)}, open={80: {"::", "0.0.0.0"}})
    found = await walked("outside", "[2001:db8::1]:8080", kernel, with_ipv6(scene()))
    assert found.arrives, found.summary
    told = "\n".join(step.text for step in found.steps)
    assert "here to fd00:9::a09:a" in told
    assert "10.9.0.10" not in told
    by_ipv4 = await walked("outside", "[2001:db8::1]:8080", kernel)  # its network has no IPv6
    assert by_ipv4.arrives
    assert "passes it on, to 127.0.0.1" in by_ipv4.steps[1].text
    flushed = await walked("outside", "[2001:db8::1]:8080", FakeKernel(), with_ipv6(scene()))
    assert "nft list table ip6 shoal" in flushed.advice


async def test_what_a_node_elsewhere_knows_is_not_claimed() -> None:
    at, kernel = with_ipv6(scene()), FakeKernel(open={80: {"::"}})
    far = six_of(THERE)
    found = await walked("client", f"[{far}]:80", kernel, at)
    assert found.arrives
    assert f"`shoal network trace host [{far}]:80`" in found.steps[-1].text
    assert "Nothing in the way" not in found.summary
    assert "not checked: whether port 80 is listened on" in found.summary
    assert "Nothing in the way" in (await walked("client", f"{HERE}:80")).summary
    for source, target in (("client", HERE), ("client", "203.0.113.1:80"), ("host", "203.0.113.1:80")):
        looked = await walked(source, target)
        assert looked.arrives
        assert "as far as this node could look" in looked.summary


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
@pytest.mark.parametrize("alone", [0, 1])
async def test_an_ipv6_socket_takes_ipv4_unless_it_says_otherwise(kind: int, alone: int) -> None:
    with socket.socket(socket.AF_INET6, kind) as sock:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, alone)
        sock.bind(("::", 0))
        if kind == socket.SOCK_STREAM:
            sock.listen()

        async def at_connect(network_id: str, address: str) -> None:
            return None

        protocol = "tcp" if kind == socket.SOCK_STREAM else "udp"
        found = await SystemKernel(at_connect).listening(None, protocol, sock.getsockname()[1])
        assert set(found or ()) == ({"::"} if alone else {"::", "0.0.0.0"})


def test_what_the_kernel_prints() -> None:
    text = "elements = { 10.0.1.2 . 0x00000000 : 10.0.1.10, 10.0.1.2 . 0x00000001 : 10.0.1.11,\n"
    text += "110.0.1.2 . 0x00000000 : 10.0.1.12 }"
    assert slots(text, VIP) == (HERE, THERE)
    chain = "dnat ip to numgen inc mod 2 map { 0 : 10.9.0.10 . 80, 1 : 10.9.0.11 . 80 }\ndnat to 10.9.0.10:80"
    assert destinations(f"ip daddr != {{ 192.0.2.1 }} return\n{chain}") == ("10.9.0.10", "10.9.0.11")
    six = "dnat ip6 to numgen inc mod 2 map { 0 : fd00::a . 80, 1 : fd00::b . 80 }\ndnat to [fd00::a]:80"
    assert destinations(six) == ("fd00::a", "fd00::b")
