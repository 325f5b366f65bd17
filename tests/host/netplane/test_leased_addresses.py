"""A floating address leaves nothing wrong in the kernel: no stale neighbour, and no address unasked."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.objects import FloatingAddress
from cluster.protocol.dataplane import DataplaneChanges
from cluster.protocol.floating import Lease
from netplane.kernel.leased_addresses import host_addresses, release_others
from netplane.kernel.netns import enter_namespace
from tests.fakes.clock import ManualClock
from tests.host.netplane.lab_cluster import PORT, Cluster, six_underlay
from tests.support.network_lab import Lab
from worker.floating.holding import Holding

pytestmark = [
    pytest.mark.host,
    pytest.mark.parametrize("prefix", ["192.0.2.", "2001:db8::"]),
]


def inside(pid: int, work: Callable[[], None]) -> None:
    with Path(f"/proc/{pid}/ns/net").open() as namespace, ThreadPoolExecutor(1) as thread:
        thread.submit(enter_namespace, namespace.fileno()).result()
        thread.submit(work).result()


def machine(lab: Lab) -> int:
    pid = lab.namespace()
    lab.plug(pid, "192.0.2.11")
    return pid


def take(pid: int, address: str) -> None:
    holding = Holding(Lease(FloatingAddress(address=address, interface="eth0"), granted=True), ManualClock())
    inside(pid, lambda: holding.apply(host_addresses(), "", 60, leaderless=False))
    assert (holding.held, holding.claim().unable) == (True, "")


def test_a_new_holder_forgets_the_former_one(lab: Lab, prefix: str) -> None:
    pid, address = machine(lab), f"{prefix}250"
    lab.run(pid, f"ip neigh add {address} lladdr 02:00:00:00:00:09 dev eth0 nud stale")
    take(pid, address)
    assert "lladdr" not in lab.run(pid, f"ip neigh show {address}")


def test_only_shoal_s_own_leftovers_are_removed(lab: Lab, prefix: str) -> None:
    pid, (kept, left, foreign) = machine(lab), (f"{prefix}{n}" for n in (250, 251, 252))
    lab.run(pid, f"ip addr add {foreign} dev eth0 valid_lft 60 preferred_lft 0")
    take(pid, kept)
    take(pid, left)
    inside(pid, lambda: release_others([kept], host_addresses()))
    shown = lab.run(pid, "ip -o addr")
    assert [each in shown for each in (kept, left, foreign)] == [True, False, True]


def test_the_proxy_protocol_relay_connects_from_the_node_s_own_address(lab: Lab, prefix: str) -> None:
    cluster = Cluster(lab, 2)
    six_underlay(cluster)
    cluster.task("far", 2, 10)
    web = cluster.base.services[0]
    cluster.tell(DataplaneChanges(services=(replace(web, ports=(replace(web.ports[0], proxy="v1"),)),)))
    take(cluster.hosts[0].pid, f"{prefix}250")
    for asked in (250, 1):
        (answer,) = lab.peer(cluster.client, "ask", f"{prefix}{asked}", PORT, 1, "tcp", 0)
        assert answer.split()[:2] == ["far", f"{prefix}1"]


def test_neither_the_holder_nor_its_containers_go_out_by_the_address(lab: Lab, prefix: str) -> None:
    cluster = Cluster(lab, 1)
    six_underlay(cluster)
    pid, netns = cluster.hosts[0].pid, cluster.task("task", 1, 10)
    lab.serve(cluster.client, "outside", "")
    take(pid, f"{prefix}98")  # nearer to the server than the node's own, which IPv6 would prefer
    for inside_of in ("", netns):
        (answer,) = lab.peer(pid, "ask", f"{prefix}99", 80, 1, "tcp", 0, netns=inside_of)
        assert answer.split()[:2] == ["outside", f"{prefix}1"]
