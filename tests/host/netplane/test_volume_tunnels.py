"""The tunnels of sync volumes on a real kernel: what passes, what does not, and what outlives shoald."""

import os
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import TypeVar
from uuid import uuid4

import pytest

from cluster.volumes.sync import Twin
from netplane.encryption import wireguard
from netplane.encryption.volume_tunnels import Ends, VolumeTunnels, device_name, remove_all
from netplane.kernel.libnftables import LibNftables
from netplane.kernel.netns import enter_namespace
from netplane.rules import encryption
from tests.support.network_lab import Lab

pytestmark = pytest.mark.host

MINOR = 7
T = TypeVar("T")


class Node:
    """A network namespace with tunnels, in which calls run on a thread of this process."""

    def __init__(self, lab: Lab, address: str) -> None:
        self.lab, self.address = lab, address
        self.id = uuid4().hex  # wireguard-go's control sockets are files, which all runs share
        self.pid = lab.namespace()
        lab.plug(self.pid, f"{address}/24")
        self.tunnels = VolumeTunnels(self.id, 4789)

    def call(self, work: Callable[..., T], *arguments: object) -> T:
        def inside() -> T:
            descriptor = os.open(Path(f"/proc/{self.pid}/ns/net"), os.O_RDONLY)
            try:
                enter_namespace(descriptor)
            finally:
                os.close(descriptor)
            return work(*arguments)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(inside).result()

    def run(self, script: str) -> str:
        return self.lab.run(self.pid, script)

    def twin(self, address: str = "") -> Twin:
        return Twin(self.id, address or self.address, self.call(self.tunnels.key))

    def open(self, twin: Twin, minor: int = MINOR) -> Ends:
        return self.call(self.tunnels.open, minor, twin)

    def listen(self, address: str, port: int) -> socket.socket:
        return self.call(lambda: socket.create_server((address, port), family=socket.AF_INET6))

    def reaches(self, address: str, port: int, seconds: float = 0.2) -> bool:
        try:
            self.call(socket.create_connection, (address, port), seconds).close()
        except OSError:
            return False
        return True

    def peers(self) -> int:
        kernel = "wireguard" in self.run(f"ip -d link show {device_name(self.id)}")
        method = wireguard.Kernel() if kernel else wireguard.Userspace()
        return len(self.call(method.read, device_name(self.id)).inside)

    def encrypt_networks(self) -> None:
        rules = self.call(LibNftables)
        rules.run(encryption.table(4789, ()))
        rules.close()


def test_only_the_twin_reaches_a_copy_and_only_through_the_tunnel(lab: Lab) -> None:
    one, two, neighbour = (Node(lab, f"192.0.2.{n}") for n in (1, 2, 3))
    with ExitStack() as stack:
        for node in (one, two):
            stack.callback(node.call, remove_all)
        one.run("ip link set eth0 mtu 1400")
        one.encrypt_networks()
        assert one.open(Twin(two.id)) == one.open(two.twin("192.0.2.99"))  # as if it were behind NAT
        ends = two.open(one.twin())
        stack.enter_context(one.listen(ends.remote, ends.port))
        stack.enter_context(one.listen("::", 2222))
        assert two.reaches(ends.remote, ends.port, 15)
        assert "mtu 1320" in one.run("ip link")
        assert not two.reaches(ends.remote, 2222)
        assert not one.reaches(ends.remote, ends.port)

        # shoald restarts: the key stays, and so does the endpoint that was learned.
        before, one.tunnels = one.twin(), VolumeTunnels(one.id, 4789)
        one.open(two.twin("192.0.2.99"))
        stack.enter_context(two.listen(ends.local, ends.port))
        assert one.twin() == before
        assert one.reaches(ends.local, ends.port, 15)

        # Only the rules keep a neighbour out, and they come back.
        one.run("ip addr add 2001:db8::1/64 dev eth0 nodad")
        neighbour.run(
            f"ip addr add 2001:db8::3/64 dev eth0 nodad; ip route add {ends.remote} via 2001:db8::1"
        )
        one.run("nft flush ruleset")
        assert neighbour.reaches(ends.remote, ends.port, 15)
        one.open(two.twin())
        assert not neighbour.reaches(ends.remote, ends.port)

        # The twin loses its device: no default route takes over, and its next key replaces the old one.
        two.run(f"ip link del {device_name(two.id)}; ip -6 route add default dev eth0")
        assert "unreachable" in two.run(f"ip -6 route show match {ends.remote}")
        one.open(two.twin())
        two.open(one.twin())
        assert two.reaches(ends.remote, ends.port, 15)

        one.open(two.twin(), MINOR + 1)
        one.call(one.tunnels.drop, MINOR)
        assert one.peers() == 1
        assert not two.reaches(ends.remote, ends.port)
        one.open(Twin(neighbour.id), MINOR + 1)
        assert one.peers() == 0

        one.call(remove_all)
        left = one.run("ip addr; ip -6 route; nft list tables")
        assert not any(each in left for each in ("shs", "fd53", "shoal"))


def test_a_device_of_the_nodes_former_id_makes_way_and_anybody_can_remove_what_is_left(lab: Lab) -> None:
    node = Node(lab, "192.0.2.1")
    try:
        node.open(Twin("other"))
        node.call(VolumeTunnels(uuid4().hex, 4789).key)
        assert device_name(node.id) not in node.run("ip link")
    finally:
        node.call(remove_all)
    left = node.run("ip addr; ip -6 route; nft list tables")
    assert not any(each in left for each in ("shs", "fd53", "shoal"))
