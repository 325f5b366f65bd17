"""These cases cause and cure the problems of the cluster as a whole."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.objects import (
    ContainerStatus,
    FloatingAddress,
    Network,
    NetworkAttachment,
    NodeSubnet,
    Service,
    Subnet,
    Task,
    TaskStatus,
)
from cluster.protocol.floating import Claim, Report
from cluster.spec import NetworkReference, NetworkSpec
from cluster.states import TaskState
from manager.allocator import check_routes
from manager.controller.board import Failure
from tests.unit.api.users import STACK
from tests.unit.problems.scene import Cases

CASES = case = Cases()
CHANNELS = "/shoal/notifications"
ADDRESS = "192.0.2.250"
IDLE, SERVING = Claim(), Claim(held=True, serving=True)
NAME_SERVER = NodeSubnet(subnet="10.9.0.2/32", use="name server")
LAN = Network(
    id="lan",
    driver="macvlan",
    spec=NetworkSpec(name="lan", labels={STACK: "shop"}, config_from=NetworkReference("wires")),
)
ROUTE = {"shoal.http.host": "shop.example", "shoal.http.port": "80"}


@case("controller-fails", "scheduler controller works again")
async def _(scene):
    scene.manager.board.failures["scheduler", "web"] = Failure("scheduler", "web", "KeyError: 1", 3)
    yield
    scene.manager.board.failures.clear()


@case("channel-failing", "chat no longer fails")
async def _(scene):
    """A heartbeat is sent every minute, also without news."""
    scene.refused_paths.add("/chat")
    await scene.api.ok("POST", CHANNELS, {"Name": "chat", "Type": "heartbeat", "URL": f"{scene.url}chat"})
    yield
    scene.refused_paths.clear()
    await scene.api.ok("POST", f"{CHANNELS}/chat/test")


@case("channels-paused", "is paused any more")
async def _(scene):
    """Only a channel that was added since the restore can be told of it."""
    (ops,) = scene.cluster.channels
    await scene.set(channels=(ops, replace(ops, name="restored", url=f"{scene.url}restored", paused=True)))
    yield
    await scene.api.ok("POST", f"{CHANNELS}/restored/resume")


@case("route-reserved", "web no longer routes")
async def _(scene):
    """The stored route may change in other ways. Once it has given the name up, it can't take it again."""
    await scene.describe("n1", http_port=80)
    await scene.respecify(ROUTE | {"shoal.http.host": "shoal.apps.example"})
    await scene.set(ingress=replace(scene.cluster.ingress, domain="apps.example"))
    spec = scene.get(Service, "web").spec
    check_routes(scene.view, replace(spec, labels=spec.labels | {"shoal.http.port": "81"}), "web")
    yield
    await scene.respecify(ROUTE)
    with pytest.raises(InvalidArgument, match="is reserved"):
        check_routes(scene.view, spec, "web")


async def overlap(scene):
    spec = NetworkSpec(name="app", labels={STACK: "shop"})
    subnets = (Subnet(subnet="10.9.0.0/24", gateway=""),)
    await scene.api.put(Network(id="app", spec=spec, driver="overlay", subnets=subnets))
    await scene.describe("n2", subnets=(NAME_SERVER,))


@case("network-overlap", "Network app was removed")
async def _(scene):
    await overlap(scene)
    yield
    await scene.remove(Network, "app")


@case("local-network-overlap", "br0 of node host2")
async def _(scene):
    await scene.describe(
        "n2", subnets=(NAME_SERVER, NodeSubnet(subnet="10.9.0.0/24", link="br0", network=True))
    )
    yield
    await scene.describe("n2", subnets=(NAME_SERVER,))


async def on_lan(scene, task_id, node_id, *addresses, state=TaskState.RUNNING):
    """Add a task of web, to which its node has given these addresses."""
    status = TaskStatus(
        state=state, container=ContainerStatus(container_id=task_id, addresses={"lan": addresses})
    )
    networks = (NetworkAttachment(network_id="lan"),)
    task = replace(scene.get(Task, "t1"), id=task_id, node_id=node_id, networks=networks, status=status)
    await scene.api.put(task)


@case("duplicate-address", "192.0.2.80")
async def _(scene):
    await scene.api.put(LAN)
    await on_lan(scene, "a", "n1", "192.0.2.80/24")
    await on_lan(scene, "b", "n2", "192.0.2.80/24")
    yield
    await scene.remove(Task, "b")


async def add_address(scene, standby="n2", **settings):
    """Add a floating address that host1 serves. Returns the nodes' claims."""
    claims = {"n1": SERVING, standby: IDLE}

    def report():
        for node_id, claim in claims.items():
            scene.manager.board.floating.take(node_id, Report({ADDRESS: claim}), scene.now)

    for node_id in claims:
        await scene.describe(node_id, http_port=80)
    await scene.set(floating_addresses=(FloatingAddress(address=ADDRESS, holder="n1", **settings),))
    scene.each_step = report
    report()
    return claims


@case("floating-address", "is served by host1, and has a standby")
async def _(scene):
    claims = await add_address(scene)
    claims["n2"] = Claim(unable="no interface has its subnet")
    yield
    claims["n2"] = IDLE


@case("no-ingress", "Every route now has")
async def _(scene):
    await scene.respecify(ROUTE)
    yield
    await scene.describe("n2", http_port=80)
