"""A service and its tasks say which nodes don't open its ports, and who has them there."""

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, Endpoint, FloatingAddress, Node, NodeDescription, Service, TakenPort
from cluster.spec import ClusterSpec, PortConfig
from cluster.states import NodeState
from manager.explain import explain_service
from manager.explain.ports import OWN_PORT_ADVICE, TAKEN_PORT_ADVICE, Notices
from tests.unit.orchestrator.story import Story


def published() -> Story:
    """A service on two nodes, of which b has its port for another program."""
    story = Story()
    story.play("$ nodes a b\n$ service web replicas=2\n$ work\n")
    world = story.world
    service = world.view.by_name(Service, "web")
    assert service is not None
    port = PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="ingress")
    world.put(replace(service, endpoint=Endpoint(ports=(port,))))
    return story


def take(story: Story, *ports: TakenPort) -> None:
    """Node b says that these are taken."""
    node = story.world.view.get(Node, "b")
    assert node is not None
    story.world.put(replace(node, description=NodeDescription(hostname="b", taken_ports=ports)))


def told(story: Story) -> tuple[list[str], set[str]]:
    """The service's reasons, and its tasks' words."""
    view = story.world.view
    service = view.by_name(Service, "web")
    assert service is not None
    why = explain_service(view, service, story.world.now).why
    return why, {Notices(view).told(task).status.error for task in story.world.tasks()}


def test_a_taken_port_is_told_of() -> None:
    story = published()
    assert told(story) == ([], {""})
    take(story, TakenPort(protocol="tcp", port=8080, holder="nginx (process 12)"))
    words = "port 8080/tcp is not open on node b: nginx (process 12) is using it"
    assert told(story) == ([words], {words})
    take(story, TakenPort(protocol="udp", port=8080, holder="nginx (process 12)"))
    assert told(story) == ([], {""})
    take(story, TakenPort(protocol="tcp", port=8080, holder="stub (process 1)", address="127.0.0.1"))
    assert told(story) == (
        ["port 8080/tcp is not open on node b at 127.0.0.1: stub (process 1) is using it"],
        {""},
    )


@pytest.mark.parametrize(("labels", "is_fault"), [({}, False), ({"shoal.publish": "127.0.0.53"}, True)])
def test_a_stub_resolver_is_in_the_way_only_of_a_service_that_is_published_at_its_address(labels, is_fault):
    story = published()
    service = story.world.view.by_name(Service, "web")
    story.world.put(replace(service, spec=replace(service.spec, labels=labels)))
    take(story, TakenPort(protocol="tcp", port=8080, holder="stub (process 1)", address="127.0.0.53"))
    assert bool(told(story)[0]) is is_fault


def test_nodes_that_are_down_have_none() -> None:
    story = published()
    take(story, TakenPort(protocol="tcp", port=8080, holder="nginx (process 12)"))
    story.world.set_node("b", NodeState.DOWN)
    assert told(story)[0] == []


LOCAL = {"shoal.publish.policy": "local"}


@pytest.mark.parametrize(
    ("mode", "labels", "holder", "cause"),
    [
        ("ingress", LOCAL, "c", "shoal.publish.policy=local"),
        ("ingress", LOCAL | {"shoal.publish": "::1,192.0.2.0/24"}, "c", "shoal.publish.policy=local"),
        ("ingress", LOCAL | {"shoal.publish": "eth0"}, "c", "shoal.publish.policy=local"),
        ("host", {}, "c", "mode=host"),
        ("host", {}, "a", ""),
        ("ingress", LOCAL, "a", ""),
        ("ingress", LOCAL, "", ""),
        ("ingress", LOCAL | {"shoal.publish": "lo,10.0.0.0/8"}, "c", ""),
        ("ingress", LOCAL | {"shoal.publish.policy.8080": "local-first"}, "c", ""),
        ("ingress", {}, "c", ""),
    ],
)
def test_a_port_that_is_refused_at_a_floating_address_is_told_of(
    mode: str, labels: dict[str, str], holder: str, cause: str
) -> None:
    story = published()
    world = story.world
    service = world.view.by_name(Service, "web")
    assert service is not None
    endpoint = Endpoint(ports=(PortConfig(target_port=80, published_port=8080, publish_mode=mode),))
    world.put(replace(service, spec=replace(service.spec, labels=labels), endpoint=endpoint))
    world.put(Node(id="c", description=NodeDescription(hostname="c")))
    cluster = world.view.cluster() or Cluster(id="cluster", spec=ClusterSpec(name="default"))
    world.put(replace(cluster, floating_addresses=(FloatingAddress(address="192.0.2.250", holder=holder),)))
    words = (
        "port 8080/tcp is refused at floating address 192.0.2.250: its holder, node c, "
        f"runs no task of the service, and {cause} does not forward connections to other nodes"
    )
    assert [each for each in told(story)[0] if "floating" in each] == ([words] if cause else [])


@pytest.mark.parametrize(("volume_port", "advice"), [(8080, OWN_PORT_ADVICE), (7946, TAKEN_PORT_ADVICE)])
def test_nobody_is_advised_to_stop_shoal(volume_port: int, advice: str) -> None:
    world = published().world
    taken = (TakenPort(protocol="tcp", port=8080, holder="python3 (process 12)"),)
    described = NodeDescription(hostname="b", taken_ports=taken, volume_port=volume_port)
    world.put(replace(world.view.get(Node, "b"), description=described))
    assert explain_service(world.view, world.view.by_name(Service, "web"), world.now).advice == [advice]
