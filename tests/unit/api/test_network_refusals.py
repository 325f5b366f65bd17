"""What is refused of networks says why, and what to do."""

from typing import Any

from cluster.objects import (
    Network,
    Node,
    NodeDescription,
    NodeEncryption,
    NodeStatus,
    NodeSubnet,
    Subnet,
)
from cluster.spec import NetworkSpec
from cluster.states import NodeState
from tests.unit.api.manager import REFUSED, Api

NO_WIREGUARD = "`modprobe wireguard`, or install wireguard-go"


async def create(api: Api, name: str, **options: str) -> tuple[int, Any]:
    return await api("POST", "/networks/create", {"Name": name, "Driver": "overlay", "Options": options})


async def encrypting(api: Api, id: str, said: NodeEncryption) -> None:
    description = NodeDescription(hostname=id, encryption=said)
    await api.put(Node(id=id, description=description, status=NodeStatus(state=NodeState.READY)))


async def test_an_encrypted_network_that_no_node_can_have_is_refused_with_each_nodes_reason(api: Api) -> None:
    await encrypting(api, "bare", NodeEncryption(trouble=NO_WIREGUARD))
    status, problem = await create(api, "vault", encrypted="")
    assert status == 400
    said, reasons = problem["message"].split(" (", 1)
    assert (
        said == f"{REFUSED}no node of this cluster can encrypt networks, and Shoal does not fall back to "
        f"an unencrypted network"
    )
    assert f"bare: {NO_WIREGUARD}; " in reasons
    await encrypting(api, "able", NodeEncryption(method="kernel"))
    assert (await create(api, "vault", encrypted=""))[0] == 201


async def test_a_subnet_that_a_node_lives_in_is_told_of(api: Api) -> None:
    """And refused where every node would refuse it."""
    status = NodeStatus(state=NodeState.READY, address="192.0.2.11")
    own = NodeSubnet(subnet="10.7.1.0/24", link="eth1")
    away = NodeSubnet(subnet="10.7.0.0/16")  # it has a way to it: no reason to refuse
    for name, subnets in (("first", (own, away)), ("second", (away,))):
        description = NodeDescription(hostname=name, subnets=subnets)
        await api.put(Node(id=name, description=description, status=status))
    wanted = {"Name": "a", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.7.0.0/20"}]}}
    for node in api.manager.store.view().all(Node):
        if node.id not in ("first", "second"):
            await api.manager.store.update(lambda tx, id=node.id: tx.delete(Node, id))
    code, made = await api("POST", "/networks/create", wanted)
    assert code == 201
    assert "taken on node first (10.7.1.0/24 on its link eth1): the network can't be there" in made["Warning"]
    await api.manager.store.update(lambda tx: tx.delete(Node, "second"))
    wanted |= {"Name": "b", "IPAM": {"Config": [{"Subnet": "10.7.1.0/28"}]}}
    await api("DELETE", f"/networks/{made['Id']}")
    code, problem = await api("POST", "/networks/create", wanted)
    assert code == 400
    assert "taken on every node: node first (10.7.1.0/24 on its link eth1)" in problem["message"]


async def test_a_node_that_lives_in_the_ingress_network_is_told_of(api: Api) -> None:
    subnets = (Subnet(subnet="10.0.0.0/24"),)
    await api.put(Network(id="i", spec=NetworkSpec(name="ingress", ingress=True), subnets=subnets))
    assert "Warnings" not in await api.ok("GET", "/internal/info")
    own = (NodeSubnet(subnet="10.0.0.0/16", link="eth0"),)
    await api.put(Node(id="late", description=NodeDescription(hostname="late", subnets=own)))
    (warning,) = (await api.ok("GET", "/internal/info"))["Warnings"]
    assert "network ingress (10.0.0.0/24) can't be on node late (10.0.0.0/16 on its link eth0)" in warning


async def test_a_subnet_with_a_nodes_own_address_is_refused(api: Api) -> None:
    status = NodeStatus(state=NodeState.READY, address="192.0.2.11")
    description = NodeDescription(hostname="first")
    await api.put(Node(id="n1", description=description, status=status, data_path_address="198.51.100.7"))
    for number, (subnet, address) in enumerate(
        [("192.0.2.0/24", "192.0.2.11"), ("198.51.100.0/29", "198.51.100.7")]
    ):
        wanted = {"Name": f"over{number}", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": subnet}]}}
        code, problem = await api("POST", "/networks/create", wanted)
        assert code == 400
        assert f"contains {address}, the address of node first" in problem["message"]
    free = {"Name": "over", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "198.51.100.8/29"}]}}
    assert (await api("POST", "/networks/create", free))[0] == 201


async def test_a_macvlan_of_the_swarm_names_the_nodes_settings(api: Api) -> None:
    wanted: dict[str, Any] = {"Name": "lan", "Driver": "macvlan", "Scope": "swarm"}
    code, problem = await api("POST", "/networks/create", wanted)
    assert code == 400
    assert "name it with --config-from" in problem["message"]
    wanted["ConfigFrom"] = {"Network": "wires"}
    assert (await api("POST", "/networks/create", wanted))[0] == 201
