"""Admins define floating addresses, and nobody else sees their commands."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Network, Node, NodeSubnet
from cluster.objects.network import Subnet
from cluster.rbac import CALLER, Caller, UserRole
from cluster.spec import NetworkSpec
from manager.store import Transaction
from tests.unit.api.manager import Api

PATH = "/shoal/ingress/addresses"
OLGA = {CALLER: Caller("olga", UserRole.OPERATOR).header()}


async def test_only_an_admin_names_or_sees_a_command(api: Api) -> None:
    wanted = {"Address": " 2001:DB8::0250 ", "Command": "route --token hush"}
    assert (await api("POST", PATH, wanted, **OLGA))[0] == 403
    assert await api.ok("POST", PATH, wanted) == {"Address": "2001:db8::250"}
    assert (await api.ok("GET", PATH))[0]["Command"] == wanted["Command"]
    for path in (PATH, "/shoal/overview", "/shoal/audit"):
        said = str(await api.ok("GET", path, **OLGA))
        assert "2001:db8::250" in said
        assert "hush" not in said
    assert (await api("DELETE", f"{PATH}/2001:db8::250", **OLGA))[0] == 403
    await api.ok("DELETE", f"{PATH}/2001:db8::250")
    assert (await api("DELETE", f"{PATH}/2001:db8::250"))[0] == 404


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"Address": "shop"}, "no IP address"),
        ({"Address": "192.0.2.250/24"}, "write 192.0.2.250"),
        ({"Address": "127.0.0.2"}, "unicast address"),
        ({"Address": "ff02::1"}, "unicast address"),
        ({"Interface": "eth0; x"}, "no name of a network interface"),
        ({"Command": " "}, "blank"),
        ({"Command": "a\0"}, "NUL"),
        ({"Timeout": 0}, "between 1s and 2m"),
        ({"Constraints": ["edge"]}, "edge"),
        ({"Holder": "a"}, "Holder"),
    ],
)
async def test_a_wrong_definition_is_refused(api: Api, wrong: dict[str, Any], why: str) -> None:
    status, said = await api("POST", PATH, {"Address": "192.0.2.250"} | wrong)
    assert status == 400
    assert why in said["message"]


async def test_an_address_in_an_overlay_is_refused(api: Api) -> None:
    await api.put(Network(id="n", spec=NetworkSpec(name="back"), subnets=(Subnet(subnet="10.7.0.0/24"),)))
    status, said = await api("POST", PATH, {"Address": "10.7.0.77"})
    assert status == 409
    assert "overlay network back" in said["message"]


async def test_a_subnet_around_an_address_is_refused(api: Api) -> None:
    await api.ok("POST", PATH, {"Address": "10.9.0.3"})
    spec = {
        "Name": "n",
        "Driver": "overlay",
        "Scope": "swarm",
        "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]},
    }
    status, said = await api("POST", "/networks/create", spec)
    assert status == 400
    assert "floating address 10.9.0.3" in said["message"]


async def test_an_address_in_a_node_s_bridge_is_refused_or_a_problem(api: Api) -> None:
    def add_bridge(tx: Transaction) -> None:
        (node,) = tx.all(Node)
        subnets = (
            NodeSubnet(subnet="172.17.0.0/16", link="shoal0"),
            NodeSubnet(subnet="192.0.2.0/24", link="br0"),
        )
        tx.update(replace(node, description=replace(node.description, subnets=subnets)))

    await api.ok("POST", PATH, {"Address": "172.17.0.3"})
    await api.manager.store.update(add_bridge)
    assert "container network 172.17.0.0/16" in (await api.ok("GET", PATH))[0]["Problems"][0]
    assert (await api("POST", PATH, {"Address": "172.17.0.4"}))[0] == 409
    await api.ok("POST", PATH, {"Address": "192.0.2.250"})
