"""Which network `shoal node add` chooses, and what it says of a public one."""

import socket
import threading

import pytest

from cluster.errors import Unavailable
from shoal.tools.provision import exposure, network, probes
from shoal.tools.provision.network import Candidate, Reached

PUBLIC = Candidate("192.88.99.1", "eth0", default_route=True)
ANCHOR = Candidate("10.19.0.1", "eth0", default_route=True)
PRIVATE = Candidate("10.0.0.1", "eth1")
TAILSCALE = Candidate("100.64.0.1", "tailscale0", virtual=True)
BRIDGE = Candidate("172.17.0.1", "docker0", virtual=True)
ALL = [BRIDGE, ANCHOR, PUBLIC, TAILSCALE, PRIVATE]
INGRESS = {"Name": "ingress", "Ingress": True, "Options": {}}


def reaches(*candidates: Candidate) -> dict[str, Reached]:
    return {each.address: Reached(f"{each.address}0", f"{each.address}0") for each in candidates}


@pytest.mark.parametrize(
    ("third", "chosen"),
    [
        (reaches(PUBLIC, ANCHOR, TAILSCALE, PRIVATE), PRIVATE),
        (reaches(PRIVATE), PRIVATE),
        (reaches(PUBLIC, ANCHOR, TAILSCALE), TAILSCALE),
        (reaches(PUBLIC, ANCHOR), ANCHOR),
        (reaches(PUBLIC), PUBLIC),
        (reaches(PUBLIC) | {PRIVATE.address: Reached("192.168.1.2", "10.0.0.9")}, PUBLIC),
        (reaches(PUBLIC) | {PRIVATE.address: Reached("192.88.99.3", "192.88.99.3")}, PUBLIC),
    ],
)
def test_a_network_counts_if_every_machine_is_in_it(third: dict[str, Reached], chosen: Candidate) -> None:
    found = {"second": reaches(PUBLIC, ANCHOR, TAILSCALE, PRIVATE), "third": third}
    assert network.choose(ALL, found, PUBLIC.address) == chosen


@pytest.mark.parametrize(
    ("candidates", "by_ssh", "chosen"),
    [
        (ALL, PUBLIC.address, PRIVATE),
        (ALL, "2001:db8::1", PRIVATE),
        (ALL[:-1], PUBLIC.address, PUBLIC),
        (ALL[:-1], "2001:db8::1", PUBLIC),
        (ALL[:-1], TAILSCALE.address, TAILSCALE),
    ],
)
def test_one_machine_alone(candidates: list[Candidate], by_ssh: str, chosen: Candidate) -> None:
    itself = {each.address: Reached(each.address, each.address) for each in candidates}
    assert network.choose(candidates, {}, by_ssh) == chosen
    assert network.choose(candidates, {"its other name": itself}, by_ssh) == chosen
    assert ("unencrypted" in network.explanation(chosen, candidates, {})) is (chosen == PUBLIC)


def test_machines_that_cannot_meet_are_named() -> None:
    with pytest.raises(Unavailable, match=r"second reaches 10\.0\.0\.1; third reaches none"):
        network.choose(ALL, {"second": reaches(PRIVATE), "third": {}}, "")


def test_a_stranger_at_the_same_address_does_not_count() -> None:
    stop, stopped = socket.socketpair()
    with socket.create_server(("127.0.0.1", 0)) as listener, stopped:
        thread = threading.Thread(target=probes.answer, args=(listener, "word", stopped.fileno()))
        thread.start()
        with stop:
            address, port = listener.getsockname()
            found = [probes.probe([address], port, word) for word in ("word", "another")]
        thread.join()
    assert found == [{address: Reached(address, address)}, {}]


def test_only_traffic_between_nodes_on_a_public_network_is_warned_of() -> None:
    assert exposure.warning([PUBLIC.address], [INGRESS], 4789) == []
    assert exposure.warning([PRIVATE.address, TAILSCALE.address, ""], [INGRESS], 4789) == []
    overlays = [INGRESS | {"Options": {"encrypted": ""}}, {"Name": "shop_default", "Ingress": False}]
    said = "\n".join(exposure.warning([PRIVATE.address, PUBLIC.address], overlays, 5002))
    assert "unencrypted in shop_default, and" in said
    assert "5000/udp and 5001/udp" in said
    assert "ingress" not in said
