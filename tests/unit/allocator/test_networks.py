"""What networks are given: subnets, numbers, and what users set themselves."""

import pytest

from cluster.objects import (
    Cluster,
    FloatingAddress,
    Network,
    Node,
    NodeDescription,
    NodeStatus,
    NodeSubnet,
    Subnet,
)
from cluster.spec import (
    IPAM,
    IPAMConfig,
    NetworkSpec,
)
from cluster.states import TaskState
from manager.allocator.cooldown import REST
from tests.unit.allocator.world import World, network, port, running_world, service, task

_VNI = "com.docker.network.driver.overlay.vxlanid_list"


async def test_a_new_cluster_gets_ingress_and_the_predefined_networks(world: World) -> None:
    ingress = world.network("ingress")
    assert ingress.spec.ingress
    assert (ingress.subnets[0].subnet, ingress.subnets[0].gateway, ingress.vni) == (
        "10.0.0.0/24",
        "10.0.0.1",
        4096,
    )
    predefined = {one.spec.name: one for one in world.store.view().all(Network) if one.predefined}
    assert {name: one.driver for name, one in predefined.items()} == {
        "bridge": "bridge",
        "host": "host",
        "none": "null",
    }
    assert not any(one.subnets or one.vni for one in predefined.values())


async def test_a_removed_ingress_network_stays_removed(world: World) -> None:
    await world.create(Node(id="n1"))
    assert world.node("n1").attachments
    await world.delete(Network, world.network("ingress").id)
    assert world.network("ingress") is None
    assert world.node("n1").attachments == {}
    published = service("s", ports=[port(80, 8080)])
    await world.create(published, task("t", published))
    assert "the ingress network was removed" in world.task("t").status.error
    await world.create(network("mesh", ingress=True))
    assert world.task("t").status.state is TaskState.PENDING
    assert list(world.node("n1").attachments) == ["mesh"]


async def test_networks_are_numbered_in_turn_and_numbers_are_free_again(world: World) -> None:
    await world.create(network("a"), network("b"), network("own", subnet="10.0.3.0/24"), network("c"))
    found = {name: (world.network(name).subnets[0].subnet, world.network(name).vni) for name in "abc"}
    assert found == {"a": ("10.0.1.0/24", 4097), "b": ("10.0.2.0/24", 4098), "c": ("10.0.4.0/24", 4100)}
    await world.delete(Network, "a")
    await world.create(network("d"))
    assert (world.network("d").subnets[0].subnet, world.network("d").vni) == ("10.0.5.0/24", 4097)
    await world.clock.advance(REST)
    await world.create(network("e"))
    assert world.network("e").subnets[0].subnet == "10.0.1.0/24"


async def test_no_chosen_subnet_contains_a_nodes_address(world: World) -> None:
    await world.create(Node(id="n1", status=NodeStatus(address="10.0.1.9"), data_path_address="10.0.2.9"))
    await world.create(network("a"))
    assert world.network("a").subnets[0].subnet == "10.0.3.0/24"


async def test_a_network_with_ipv6_gets_a_subnet_of_the_clusters(world: World) -> None:
    six = IPAM(config=[IPAMConfig(subnet="fd00:1::/80", gateway="fd00:1::a0a:a02")])
    four = IPAM(config=[IPAMConfig(subnet="10.10.10.0/24")])
    both = IPAM(config=[*four.config, *six.config])
    spec = NetworkSpec(name="own", driver="overlay", enable_ipv6=True, ipam=both)
    web = service("s", "web", "own")
    await world.create(
        network("a", enable_ipv6=True), network("b"), Network(id="own", spec=spec), web, task("t", web)
    )
    found = {name: [each.subnet for each in world.network(name).subnets6] for name in ("ingress", "a", "b")}
    prefix = found["ingress"][0].removesuffix("1000::/64")
    assert prefix.startswith("fd")
    assert found == {"ingress": [f"{prefix}1000::/64"], "a": [f"{prefix}1001::/64"], "b": []}
    assert world.network("a").subnets6[0].gateway == f"{prefix}1001::1"
    # An IPv4 address whose IPv6 address is the gateway's is not given.
    assert world.network("own").subnets6 == (Subnet(subnet="fd00:1::/80", gateway="fd00:1::a0a:a02"),)
    assert world.vips("s") == {"own": "10.10.10.3/24"}
    assert world.addresses("t") == {"own": "10.10.10.4/24"}


async def test_a_chosen_subnet_is_none_that_a_node_lives_in(world: World) -> None:
    """Neither on a link nor, as long as there are others, with a way to it."""
    near = NodeSubnet(subnet="10.0.1.0/24", link="eth0")
    far, nonsense = NodeSubnet(subnet="10.0.2.0/23"), NodeSubnet(subnet="eth0", link="eth0")
    await world.create(Node(id="n", description=NodeDescription(subnets=(near, far, nonsense))))
    await world.create(network("a"))
    assert [each.subnet for each in world.network("a").subnets] == ["10.0.4.0/24"]


@pytest.mark.parametrize(
    ("entries", "pool", "chosen"),
    [
        ([("10.0.0.2/32", "name server"), ("10.0.0.0/16", "site")], "10.0.0.0/8", "10.1.0.0/24"),
        ([("10.0.0.0/16", "ssh client"), ("10.1.0.0/16", "site")], "10.0.0.0/8", "10.2.0.0/24"),
        ([("10.0.0.0/8", ""), ("10.0.0.0/16", "site")], "10.0.0.0/8", "10.1.0.0/24"),
        ([("10.0.1.2/32", "name server"), ("10.0.0.0/16", "site")], "10.0.0.0/16", "10.0.2.0/24"),
    ],
)
async def test_a_chosen_subnet_is_beside_the_nodes_cloud_network(
    entries: list[tuple[str, str]], pool: str, chosen: str
) -> None:
    async with running_world(Cluster(id="cluster", default_address_pool=(pool,))) as world:
        description = NodeDescription(subnets=tuple(NodeSubnet(subnet=a, use=b) for a, b in entries))
        await world.create(Node(id="n", description=description))
        await world.create(network("a"))
        assert [each.subnet for each in world.network("a").subnets] == [chosen]


async def test_a_chosen_subnet_has_no_floating_address(world: World) -> None:
    floating = FloatingAddress(address="10.0.1.3"), FloatingAddress(address="2001:db8::250")
    await world.change(Cluster, "cluster", floating_addresses=floating)
    await world.create(network("a"))
    assert [each.subnet for each in world.network("a").subnets] == ["10.0.2.0/24"]


async def test_where_nodes_live_everywhere_the_least_evil_is_chosen() -> None:
    cluster = Cluster(id="cluster", default_address_pool=("10.0.0.0/22",))
    async with running_world(cluster) as world:
        near = NodeSubnet(subnet="10.0.2.0/24", link="eth0")
        far = NodeSubnet(subnet="10.0.0.0/8")
        await world.create(Node(id="n", description=NodeDescription(subnets=(near, far))))
        found = []
        for name in "abcd":
            await world.create(network(name))
            found += [each.subnet for each in world.network(name).subnets]
        assert found == ["10.0.1.0/24", "10.0.3.0/24", "10.0.2.0/24"]  # the ingress network has the first
        await world.change(Cluster, "cluster", default_address_pool=("10.7.0.0/16",))
        assert [each.subnet for each in world.network("d").subnets] == ["10.7.0.0/24"]


async def test_an_ipv6_subnet_overlaps_no_other() -> None:
    """Not even a user's network that took the place of the next one, nor one 65,536 networks on."""
    async with running_world() as world:
        await world.create(network("a", enable_ipv6=True))
        taken = world.network("a").subnets6[0].subnet.replace("1001::", "1002::")
        ipam = IPAM(config=[IPAMConfig(subnet=taken)])
        spec = NetworkSpec(name="own", driver="overlay", enable_ipv6=True, ipam=ipam, options={_VNI: "5000"})
        await world.create(
            Network(id="own", spec=spec),
            network("next", enable_ipv6=True),
            network("far", enable_ipv6=True, options={_VNI: str((1 << 16) + 0x1001)}),
            network("same", enable_ipv6=True, options={_VNI: "4200"}),
        )
        found = [world.network(name).subnets6[0].subnet for name in ("a", "own", "next", "far", "same")]
        assert [each.removeprefix(taken.removesuffix("1002::/64")) for each in found] == [
            "1001::/64",
            "1002::/64",
            "1003::/64",
            "1004::/64",
            "1068::/64",
        ]


async def test_a_cluster_whose_kernel_has_no_ipv6() -> None:
    async with running_world(ipv6=False) as world:
        assert world.network("ingress").subnets6 == ()
        assert world.network("ingress").spec.enable_ipv6 is False


async def test_several_subnets_are_used_one_after_the_other(world: World) -> None:
    """And what is still held in a removed network is not given in another that has its subnet."""
    configs = [IPAMConfig(subnet=f"10.9.{number}.0/30") for number in range(3)]
    spec = NetworkSpec(name="net", driver="overlay", ipam=IPAM(config=configs))
    web = service("s", "web", "net", mode="dnsrr")
    await world.create(Network(id="old", spec=spec), web, *(task(f"t{n}", web, n) for n in range(4)))
    given = [world.addresses(f"t{n}")["net"] for n in range(3)]
    assert given == ["10.9.0.2/30", "10.9.1.2/30", "10.9.2.2/30"]
    assert "all 3 of 10.9.0.0/30, 10.9.1.0/30, 10.9.2.0/30 are in use" in world.task("t3").status.error
    await world.end("t1")
    await world.clock.advance(REST)
    assert world.addresses("t3") == {"net": "10.9.1.2/30"}
    await world.delete(Network, "old")  # as when a stack is removed and deployed again
    await world.create(Network(id="new", spec=spec), task("t4", web))
    assert world.task("t4").status.state is TaskState.NEW
    await world.end("t0")
    await world.clock.advance(REST)
    assert world.addresses("t4") == {"net": "10.9.0.2/30"}


async def test_a_users_settings_are_kept(world: World) -> None:
    config = IPAMConfig(
        subnet="172.20.0.0/16",
        ip_range="172.20.5.0/30",
        gateway="172.20.0.9",
        auxiliary_addresses={"x": "172.20.5.1"},
    )
    spec = NetworkSpec(
        name="own",
        ipam=IPAM(config=[config]),
        options={"com.docker.network.driver.overlay.vxlanid_list": "5000"},
    )
    web = service("s", "web", "own")
    await world.create(Network(id="own", spec=spec), web, task("t", web))
    own = world.network("own")
    assert own.subnets[0].gateway == "172.20.0.9"
    assert own.vni == 5000
    assert world.vips("s") == {"own": "172.20.5.0/16"}
    assert world.addresses("t") == {"own": "172.20.5.2/16"}


@pytest.mark.parametrize("wanted", ["0", "16777216", "9" * 5000, "\u00b2"])
async def test_an_identifier_that_is_none_stops_nobody_else(world: World, wanted: str) -> None:
    spec = NetworkSpec(name="odd", options={_VNI: wanted})
    await world.create(Network(id="odd", spec=spec), network("next"))
    assert not world.network("odd").subnets
    assert world.network("next").subnets


async def test_a_network_that_does_not_exist_yet(world: World) -> None:
    web = service("s", "web", "later")
    await world.create(web, task("t", web))
    assert world.task("t").status.error == "network later not found"
    await world.create(network("id", "later"))
    assert world.addresses("t") == {"later": "10.0.1.3/24"}


async def test_an_exhausted_address_pool_is_explained() -> None:
    cluster = Cluster(id="c", default_address_pool=("10.0.0.0/23",))
    async with running_world(cluster) as world:
        web = service("s", "web", "b")
        await world.create(network("a"), network("b"), web, task("t", web))
        assert world.task("t").status.error == (
            "network b has no subnet yet: no subnet of size /24 is left in the address pool "
            "10.0.0.0/23; remove a network or give a subnet"
        )
        await world.delete(Network, "a")
        assert world.task("t").status.state is TaskState.PENDING
