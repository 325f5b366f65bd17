"""What is said of a service whose HTTP requests can't reach it."""

from msgspec.structs import replace

from cluster.objects import Node, NodeDescription, Secret, Service
from cluster.spec import ContainerSpec, SecretSpec, ServiceSpec, TaskSpec
from cluster.states import NodeState
from manager.acme.decide import hosts_of
from manager.controller.board import CERTIFICATES, Board
from manager.explain import explain_service
from manager.explain.http import mistaken
from tests.unit.orchestrator.story import Story


def routed(tls: str = "off") -> Story:
    story = Story()
    story.play("$ nodes a b\n$ service web replicas=2\n$ work\n")
    service = story.world.view.by_name(Service, "web")
    assert service is not None
    labels = {"shoal.http.host": "one.example, two.example", "shoal.http.port": "80", "shoal.http.tls": tls}
    story.world.put(replace(service, spec=replace(service.spec, labels=labels)))
    return story


def take(story: Story, **ports: int | str) -> None:
    node = story.world.view.get(Node, "b")
    assert node is not None
    story.world.put(replace(node, description=NodeDescription(hostname="b", **ports)))


def why(story: Story) -> list[str]:
    service = story.world.view.by_name(Service, "web")
    assert service is not None
    board = Board()
    board.reasons[CERTIFICATES] = {host: f"{host} is not known" for host in hosts_of(service)}
    told = explain_service(story.world.view, service, story.world.now, board=board)
    return [words for words in told.why if "requests" in words or "certificate" in words]


def test_a_node_must_take_them() -> None:
    story = routed()
    assert why(story) == ["no node takes HTTP requests for one.example"]
    take(story, http_port=80)
    assert why(story) == []
    take(story, http_port=80, http_trouble="there is no program haproxy")
    assert why(story) == ["node b takes no HTTP requests: there is no program haproxy"]
    story.world.set_node("b", NodeState.DOWN)
    assert why(story) == ["no node takes HTTP requests for one.example"]


def test_each_name_must_have_a_certificate() -> None:
    story = routed("acme")
    take(story, http_port=80)
    assert why(story) == ["no node takes HTTPS requests for one.example"]
    take(story, http_port=80, https_port=443)
    story.world.put(Secret(id="s", spec=SecretSpec(name="acme.one.example")))
    assert why(story) == ["there is no certificate for two.example yet: two.example is not known"]
    story = routed("bought")
    take(story, https_port=443)
    assert why(story) == ["there is no secret bought with its certificate"]
    story.world.put(Secret(id="s", spec=SecretSpec(name="bought", data="c2VjcmV0")))
    (words,) = why(story)
    assert words.startswith("secret bought is no certificate for it: it holds no certificate")


def test_a_wrong_port_is_named() -> None:
    story = routed()
    (service,) = story.world.view.all(Service)
    assert mistaken(story.world.view, service) == ([], [])
    take(story, http_port=80, http_refused=((service.id, 80), ("other", 81)))
    assert why(story) == ["HTTP requests at node b cannot connect to port 80 of the service's tasks"]
    told = explain_service(story.world.view, service, story.world.now)
    assert not any("matches its spec" in words for words in told.next)


def test_container_labels_are_named() -> None:
    story = routed()
    (service,) = story.world.view.all(Service)
    template = TaskSpec(container_spec=ContainerSpec(image="web", labels={"shoal.http.host": "a"}))
    story.world.put(service := replace(service, spec=ServiceSpec(name="web", task_template=template)))
    told = explain_service(story.world.view, service, story.world.now)
    assert sum("shoal.http.host goes to the service" in words for words in told.why) == 1
