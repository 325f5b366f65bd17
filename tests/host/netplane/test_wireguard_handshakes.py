"""Two real WireGuard devices whose handshakes cross, as when two nodes learn each other's keys at once."""

import os
import select
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from netplane.encryption import wireguard
from netplane.encryption.wireguard import Method, Peer
from netplane.kernel.netns import enter_namespace
from tests.support.network_lab import Lab

pytestmark = pytest.mark.host

PORTS, RELAY = (5001, 5002), ("127.0.0.1", 5000)
LATENCY_SECONDS = 0.01


def pass_on(relay: socket.socket, *, at_least: int = 0) -> None:
    """Deliver each end's packets to the other end, after the link's latency. Wait for `at_least` packets."""
    packets = [relay.recvfrom(2048) for _ in range(at_least)]
    if packets or select.select([relay], [], [], 0.5)[0]:
        time.sleep(LATENCY_SECONDS)
    while select.select([relay], [], [], 0)[0]:
        packets.append(relay.recvfrom(2048))
    for packet, (address, port) in packets:
        relay.sendto(packet, (address, sum(PORTS) - port))


def shake_hands(method: Method, relay: socket.socket, names: list[str]) -> None:
    keys = [method.read(name).key for name in names]
    for name, key in zip(names, reversed(keys), strict=True):
        method.change(name, [], [Peer(key, *RELAY, "fd00::9")], [])
    pass_on(relay, at_least=2)  # neither end hears the other before it has begun

    def have_met() -> bool:
        pass_on(relay)
        return all(any(method.read(name).handshakes.values()) for name in names)

    assert not have_met(), "the first attempts did not collide"
    deadline = time.monotonic() + 60
    while not have_met():
        assert time.monotonic() < deadline, "the attempts keep colliding"


def test_ends_that_begin_at_the_same_time_get_a_session(lab: Lab) -> None:
    def play() -> None:
        with ExitStack() as stack:
            enter_namespace(stack.enter_context(open(f"/proc/{lab.underlay}/ns/net", "rb")).fileno())
            method, reason = wireguard.find_method()
            assert method is not None, reason
            relay = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
            relay.settimeout(30)
            relay.bind(RELAY)
            # wireguard-go's control sockets are files, which other runs of this test see too.
            names = [f"wg{os.getpid()}p{port}" for port in PORTS]
            for name, port in zip(names, PORTS, strict=True):
                method.create(name)
                stack.callback(subprocess.run, ["ip", "link", "del", name], check=True)
                method.configure(name, port)
                subprocess.run(["ip", "link", "set", name, "up"], check=True)
            shake_hands(method, relay, names)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(play).result()
