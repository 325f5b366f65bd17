"""Which of a machine's addresses the other nodes of a cluster should use."""

import pytest

from cluster.errors import InvalidArgument
from cluster.values.ports import host_and_port
from shoal.daemon.swarm import system_addresses
from shoal.daemon.swarm.system_addresses import Address, Device, choose, rank, resolve

CARD = Address(
    "eth0", "192.0.2.5", default_route=True
)  # documentation's addresses are none of the Internet's
SECOND = Address("eth1", "10.0.0.5")
VPN = Address("wg0", "10.8.0.2", rank=2)
BRIDGE = Address("virbr0", "192.168.122.1", rank=2)
PUBLIC = Address("eth0", "8.8.8.8", default_route=True)


@pytest.mark.parametrize(
    ("found", "chosen"),
    [
        ([CARD], "192.0.2.5"),
        ([BRIDGE, VPN, CARD], "192.0.2.5"),
        ([CARD._replace(default_route=False), VPN._replace(default_route=True)], "192.0.2.5"),
        ([SECOND, CARD], "192.0.2.5"),
        ([PUBLIC, VPN], "8.8.8.8"),
        ([PUBLIC, SECOND._replace(address="9.9.9.9")], "8.8.8.8"),
        ([Address("eth0", "10.0.3.7", rank=1), BRIDGE], "10.0.3.7"),  # in a container
        ([VPN], "10.8.0.2"),
        ([CARD, Address("eth0", "192.0.2.6", rank=3, default_route=True)], "192.0.2.5"),
    ],
)
def test_the_address_that_stands_out(found: list[Address], chosen: str) -> None:
    assert choose(found) == chosen


def test_of_several_none_is_guessed_and_the_line_to_type_is_told() -> None:
    inside = SECOND._replace(address="10.1.0.5", device="eth2")
    with pytest.raises(InvalidArgument) as refused:
        choose([SECOND, inside, BRIDGE], "swarm join")
    assert "multiple addresses (10.0.0.5 on eth1, 10.1.0.5 on eth2): " in str(refused.value)
    assert str(refused.value).endswith("`docker swarm join --advertise-addr eth1`")


def test_a_public_address_is_not_chosen_beside_a_private_one() -> None:
    with pytest.raises(InvalidArgument, match=r"--advertise-addr eth1`$"):
        choose([PUBLIC, SECOND])


def test_the_advice_names_the_private_network_and_not_an_anchor_address() -> None:
    with pytest.raises(InvalidArgument, match=r"--advertise-addr eth1`$"):
        choose([PUBLIC, PUBLIC._replace(address="10.19.0.5"), SECOND])


def test_of_two_on_one_card_the_advice_names_the_address() -> None:
    with pytest.raises(InvalidArgument, match=r"--advertise-addr 192\.0\.2\.5`$"):
        choose([CARD, CARD._replace(address="198.51.100.5")])


def test_without_an_address_it_says_so() -> None:
    with pytest.raises(InvalidArgument, match="could not find the system's IP address"):
        choose([])


def test_a_bridge_is_as_real_as_its_ports() -> None:
    bridge, card = Device(2, "vmbr0", "bridge"), Device(3, "eno1", master=2)
    assert rank(bridge, [bridge, card]) == 0
    assert rank(bridge, [bridge, Device(4, "bond0", "bond", master=2)]) == 0
    assert rank(bridge, [bridge, Device(5, "veth1", "veth", master=2), card._replace(master=0)]) == 2


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("eth0", ("eth0", 0)),
        ("eth0:2378", ("eth0", 2378)),
        ("192.0.2.1:1", ("192.0.2.1", 1)),
        ("fd00::1", ("fd00::1", 0)),
        ("[fd00::1]", ("fd00::1", 0)),
        ("[fd00::1]:7", ("fd00::1", 7)),
        ("", ("", 0)),
    ],
)
def test_host_and_port(text: str, parts: tuple[str, int]) -> None:
    assert host_and_port(text) == parts


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("0.0.0.0", r"--advertise-addr: other nodes can't reach 0\.0\.0\.0"),
        ("fd00::1", "fd00::1 is an IPv6 address, .* by IPv4"),
        ("::", "is an IPv6 address"),
        ("224.0.0.1", "is no machine's address"),
        ("example.org", "use an IP address or the name of a network interface"),
    ],
)
def test_what_is_no_address_of_a_node_is_refused(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        resolve(text, "--advertise-addr")


def test_an_interface_stands_for_its_address(monkeypatch: pytest.MonkeyPatch) -> None:
    further = Address("eth0", "192.0.2.6", rank=3)
    monkeypatch.setattr(system_addresses, "system_addresses", lambda **_: [further, CARD, SECOND])
    assert resolve("eth0", "--advertise-addr") == "192.0.2.5"
    virtual = Address("eth0", "198.51.100.9")  # as keepalived adds
    monkeypatch.setattr(system_addresses, "system_addresses", lambda **_: [virtual, CARD])
    assert resolve("eth0", "--advertise-addr", present="192.0.2.5") == "192.0.2.5"
    with pytest.raises(InvalidArgument, match=r"eth0 has more than one .*\(198.51.100.9 and 192.0.2.5\)"):
        resolve("eth0", "--advertise-addr")


def test_the_loopback_device_can_be_named_but_is_never_chosen() -> None:
    assert resolve("lo", "--advertise-addr") == "127.0.0.1"
    assert "127.0.0.1" not in system_addresses.own_addresses()
