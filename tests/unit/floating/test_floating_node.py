"""A node runs the operator's command within bounds, and speaks ARP and neighbour discovery."""

import asyncio
import random
import struct
from ipaddress import ip_address, ip_interface
from pathlib import Path

import pytest

from cluster.objects import FloatingAddress
from cluster.protocol.floating import Lease
from cluster.seams import SECOND
from netplane.errors import NetworkError
from netplane.kernel.announcing import announcements, claims, probe
from netplane.kernel.leased_addresses import HostAddress, link_for
from worker.floating.command import ATTEMPTS, REST, Failure, Routing, run_once
from worker.floating.holding import Holding

MAC = bytes.fromhex("025300000001")


def wanted(command: str, timeout: int = 30 * SECOND) -> FloatingAddress:
    return FloatingAddress(address="198.51.100.7", command=command, timeout=timeout)


class Skipping:
    """This clock passes over every sleep."""

    time = 0

    def now(self) -> int:
        return self.time

    monotonic = now

    async def sleep(self, nanoseconds: int) -> None:
        self.time += nanoseconds


async def test_a_failure_has_the_status_and_the_last_line() -> None:
    failure = await run_once(wanted("echo first; echo $SHOAL_ADDRESS $A >&2; exit 3"), {"A": "$(b)"})
    assert failure == Failure("the command ended with status 3", "198.51.100.7 $(b)")


async def test_a_command_is_killed_at_its_timeout() -> None:
    failure = await run_once(wanted("sleep 1000", SECOND // 20), {})
    assert failure == Failure("the command timed out after 50ms", "no output")


async def test_a_command_is_retried_then_rests_and_is_not_repeated_after_a_success(tmp_path: Path) -> None:
    clock, runs = Skipping(), tmp_path / "runs"
    routing, address = Routing(clock), wanted(f"echo >> {runs}; test $(wc -l < {runs}) -gt {ATTEMPTS}")
    while not routing.resting:
        await routing.follow(address, {})
        await asyncio.sleep(0.01)
    await routing.follow(address, {})
    assert (len(runs.read_text()), routing.succeeded) == (ATTEMPTS, False)
    clock.time += REST
    while not routing.succeeded:
        await routing.follow(address, {})
        await asyncio.sleep(0.01)
    await routing.follow(address, {})
    assert (len(runs.read_text()), routing.succeeded, routing.failure) == (ATTEMPTS + 1, True, None)


@pytest.mark.parametrize("address", ["192.0.2.250", "2001:db8::250"])
def test_an_announcement_claims_its_address_alone_and_a_probe_claims_none(address: str) -> None:
    ip, rng = ip_address(address).packed, random.Random(1)
    for frame in announcements(ip, MAC):
        assert claims(frame, ip)
        assert not claims(frame, ip[:-1] + b"\1")
    assert not claims(probe(ip, MAC), ip)
    assert not any(claims(rng.randbytes(length), ip) for length in range(128))


def test_neighbour_discovery_has_right_checksums() -> None:
    rng = random.Random(1)
    for ip in (rng.randbytes(16) for _ in range(100)):
        for frame in (*announcements(ip, MAC), probe(ip, MAC)):
            summed = frame[22:] + struct.pack("!II", len(frame) - 54, 58)
            total = sum(word for (word,) in struct.iter_unpack("!H", summed))
            assert (total & 0xFFFF) + (total >> 16) == 0xFFFF


@pytest.mark.parametrize(
    ("address", "interface", "why"),
    [
        ("192.0.2.11", "", "configured on it permanently"),
        ("198.51.100.7", "", "none of its interfaces is in the address's subnet"),
        ("192.0.2.250", "absent0", "no interface absent0"),
        ("192.0.2.250", "shoal0", "belongs to a container network"),
    ],
)
def test_a_node_says_why_it_has_no_link_for_an_address(address: str, interface: str, why: str) -> None:
    with pytest.raises(NetworkError, match=why):
        link_for(address, [HostAddress(1, ip_interface("192.0.2.11/24"))], interface)


def test_a_node_does_not_hold_an_address_in_its_network(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Holding, "_redirect_flows", lambda self: None)
    holding = Holding(Lease(FloatingAddress(address="198.51.100.7"), granted=True), Skipping())
    holding.network = "back"
    holding.apply([], "", 3, leaderless=False)
    assert (holding.held, holding.claim().unable) == (False, "the address is in its container network back")
