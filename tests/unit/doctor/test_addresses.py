"""What `shoal doctor` and `shoal node add` say of a machine in a cloud's network."""

from ipaddress import ip_network

import pytest

from cluster.objects.claims import Use, at
from shoal.tools.doctor.addresses import addresses
from shoal.tools.doctor.findings import Level
from shoal.tools.doctor.machine import Machine
from shoal.tools.provision import overlaps

OVERLAY = "sho0123456789"


@pytest.mark.parametrize(
    ("subnets", "detail"),
    [
        ([], "the name server 10.0.0.2 lies where other clusters often have their networks"),
        ([(OVERLAY, "10.0.0.0/24")], f"10.0.0.0/24 ({OVERLAY}) overlaps the name server 10.0.0.2"),
        ([(OVERLAY, "10.0.1.0/24")], "overlaps the surrounding network 10.0.0.0/16"),
        ([("shoal0", "10.0.0.0/24")], "(shoal0) overlaps the name server"),
        ([(OVERLAY, "10.1.0.0/24"), ("shoal0", "10.0.9.0/24")], ""),
    ],
)
def test_the_doctor(subnets: list[tuple[str, str]], detail: str) -> None:
    bridges = [(link, ip_network(subnet)) for link, subnet in subnets]
    (finding,) = addresses(Machine(claims=at("10.0.0.2", Use.NAME_SERVER), subnets=bridges))
    assert finding.level is (Level.NOTE if detail else Level.OK)
    assert detail in finding.detail


def test_node_add() -> None:
    fields = [
        *(("resolver", each) for each in ("127.0.0.53", "10.0.0.2", "fe80::1%eth0", "nonsense", "")),
        *(("route", each) for each in ("default via 10.3.5.1", "10.3.5.0/24 dev eth0", "\tnexthop via", "")),
        ("route", "10.9.0.0/16 dev tailscale0 table 52"),
    ]
    claims = overlaps.claims(fields, "10.3.5.9", "10.7.0.77")
    networks = [
        {"Name": f"n{number}", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": subnet}]}}
        for number, subnet in enumerate(
            ("10.0.0.0/24", "10.3.1.0/24", "10.3.5.0/24", "10.7.0.0/24", "10.7.1.0/24", "10.9.0.0/24")
        )
    ]
    networks.append({"Name": "host", "Driver": "host", "IPAM": {"Config": None}})
    assert [each.partition(":")[0] for each in overlaps.warnings(claims, networks)] == [
        "network n0 (10.0.0.0/24) overlaps its name server 10.0.0.2",
        "network n1 (10.3.1.0/24) overlaps its surrounding network 10.3.0.0/16",
        "network n2 (10.3.5.0/24) overlaps its subnet 10.3.5.0/24",
        "network n3 (10.7.0.0/24) overlaps its ssh client 10.7.0.77",
        "network n5 (10.9.0.0/24) overlaps its route to 10.9.0.0/16",
    ]
