"""The network between the machines and the tests: a bridge in a namespace that ends with the tests."""

import os
import socket
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from netplane.kernel import netns

GATEWAY = "192.0.2.1"
"""The address of the tests on it. The machines have those that the manual speaks of."""
_ALL = 0x0003  # ETH_P_ALL, if_ether.h
_PARTITIONS = "bridge partitions"


@contextmanager
def joined(machines: Sequence[str]) -> Iterator[None]:
    """Put this thread, and those it starts, on a new network that it shares with machines of these names."""
    script = "ip link set lo up; ip link add lan type bridge; ip link set lan up"
    script += f"; ip address add {GATEWAY}/24 dev lan"
    for name in machines:
        script += f"; ip tuntap add {name} mode tap vnet_hdr; ip link set {name} master lan up"
    before = netns.current()
    try:
        netns.leave()
        subprocess.run(("sh", "-euc", script), check=True)
        yield
    finally:
        netns.enter_namespace(before)
        os.close(before)


def block(sender: str, receiver: str, port: int = 0) -> None:
    """Drop the IP packets that one machine sends to another, or only those for one port.

    The way back stays open, and the tests' too.
    """
    which = f"meta l4proto {{ tcp, udp }} th dport {port}" if port else "ether type != arp"
    rules = (
        f"add table {_PARTITIONS}\n"
        f"add chain {_PARTITIONS} forward {{ type filter hook forward priority 0; }}\n"
        f"add rule {_PARTITIONS} forward iifname {sender} oifname {receiver} {which} drop\n"
    )
    subprocess.run(("nft", "--file", "-"), input=rules, text=True, check=True)


def heal() -> None:
    """Let all machines reach each other again."""
    subprocess.run(("nft", f"add table {_PARTITIONS}; delete table {_PARTITIONS}"), check=True)


@contextmanager
def capture(machine: str) -> Iterator[bytearray]:
    """What a machine sends and receives meanwhile."""
    packets = bytearray()
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ALL)) as tap:
        tap.bind((machine, 0))
        tap.settimeout(0.2)
        done = threading.Event()

        def read() -> None:
            while not done.is_set():
                try:
                    packets.extend(tap.recv(1 << 16))
                except TimeoutError:
                    continue

        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield packets
        finally:
            done.set()
            reader.join()
