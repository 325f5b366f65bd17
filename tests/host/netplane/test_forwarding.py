"""A node routes only for its containers, unless it is a router; and its sysctls can be put back."""

import json
import sys

import pytest

from netplane.model import Attachment, SandboxSpec
from tests.support.cluster import eventually
from tests.support.network_lab import REPOSITORY, Host, Lab

pytestmark = pytest.mark.host

FOUR, SIX = "198.18.2.2", "2001:db8:2::2"
WITH_IPV6 = json.dumps({"Name": "six", "EnableIPv6": True, "IPAM": {"Config": [{"Subnet": "fd00:6::/64"}]}})
SYSCTLS = """
cd /proc/sys/net; grep -s . ipv4/ip_forward bridge/bridge-nf-call-* ipv[46]/conf/*/*forwarding \
    ipv4/conf/*/rp_filter ipv4/conf/*/accept_redirects ipv6/conf/*/accept_ra | grep -v /sh[ob] || true
"""
ADVERTISE = """
import socket
s = socket.socket(socket.AF_INET6, socket.SOCK_RAW, 58); s.setsockopt(41, socket.IPV6_MULTICAST_HOPS, 255)
s.sendto(bytes.fromhex("8600000040000708") + bytes(8), ("ff02::1", 0, 0, socket.if_nametoindex("e")))
"""
FORGE = """
import socket, sys
s = socket.socket(socket.AF_INET6 if ":" in sys.argv[2] else socket.AF_INET, socket.SOCK_DGRAM)
s.setsockopt(0, 19, 1); s.bind((sys.argv[1], 0)); s.sendto(b"x", (sys.argv[2], int(sys.argv[3])))
"""


class Between:
    """A host, whose plane does not run yet, has a neighbour on one link and a server on another."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.host = lab, Host(lab, "host1", "192.0.2.1")
        self.outer, self.inner = lab.namespace(), lab.namespace()
        self.host.directory.mkdir()
        self.host.run(
            "mount -t tmpfs none /etc/sysctl.d && sysctl -w net.ipv4.ip_forward=0 "
            "net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0 "
            "net.ipv6.conf.default.accept_dad=0"
        )
        for number, (name, pid) in enumerate((("outer", self.outer), ("inner", self.inner)), 1):
            four, six = f"198.18.{number}", f"2001:db8:{number}:"
            self.host.run(
                f"ip link add {name} type veth peer name e netns {pid} && ip link set {name} up && "
                f"ip addr add {four}.1/24 dev {name} && ip addr add {six}:1/64 dev {name}"
            )
            lab.run(
                pid,
                f"sysctl -w net.ipv6.conf.e.accept_dad=0 && ip link set e up && "
                f"ip addr add {four}.2/24 dev e && ip addr add {six}:2/64 dev e && "
                f"ip route add default via {four}.1 && ip route add default via {six}:1",
            )

    def start(self, no_drop: bool = False) -> None:
        """Start the plane, or another one, with an IPv6 network."""
        first = self.host._plane is None
        if not first:
            self.host.kill_plane()
        (self.host.directory / "no-drop").write_text(json.dumps(no_drop))
        self.host.start_plane()
        if first:
            self.host.call("create_network", WITH_IPV6)

    def dropped(self) -> int:
        counters = (f"nft -j list counter {family} shoal transit_dropped" for family in ("ip", "ip6"))
        return sum(json.loads(self.host.run(each))["nftables"][1]["counter"]["packets"] for each in counters)

    def routes(self, address: str) -> bool:
        """Ping until there is an answer, or Shoal's rule has dropped one."""

        def outcome() -> str:
            before = self.dropped()
            if " 0% packet loss" in self.lab.run(self.outer, f"ping -c 1 -W 0.3 {address}", check=False):
                return "routed"
            return "dropped" if self.dropped() > before else ""

        return eventually("it is routed or dropped", outcome) == "routed"

    def routed(self) -> list[str]:
        return [address for address in (FOUR, SIX) if self.routes(address)]

    def doctor(self) -> str:
        return self._call("shoal.tools.doctor.host_traffic", "traffic_obstacles")

    def put_back(self) -> str:
        self.host.kill_plane()
        return self._call("netplane.kernel.host_sysctls", "put_back")

    def _call(self, module: str, function: str) -> str:
        run_dir = f'pathlib.Path("{self.host.directory}/run")'
        script = f"import pathlib, {module}; print(list({module}.{function}({run_dir})))"
        return self.host.run(f"PYTHONPATH={REPOSITORY} {sys.executable} -c '{script}'")


@pytest.fixture
def between(lab: Lab) -> Between:
    return Between(lab)


def test_a_node_routes_only_for_its_containers(between: Between) -> None:
    host = between.host
    between.start()
    assert between.routed() == []
    box = host.create(SandboxSpec(id="box", hostname="box", attachments=(Attachment(_six(host)),)))
    for address in (FOUR, SIX):
        host.run(f"ping -c 1 {address}", box["netns"])
        host.run(f"ping -c 1 {address}")

    host.run("nft flush ruleset")
    eventually("the rules are back", lambda: "transit_dropped" in host.run("nft list ruleset"))
    assert between.routed() == []
    host.kill_plane()
    assert between.routed() == [], "while shoald is down"
    host.run("nft flush ruleset")
    between.start()
    assert between.routed() == []
    between.start(no_drop=True)
    assert between.routed() == [FOUR, SIX]
    between.start()
    assert between.routed() == []


def _six(host: Host) -> str:
    return next(id for id, each in host.call("networks").items() if "six" in json.dumps(each))


def test_forged_and_untracked_packets_are_not_routed(between: Between) -> None:
    between.start()
    between.host.kill_plane()
    between.host.run("nft 'add element ip shoal tunnel_ports { 4789 }'")
    (script := between.lab.directory / "forge.py").write_text(FORGE)
    for words in (
        f"172.17.0.9 {FOUR} 53",
        f"fd00:6::9 {SIX} 53",
        f"2001:db8:2::1 {SIX} 53",
        f"198.18.1.2 {FOUR} 4789",
    ):
        before = between.dropped()
        between.lab.run(between.outer, f"{sys.executable} {script} {words}")
        eventually(f"{words} is dropped", lambda before=before: between.dropped() == before + 1)


def test_a_router_stays_one(between: Between) -> None:
    between.host.run("sysctl -w net.ipv4.ip_forward=1")
    between.start()
    assert between.routed() == [FOUR]
    between.start()
    assert between.routed() == [FOUR]
    between.put_back()
    assert between.host.run("sysctl -n net.ipv4.ip_forward net.ipv6.conf.all.forwarding") == "1\n0\n"


def test_links_that_forwarded_go_on(between: Between) -> None:
    between.host.run("sysctl -w net.ipv4.conf.outer.forwarding=1 net.ipv4.conf.inner.forwarding=1")
    between.start()
    assert between.routed() == [FOUR]
    between.host.run("ip link set outer down && ip link set outer name other up")
    assert not between.routes(FOUR)


def test_a_host_becomes_a_router_later(between: Between) -> None:
    host = between.host
    between.start()
    for family, address in (("ip", FOUR), ("ip6", SIX)):  # as libvirt does, or a VPN
        chain = "chain c { type nat hook postrouting priority 100; oifname inner masquerade; }"
        host.run(f"nft 'table {family} theirs {{ {chain}; }}'")
        assert between.routed() == [address]
        host.run(f"nft delete table {family} theirs")
    chain = f"chain c {{ type nat hook prerouting priority -100; ip daddr 198.18.9.9 dnat to {FOUR}; }}"
    host.run(f"nft 'table ip theirs {{ {chain}; }}'")
    assert between.routes("198.18.9.9")
    assert between.routed() == []

    host.run("echo 'net.ipv4.ip_forward = 1' > /etc/sysctl.d/zz-router.conf")
    host.call("look_at_host")
    assert between.routed() == [FOUR]
    between.put_back()
    assert host.run("sysctl -n net.ipv4.ip_forward") == "1\n"


def test_forwarding_that_others_turn_on_is_theirs(between: Between) -> None:
    between.host.start_plane()  # with no IPv6 network
    between.host.run("sysctl -w net.ipv6.conf.all.forwarding=1")
    eventually("it routes", lambda: between.routes(SIX))
    between.start()
    between.host.call("create_network", WITH_IPV6)
    assert between.routed() == [SIX]


def test_frames_on_the_hosts_own_bridge_pass(between: Between) -> None:
    """So do the bridge's own IGMP reports, which have an input link and no source."""
    host = between.host
    between.start()
    host.kill_plane()  # or it would switch br_netfilter off again
    host.run(
        "ip link add lan up type bridge && ip link set outer master lan && ip link set inner master lan && "
        "sysctl -e -w net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1"
    )
    between.lab.run(between.outer, "ip addr add 198.18.2.3/24 dev e && ip addr add 2001:db8:2::3/64 dev e")
    assert between.routed() == [FOUR, SIX]
    assert between.dropped() == 0


def test_forwarding_of_unknown_origin_is_for_containers_unless_the_hosts_files_ask_for_it(between: Between):
    host = between.host
    between.start()
    host.kill_plane()
    (host.directory / "run/sysctls.json").unlink()
    host.run("echo 'net.ipv6.conf.all.forwarding = 1' > /etc/sysctl.d/zz-router.conf")
    for _ in range(2):
        between.start()
        assert between.routed() == [SIX]
    assert "has dropped other packets" in between.doctor()
    between.start(no_drop=True)
    assert between.routed() == [FOUR, SIX]
    assert between.doctor() == "[]\n"


def test_all_sysctls_are_put_back(between: Between) -> None:
    host = between.host
    host.run(
        "cd /proc/sys/net && echo 1 | tee ipv4/conf/all/rp_filter ipv4/conf/inner/forwarding && "
        "echo 0 | tee ipv4/conf/all/accept_redirects ipv6/conf/inner/accept_ra && "
        "sysctl -e -w net.bridge.bridge-nf-call-iptables=1"
    )
    before = host.run(SYSCTLS)
    between.start()
    between.start()
    assert host.run(SYSCTLS) != before
    assert "net.ipv4.ip_forward is off again" in between.put_back()
    assert host.run(SYSCTLS) == before


def test_the_host_keeps_its_router_advertisements(between: Between) -> None:
    host = between.host
    (script := between.lab.directory / "advertise.py").write_text(ADVERTISE)

    def has_route() -> bool:
        return "proto ra" in host.run("ip -6 route show default")

    def advertised() -> bool:
        between.lab.run(between.outer, f"{sys.executable} {script}", check=False)
        return has_route()

    eventually("it has a default route", advertised)
    between.start()
    assert has_route()
    host.run("ip -6 route flush default && sysctl -w net.ipv6.conf.outer.accept_ra=1")  # as ifup does
    host.call("look_at_host")
    eventually("it has one again", advertised)
    between.put_back()
    assert has_route()


def test_udevs_default_for_a_new_bridge_is_no_warning(lab: Lab, capfd: pytest.CaptureFixture[str]) -> None:
    host = lab.host("host1", "192.0.2.1")
    for warnings in (0, 1):
        host.run("sysctl -w net.ipv4.conf.shoal0.rp_filter=2")
        eventually("it is put back", lambda: host.run("sysctl -n net.ipv4.conf.shoal0.rp_filter") == "0\n")
        assert capfd.readouterr().err.count("somebody changed") == warnings
