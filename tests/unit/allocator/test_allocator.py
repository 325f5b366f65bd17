"""The allocator over a store: what each object is given, keeps, loses and waits for."""

import asyncio
import base64
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.objects import (
    GoodVersion,
    Network,
    Node,
    Rollout,
    Secret,
    Service,
    Task,
)
from cluster.spec import (
    NetworkAttachmentConfig,
    SecretSpec,
)
from cluster.states import TaskState
from manager.allocator import check_routes
from manager.allocator.allocator import GATHER
from manager.allocator.cooldown import REST
from manager.store import Transaction
from tests.fakes.clock import settle
from tests.support.certificates import certificate
from tests.unit.allocator.world import World, network, port, running_world, service, task


async def test_every_node_has_an_ingress_address(world: World) -> None:
    await world.create(Node(id="n1"), Node(id="n2"))
    ingress = world.network("ingress").id
    assert world.node("n1").attachments == {ingress: "10.0.0.2/24"}
    assert world.node("n2").attachments == {ingress: "10.0.0.3/24"}
    await world.delete(Node, "n1")
    await world.create(Node(id="n3"))
    assert world.node("n3").attachments == {ingress: "10.0.0.4/24"}


async def test_a_service_in_a_network_and_its_tasks(world: World) -> None:
    web = service("s", "web", "net", ports=[port(80, 8080)])
    await world.create(network("net"), web, task("t1", web, 1), task("t2", web, 2))
    assert world.vips("s") == {"ingress": "10.0.0.2/24", "net": "10.0.1.2/24"}
    assert world.service("s").endpoint.spec == web.spec.endpoint_spec
    assert world.addresses("t1") == {"ingress": "10.0.0.3/24", "net": "10.0.1.3/24"}
    assert world.addresses("t2") == {"ingress": "10.0.0.4/24", "net": "10.0.1.4/24"}
    first = world.task("t1")
    assert first.status.state is TaskState.PENDING
    assert first.status.message == "pending task scheduling"
    assert first.networks[1].aliases == ("alias",)
    assert first.endpoint == world.service("s").endpoint


async def test_a_service_without_networks_needs_no_address(world: World) -> None:
    plain = service("s")
    await world.create(plain, task("t", plain))
    assert world.task("t").networks == ()
    assert world.task("t").status.state is TaskState.PENDING
    assert world.service("s").endpoint.virtual_ips == ()


@pytest.mark.parametrize("name", ["bridge", "host", "none"])
async def test_predefined_networks_by_name(world: World, name: str) -> None:
    plain = service("s", "web", name)
    await world.create(plain, task("t", plain))
    assert world.addresses("t") == {name: ""}
    assert world.vips("s") == {}


async def test_dnsrr_has_no_virtual_address(world: World) -> None:
    web = service("s", "web", "net", mode="dnsrr")
    await world.create(network("net"), web, task("t", web))
    assert world.vips("s") == {"net": ""}
    assert world.addresses("t") == {"net": "10.0.1.2/24"}


async def test_networks_of_the_service_spec_serve_old_clients(world: World) -> None:
    old = Service(id="s", spec=replace(service("s").spec, networks=[NetworkAttachmentConfig(target="net")]))
    await world.create(network("net"), old, task("t", old))
    assert world.vips("s") == {"net": "10.0.1.2/24"}
    assert world.addresses("t") == {"net": "10.0.1.3/24"}


async def test_virtual_addresses_survive_updates_and_follow_the_networks(world: World) -> None:
    web = service("s", "web", "a", ports=[port(80)])
    await world.create(network("a"), network("b"), web)
    before = world.vips("s")
    assert world.service("s").endpoint.ports[0].published_port == 30000
    both = service("s", "web", "a", "b", ports=[port(80), port(443)])
    await world.change(Service, "s", spec=both.spec)
    assert world.vips("s") == {**before, "b": "10.0.2.2/24"}
    assert [one.published_port for one in world.service("s").endpoint.ports] == [30000, 30001]
    one_port = service("s", "web", "a", "b", ports=[port(443)])
    await world.change(Service, "s", spec=one_port.spec)
    assert [one.published_port for one in world.service("s").endpoint.ports] == [30001]
    only_b = service("s", "web", "b")
    await world.change(Service, "s", spec=only_b.spec)
    assert world.vips("s") == {"b": "10.0.2.2/24"}
    assert world.service("s").endpoint.ports == ()


async def test_a_full_network_is_explained_and_used_again_when_something_is_free(world: World) -> None:
    web, other = service("s", "web", "small"), service("o", "other", "small", mode="dnsrr")
    await world.create(network("small", subnet="10.9.0.0/29"), web, other)
    await world.create(*(task(f"t{number}", web, number) for number in range(4)))
    await world.create(*(task(f"t{number}", other, number) for number in (4, 5)))
    states = [world.task(f"t{number}").status.state for number in range(6)]
    assert states == [TaskState.PENDING] * 4 + [TaskState.NEW] * 2
    assert world.task("t5").status.error == (
        "network small has no free address: all 5 of 10.9.0.0/29 are in use; remove or scale down what is in "
        "it, or use a network with a larger subnet"
    )
    await world.end("t1")
    assert "are in use, or were until 30 s ago" in world.task("t4").status.error
    await world.clock.advance(REST)
    assert world.addresses("t4") == {"small": world.addresses("t1")["small"]}
    assert world.task("t5").status.state is TaskState.NEW
    await world.delete(Task, "t0")
    await world.clock.advance(REST - 1)
    assert world.task("t5").status.state is TaskState.NEW
    await world.clock.advance(1)
    assert world.task("t5").status.state is TaskState.PENDING


async def test_a_service_that_fails_again_and_again_uses_up_no_network(world: World) -> None:
    """Its tasks get addresses of their predecessors when others become few; others have theirs at once."""
    crashing, other = service("s", "crashing", "small"), service("o", "other", "small")
    await world.create(network("small", subnet="10.9.0.0/28"), crashing)
    seen = set()
    for number in range(100):
        await world.create(task(f"t{number}", crashing))
        assert world.task(f"t{number}").status.state is TaskState.PENDING
        seen.add(world.addresses(f"t{number}")["small"])
        await world.end(f"t{number}")
    assert len(seen) == 10  # of 13; one is its virtual address
    await world.create(other, task("a", other, 1))
    assert world.addresses("a")["small"] not in seen


async def test_an_address_rests_also_for_a_new_leader_and_in_a_new_network(world: World) -> None:
    web, other = (service(id, id, "small", mode="dnsrr") for id in ("web", "other"))
    await world.create(network("small", subnet="10.9.0.0/30"), web, other, task("t1", web))
    assert world.addresses("t1") == {"small": "10.9.0.2/30"}
    await world.end("t1")
    successor = World()
    successor.store.restore(world.store.view().index, world.store.snapshot())
    running = asyncio.ensure_future(successor.allocator.run())
    await successor.create(task("t2", other))
    assert "were until 30 s ago" in successor.task("t2").status.error
    await successor.clock.advance(REST)
    assert successor.addresses("t2") == {"small": "10.9.0.2/30"}
    # In another network with the subnet they rest, too; but for tasks of the same service.
    await successor.end("t2")
    await successor.delete(Network, "small")
    await successor.create(network("small", subnet="10.9.0.0/30"), task("t3", web))
    assert "were until 30 s ago" in successor.task("t3").status.error
    await successor.create(task("t4", other))
    assert successor.addresses("t4") == {"small": "10.9.0.2/30"}
    await successor.end("t4")
    await successor.clock.advance(REST)
    assert successor.addresses("t3") == {"small": "10.9.0.2/30"}
    running.cancel()


async def test_a_freed_address_is_not_reused_at_once_nor_by_a_new_leader(world: World) -> None:
    web = service("s", "web", "net")
    await world.create(network("net"), web, task("t1", web))
    assert world.addresses("t1") == {"net": "10.0.1.3/24"}
    await world.end("t1")
    await world.create(task("t2", web))
    assert world.addresses("t2") == {"net": "10.0.1.4/24"}
    await world.end("t2")
    successor = World()
    successor.store.restore(world.store.view().index, world.store.snapshot())
    running = asyncio.ensure_future(successor.allocator.run())
    await successor.create(task("t3", web))
    assert successor.addresses("t3") == {"net": "10.0.1.5/24"}
    running.cancel()


async def test_a_hundred_tasks_take_few_entries(world: World) -> None:
    web = service("s", "web", "net", ports=[port(80, 8080)])
    await world.create(network("net"), web)
    entries = len(world.proposer.entries)
    await world.create(*(task(f"t{number}", web, number) for number in range(100)))
    assert len(world.proposer.entries) == entries + 4, "the tasks, and some fifty addresses at a time"
    assert len({world.addresses(f"t{number}")["net"] for number in range(100)}) == 100


async def test_services_that_come_one_after_the_other_share_a_write() -> None:
    async with running_world(gather=GATHER) as world:
        await world.create(network("net"), service("first", "first", "net"))
        await world.clock.advance(GATHER)
        await world.create(service("alone", "alone", "net"))
        assert "net" in world.vips("alone"), "who comes after a while waits for nobody"
        for number in range(5):
            await world.create(service(f"s{number}", f"s{number}", "net"))
        assert world.service("s4").endpoint is None
        entries = len(world.proposer.entries)
        await world.clock.advance(GATHER)
        assert len({world.vips(f"s{number}")["net"] for number in range(5)}) == 5
        assert len(world.proposer.entries) == entries + 1
        web = service("web", "web", "net")
        await world.create(web, task("t", web))
        assert "net" in world.addresses("t"), "one that has tasks does not wait"


async def test_tasks_nobody_wants_are_left_alone(world: World) -> None:
    web = service("s", "web", "net")
    unwanted = replace(task("t", web), desired_state=TaskState.SHUTDOWN)
    await world.create(network("net"), web, unwanted, task("orphan", service("gone")))
    assert world.task("t").networks == ()
    assert world.task("orphan").status.state is TaskState.NEW


async def overtaken(world: World, created: list[object], other: Callable[[Transaction], None]) -> None:
    """Create these while the allocator runs, and commit `other` before what it decides then."""
    world.proposer.hold()
    creation = asyncio.ensure_future(world.create(*created))
    await settle()
    world.proposer.release()
    world.proposer.hold()
    await settle()
    change = asyncio.ensure_future(world.store.update(other))
    await settle()
    assert world.proposer.held == 2
    world.proposer.release(lambda numbers: numbers[::-1])
    await asyncio.gather(creation, change)
    await settle()


async def test_a_service_updated_meanwhile_gets_what_its_new_spec_asks_for(world: World) -> None:
    await world.create(network("a"), network("b"))
    wanted = service("s", "web", "b", ports=[port(80, 8080)])
    _, watch = world.store.watch(Service)
    await overtaken(
        world,
        [service("s", "web", "a")],
        lambda tx: tx.update(replace(tx.get(Service, "s"), spec=wanted.spec)),
    )
    assert world.vips("s") == {"ingress": "10.0.0.2/24", "b": "10.0.2.2/24"}
    states = [event.new for events in watch.pending() for event in events]
    assert len(states) == 3
    assert [one.endpoint.spec for one in states if one.endpoint] == [wanted.spec.endpoint_spec]


async def test_a_task_stopped_meanwhile_gets_no_address(world: World) -> None:
    web = service("s", "web", "net")
    await world.create(network("net"), web)
    await overtaken(
        world,
        [task("t", web)],
        lambda tx: tx.update(replace(tx.get(Task, "t"), desired_state=TaskState.REMOVE)),
    )
    assert world.task("t").networks == ()
    assert world.task("t").status.state is TaskState.NEW
    assert world.consistent()


async def test_an_object_deleted_meanwhile_holds_nothing(world: World) -> None:
    web = service("s", "web", "net")
    await world.create(network("net"), web)
    await overtaken(world, [task("t", web)], lambda tx: tx.delete(Task, "t"))
    assert world.task("t") is None
    assert world.consistent()


async def test_a_service_with_a_host_name_is_in_the_mesh_without_a_published_port(world: World) -> None:
    plain = service("web", "web")
    labels = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}
    web = replace(plain, spec=replace(plain.spec, labels=labels))
    await world.create(web, task("t", web))
    assert world.vips("web").keys() == world.addresses("t").keys() == {"ingress"}
    assert not world.service("web").endpoint.ports
    check_routes(world.store.view(), web.spec, "web")
    with pytest.raises(InvalidArgument, match="are led to service 'web' already"):
        check_routes(world.store.view(), web.spec)
    check_routes(world.store.view(), replace(web.spec, labels=labels | {"shoal.http.path": "/api"}))


async def test_a_stored_route_without_its_secret_does_not_stop_other_changes(world: World) -> None:
    plain = service("web", "web")
    labels = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80", "shoal.http.password": "staff"}
    web = replace(plain, spec=replace(plain.spec, labels=labels))
    await world.create(web)
    check_routes(world.store.view(), replace(web.spec, labels=labels | {"note": "new"}), "web")
    changed = replace(web.spec, labels=labels | {"shoal.http.password": "others"})
    with pytest.raises(InvalidArgument, match="there is no secret others"):
        check_routes(world.store.view(), changed, "web")


async def test_a_certificate_must_be_there_and_for_the_name(world: World) -> None:
    data = base64.b64encode(certificate("shop.example.org", world.clock.now()).encode()).decode()
    await world.create(
        Secret(id="s1", spec=SecretSpec(name="bought", data=data)),
        Secret(id="s2", spec=SecretSpec(name="password", data="c2VjcmV0")),
    )

    def check(host: str, secret: str) -> None:
        labels = {"shoal.http.host": host, "shoal.http.port": "80", "shoal.http.tls": secret}
        check_routes(world.store.view(), replace(service("web").spec, labels=labels))

    check("shop.example.org", "bought")
    for host, secret, message in (
        ("shop.example.org", "lost", "there is no secret lost$"),
        ("shop.example.org", "ACME", "there is no secret ACME: write acme for a certificate"),
        ("shop.example.org", "true", "there is no secret true: write acme for a certificate"),
        ("shop.example.org", "false", "there is no secret false: write off"),
        ("shop.example.org", "password", "secret password: it holds no certificate"),
        ("other.example.org", "bought", "the certificate in secret bought is not for other"),
    ):
        with pytest.raises(InvalidArgument, match=message):
            check(host, secret)


async def test_the_last_good_version_keeps_its_networks_and_ports_during_a_rollout(world: World) -> None:
    on_host = replace(port(81, 8081), publish_mode="host")
    good = service("s", "web", "old", ports=[port(80, 8080), on_host])
    trial = service("s", "web", "new", ports=[port(90, 9090)])
    rollout = Rollout(trial=trial.spec, good=GoodVersion(spec=good.spec, spec_version=1), canary="1")
    tasks = replace(task("t1", good, 1), spec_version=1), replace(task("t2", trial, 2), spec_version=2)
    await world.create(network("old"), network("new"), replace(trial, rollout=rollout), *tasks)
    assert world.vips("s").keys() == {"ingress", "old", "new"}
    assert [each.published_port for each in world.service("s").endpoint.ports] == [9090, 8080]
    assert world.addresses("t1").keys() == {"ingress", "old"}
    assert world.addresses("t2").keys() == {"ingress", "new"}
    assert world.task("t1").endpoint.spec == good.spec.endpoint_spec
    assert [8081 in (p.published_port for p in world.task(id).endpoint.ports) for id in ("t1", "t2")] == [
        True,
        False,
    ]
    await world.change(Service, "s", rollout=None)
    assert world.vips("s").keys() == {"ingress", "new"}
    assert [each.published_port for each in world.service("s").endpoint.ports] == [9090]
