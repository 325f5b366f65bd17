"""A node keeps its address, follows a renumbered interface, and obeys its operator."""

from ipaddress import ip_interface
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.objects.node import MissingAddress
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.states import Role
from shoal.daemon.swarm import address_change, system_addresses
from shoal.daemon.swarm.addressing import noted, successor
from shoal.daemon.swarm.system_addresses import Address
from tests.support.instant_clock import InstantClock

OWN, PUBLIC = "eth1=10.0.0.5/24", "eth0=192.88.99.5/24"
GIVEN = Membership(
    node_id="me",
    cluster_id="c",
    role=Role.MANAGER,
    listen_address="0.0.0.0:2377",
    advertise_address="10.0.0.5:2377",
    data_path_address="10.0.0.5",
    advertise_local=True,
    managers=(ManagerAddress("me", "10.0.0.5:2377"),),
)
"""As an earlier release has stored it."""


def machine(text: str) -> list[Address]:
    pairs = [(device, ip_interface(address)) for device, address in (e.split("=") for e in text.split())]
    ranks = [3 if each.is_link_local else 2 if device[:2] in ("wg", "br") else 0 for device, each in pairs]
    return [
        Address(device, str(each.ip), rank, device == "eth0", each.network.prefixlen)
        for (device, each), rank in zip(pairs, ranks, strict=True)
    ]


class Node:
    """Each start reads what the last one stored."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.stored, self.missing = GIVEN, ()
        self.save = Mock(side_effect=self._write)
        self._patch = monkeypatch.setattr

    def _write(self, membership: Membership) -> None:
        self.stored = msgspec.json.decode(msgspec.json.encode(membership), type=Membership)

    async def start(self, addresses: str, advertise: str = "", data_path: str = "") -> Membership:
        for module in (address_change, system_addresses):
            self._patch(module, "system_addresses", lambda **_: machine(addresses))
        member = Mock(other_managers=[], agents=Mock(missing_addresses=(), has_session=False))
        member.store.save = self.save
        now = await address_change.Moving(member, InstantClock(), advertise, data_path).settle(self.stored)
        self.missing = member.agents.missing_addresses
        return now


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Node:
    return Node(monkeypatch)


@pytest.mark.parametrize("role", Role)
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (f"{OWN} {PUBLIC}", PUBLIC),
        (f"{OWN} eth0=10.9.0.5/24", "eth0=10.9.0.5/24"),
        (OWN, ""),
        (OWN, "ens3=10.0.0.6/24"),  # another interface, or another name of the same one
        (OWN, "eth1=192.88.99.5/24"),
        (OWN, "eth1=198.51.100.5/24"),
        (OWN, "eth1=169.254.3.4/16"),  # DHCP has failed
        (OWN, "eth1=10.1.0.5/24 eth1=10.2.0.5/24"),
        (OWN, "eth1=10.9.0.6/24 eth0=10.0.0.6/24"),  # the names are swapped
        (f"{OWN} eth1=10.19.0.5/16", "eth1=10.19.0.5/16"),
        (f"{OWN} eth1=10.0.0.99/24", "eth1=10.0.0.99/24"),
    ],
)
async def test_a_node_waits_for_its_address(node: Node, role: Role, before: str, after: str) -> None:
    node.stored = replace(GIVEN, role=role)
    given = await node.start(before)
    for _ in range(2):
        assert await node.start(after) == given
        assert node.missing == (MissingAddress(address="10.0.0.5", interface="eth1"),)
    assert await node.start(before) == given
    assert node.missing == ()


@pytest.mark.parametrize("order", ["", "eth1"])
@pytest.mark.parametrize("new", ["10.0.0.7", "192.168.1.7"])
async def test_a_renumbered_interface_is_followed(node: Node, new: str, order: str) -> None:
    node.stored = replace(GIVEN, listen_address="10.0.0.5:2377")
    await node.start(f"{OWN} {PUBLIC} eth1=10.19.0.5/16", order)
    now = await node.start(f"eth1={new}/24 {PUBLIC} eth1=10.19.0.5/16", order)
    assert {now.advertise_address, now.listen_address, now.managers[0].address} == {f"{new}:2377"}
    assert now.data_path_address == new
    assert now.former_address == "10.0.0.5:2377"
    assert node.stored == now
    assert node.missing == ()


async def test_an_address_is_kept_on_a_renamed_interface_which_is_followed_from_then_on(node: Node) -> None:
    await node.start(OWN)
    assert (await node.start("ens3=10.0.0.5/24")).address == "10.0.0.5"
    assert node.missing == ()
    assert (await node.start("ens3=10.1.0.5/24 eth1=10.2.0.5/24")).address == "10.1.0.5"


@pytest.mark.parametrize(
    ("present", "address"),
    [
        (PUBLIC, "10.0.0.5"),
        ("eth0=10.9.0.5/24", "10.0.0.5"),
        ("br0=10.0.0.1/16", "10.0.0.5"),
        ("eth1=10.0.0.7/24 eth2=10.0.0.8/24", "10.0.0.5"),
        (f"eth1=10.0.0.7/24 {PUBLIC}", "10.0.0.7"),
    ],
)
async def test_without_a_noted_interface_only_the_subnet_is_evidence(
    node: Node, present: str, address: str
) -> None:
    assert (await node.start(present)).address == address
    assert bool(node.missing) == (address == "10.0.0.5")


def test_a_neighbour_that_blinks_too_is_no_successor_but_an_address_that_was_added_in_advance_is() -> None:
    known = noted(GIVEN, machine(OWN))
    for present in (f"{OWN} eth1=10.19.0.5/16", OWN, "", f"{OWN} eth1=10.0.0.7/24"):
        known = noted(known, machine(present))
    assert successor(known, "10.0.0.5", machine("eth1=10.19.0.5/16")) == ""
    assert successor(known, "10.0.0.5", machine("eth1=10.19.0.5/16 eth1=10.0.0.7/24")) == "10.0.0.7"


async def test_a_separate_data_path_has_the_same_rules(node: Node) -> None:
    node.stored = replace(GIVEN, data_path_address="10.8.0.5")
    await node.start(f"{OWN} wg0=10.8.0.5/24")
    assert (await node.start(f"{OWN} {PUBLIC}")).data_path_address == "10.8.0.5"
    assert node.missing == (MissingAddress(address="10.8.0.5", interface="wg0", data_path=True),)
    now = await node.start(f"{OWN} wg0=10.8.0.6/24")
    assert (now.address, now.data_path_address) == ("10.0.0.5", "10.8.0.6")
    now = await node.start("eth1=10.0.0.7/24 wg0=10.8.0.6/24")
    assert (now.address, now.data_path_address) == ("10.0.0.7", "10.8.0.6")
    assert (await node.start("eth1=10.0.0.7/24", data_path="eth1")).data_path_address == "10.0.0.7"
    assert node.missing == ()


async def test_the_address_of_a_router_is_not_missed(node: Node) -> None:
    node.stored = behind = replace(GIVEN, advertise_local=False)
    assert await node.start("eth0=10.0.0.9/24") == behind
    assert node.missing == ()


@pytest.mark.parametrize(
    ("order", "advertised"),
    [("192.88.99.5", "192.88.99.5:2377"), ("eth0", "192.88.99.5:2377"), ("eth0:7000", "192.88.99.5:7000")],
)
@pytest.mark.parametrize("present", [PUBLIC, f"{OWN} {PUBLIC}"])
async def test_the_operator_moves_a_node_anywhere(
    node: Node, present: str, order: str, advertised: str
) -> None:
    await node.start(f"{OWN} {PUBLIC}")
    assert (await node.start(present, order)).advertise_address == advertised
    assert node.missing == ()
    assert (await node.start(present)).advertise_address == advertised


@pytest.mark.parametrize("is_noted", [True, False])
@pytest.mark.parametrize(
    ("order", "present"),
    [("10.0.0.5", "eth1=10.0.0.7/24"), ("eth1", PUBLIC), ("eth1", "eth1=169.254.3.4/16")],
)
async def test_an_ordered_address_that_is_late_is_waited_for(
    node: Node, order: str, present: str, is_noted: bool
) -> None:
    if is_noted:
        await node.start(OWN, order)
    assert (await node.start(present, order)).address == "10.0.0.5"
    assert [each.address for each in node.missing] == ["10.0.0.5"]


@pytest.mark.parametrize("order", ["eht1", "0.0.0.0", "10.0.0.300"])
async def test_a_wrong_order_is_refused(node: Node, order: str) -> None:
    with pytest.raises(InvalidArgument):
        await node.start(OWN, order)


async def test_a_node_starts_on_a_full_disk(node: Node) -> None:
    node.save.side_effect = OSError("No space left on device")
    assert (await node.start(OWN)).interface_of("10.0.0.5") is not None
