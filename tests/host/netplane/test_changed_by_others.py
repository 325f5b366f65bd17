"""What udev, network managers and admins do to links, done to Shoal's: soon after all is as it was."""

import time
from collections import Counter

import pytest
from msgspec.structs import replace

from cluster.protocol.dataplane import DataplaneChanges
from netplane.model import Attachment, SandboxSpec
from netplane.networks.overlay import device_names
from tests.host.netplane.kernel_state import held
from tests.host.netplane.lab_cluster import APP, Cluster
from tests.support.network_lab import Host, Lab

pytestmark = pytest.mark.host

SECONDS = 60  # until all is back; it takes tenths of one on a machine that is not busy
BRIDGE, TUNNEL = device_names(APP)
PORT = "$(ip -o link | grep -o 'shv[0-9a-f]*' | head -1)"


def await_same(host: Host, before: tuple[Counter[str], Counter[str]], what: str, *sandboxes: str) -> None:
    """Wait until the kernel holds again what it held."""
    deadline = time.monotonic() + SECONDS
    while (now := held(host, *sandboxes)) != before:
        assert time.monotonic() < deadline, (
            f"{what}: {[now[i] - before[i] for i in (0, 1)]} instead of "
            + str([before[i] - now[i] for i in (0, 1)])
        )
        time.sleep(0.05)


def check(host: Host, netns: str, changes: list[str]) -> None:
    """Each change does harm, is named to who asks (`shoal network trace` does), and is undone."""
    host.call("patient")
    before = held(host, netns)
    for change in changes:
        host.call("hold_repairs")
        host.run(change)
        assert held(host, netns) != before, f"{change}: does nothing"
        assert host.call("flaws_before_repairs"), f"{change}: is not named"
        await_same(host, before, change, netns)
    assert host.call("flaws") == {}


def test_an_overlay_holds(lab: Lab) -> None:
    cluster = Cluster(lab, 2)
    netns = cluster.task("t1", 1, 10)
    cluster.task("t2", 2, 11)
    cluster.await_relay()
    check(
        cluster.hosts[0],
        netns,
        [
            f"ip link set dev {TUNNEL} address 3e:11:22:33:44:55",  # udev: MACAddressPolicy=persistent
            f"ip neigh flush dev {TUNNEL} nud permanent; ip -6 neigh flush dev {TUNNEL} nud permanent",
            f"bridge fdb del 02:42:0a:00:01:0b dev {TUNNEL} dst 192.0.2.2 self",
            f"ip link set {TUNNEL} down",
            f"ip link set {TUNNEL} mtu 1300",
            f"ip link set {TUNNEL} nomaster",
            f"ip link del {TUNNEL}",
            f"ip link set dev {BRIDGE} address 3e:11:22:33:44:55",
            f"ip addr flush dev {BRIDGE}",
            f"ip route flush dev {BRIDGE}",
            f"ip link set {BRIDGE} down",
            f"ip link del {BRIDGE}",
            f"ip link set {PORT} down",
            f"ip link set {PORT} nomaster",
            f"ip link del {PORT}",
        ],
    )
    assert cluster.ask("t1", "10.0.1.11")[0].startswith("t2 ")
    assert cluster.ask("t2", "10.0.1.10")[0].startswith("t1 ")
    assert {answer.split()[0] for answer in cluster.through(1, count=8)} == {"t1", "t2"}


def test_a_nodes_own_network_and_the_switches_hold(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    sandbox = host.create(SandboxSpec(id="box", hostname="box", attachments=(Attachment("bridge"),)))
    check(
        host,
        sandbox["netns"],
        [
            "ip link set dev shoal0 address 3e:11:22:33:44:55",
            "ip addr flush dev shoal0",
            "ip link set shoal0 down",
            "ip link del shoal0",
            f"ip link set {PORT} nomaster",
            "sysctl -w net.ipv4.ip_forward=0",
            "sysctl -w net.ipv4.conf.all.rp_filter=1",
            "sysctl -w net.ipv4.conf.shoal0.rp_filter=2",  # systemd-sysctl, for each link that appears
            "sysctl -w net.bridge.bridge-nf-call-iptables=1",  # whoever loads br_netfilter
        ],
    )


def test_what_shoal_itself_takes_away_is_no_change_of_others(lab: Lab) -> None:
    """A removed network's last containers are being stopped while another network has its addresses."""
    cluster = Cluster(lab, 1)
    cluster.task("t1", 1, 10)
    (host,) = cluster.hosts
    gone = tuple((record.network_id, record.task_id) for record in cluster.endpoints.values())
    cluster.tell(DataplaneChanges(removed_endpoints=gone, removed_networks=(APP,)))
    (network,) = (each for each in cluster.base.networks if each.id == APP)
    cluster.tell(DataplaneChanges(networks=(replace(network, id="next", name="next", vni=4099),)))
    assert BRIDGE in host.run("ip -o link"), "its container is still there"
    assert host.call("flaws") == {}


def test_a_restart_heals_what_was_changed_meanwhile(lab: Lab) -> None:
    cluster = Cluster(lab, 2)
    cluster.task("t1", 1, 10)
    cluster.task("t2", 2, 11)
    cluster.await_relay()
    host = cluster.hosts[0]
    before = held(host)
    host.kill_plane()
    host.run(f"ip link set dev {TUNNEL} address 3e:11:22:33:44:55")
    host.start_plane()
    host.call("join", "node1", host.address, 4789)
    host.apply(replace(cluster.base, endpoints=tuple(cluster.endpoints.values())))
    assert cluster.ask("t1", "10.0.1.11")[0].startswith("t2 ")
    await_same(host, before, "a restart")
