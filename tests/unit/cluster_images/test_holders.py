"""Two nodes hold each cluster image, managers first, for as long as something names it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.objects import AuditRecord, Cluster, ClusterImage, Node, Service, User
from cluster.protocol import codec
from cluster.protocol.images import Inventory, Orders
from cluster.spec import UpdateConfig
from cluster.values.cluster_images import is_of_stack, pinned, reference_of
from cluster.values.stack_label import STACK
from manager.images.holders import REPLACE_AFTER, pending, reported, settled
from manager.images.needs import FRESH, may_have, orders, outstanding, unneeded
from manager.images.problems import image_problems, loss, unavailable
from tests.fakes.world import World
from tests.unit.cluster_images.scene import NEW, OLD, PORT, image, scene, spec, take_down


def settle(world: World, found: ClusterImage, after: int = 0) -> ClusterImage:
    once = settled(found, world.view.by_id(Node), world.now + after)
    assert settled(once, world.view.by_id(Node), world.now + after) == once
    return once


@given(st.text(max_size=200), st.text(max_size=200))
def test_any_stack_has_valid_references_of_its_own(stack: str, service: str) -> None:
    reference = reference_of(stack, service, f"sha256:{'0' * 64}")
    assert pinned(reference) == pinned(reference.replace("@", ":latest@")) == reference
    assert is_of_stack(reference, stack)
    assert not is_of_stack(reference, f"{stack}X")


def test_a_manager_is_preferred_and_counts_once_it_protects_its_copy() -> None:
    world = scene("az", "bc")
    chosen = settle(world, image("a", spares="b"))
    assert chosen.wanted == ("z",)
    fetched = settle(world, reported(chosen, "z", Inventory(PORT, (OLD,))))
    assert (fetched.holders, fetched.wanted) == (("a",), ("z",))
    held = settle(world, reported(fetched, "z", Inventory(PORT, (OLD,), (OLD,))))
    assert (held.holders, held.wanted) == (("a", "z"), ())


def test_a_holder_is_replaced_when_down_for_long_and_released_when_back() -> None:
    world = scene()
    take_down(world, "b")
    assert settle(world, image("ab")).wanted == ()
    assert settle(world, image("ab"), REPLACE_AFTER).wanted == ("c",)
    assert settle(world, replace(image("ab"), published_at=world.now + 1)).wanted == ("c",)
    assert settle(world, image("abc")).holders == ("a", "c")


def test_a_holder_is_replaced_at_once_when_removed_or_without_the_image() -> None:
    world = scene()
    assert settle(world, image("ax", spares="c")).wanted == ("c",)
    lost = settle(world, reported(image("ab"), "a", Inventory(PORT)))
    assert (lost.holders, lost.wanted, list(lost.copies)) == (("b",), ("a",), ["b"])


def test_a_node_that_fails_gives_way_to_another_and_nobody_waits_when_all_have() -> None:
    world, failure = scene(), Inventory(failures={OLD: "disk full"})
    found = settle(world, reported(settle(world, image("a")), "b", failure))
    assert found.wanted == ("c",)
    found = settle(world, reported(found, "c", failure))
    assert (found.wanted, pending(found)) == (("b", "c"), [])


def test_an_image_goes_only_when_it_is_old_and_nothing_names_it() -> None:
    world = scene()
    world.put(image("ab"))
    later = world.now + FRESH
    assert not unneeded(world.view, world.now)
    assert [each.id for each in unneeded(world.view, later)] == [OLD]
    world.service(spec(OLD))
    assert not unneeded(world.view, later)
    service = world.service(spec("nginx"))
    assert not unneeded(world.view, later), "the previous spec"
    world.remove(service)
    world.put(record := AuditRecord(id="r", object_kind=Service.kind, before=codec.encode(spec(OLD))))
    assert not unneeded(world.view, later), "a revision"
    world.remove(record)
    service = world.service(spec(OLD))
    world.work()
    world.remove(service)
    assert not unneeded(world.view, later), "a task"


def test_a_worker_gets_only_what_it_holds_or_runs() -> None:
    world = scene("a", "bcd")
    world.put(found := image("a", wanted=("d",)))
    assert [may_have(world.view, each, found) for each in "abcdx"] == [True, False, False, True, False]
    assert orders(world.view, "d", Inventory(copies=(NEW,))) == Orders((OLD,), (OLD,), (NEW,))
    world.service(spec(OLD, labels={STACK: "blog"}))
    world.work()
    assert [may_have(world.view, each, found) for each in "bc"] == [True, False]
    world.put(Cluster(id="k", users=(User(name="ann", role="deployer", stacks=("blog",)),)))
    assert not may_have(world.view, "b", found), "another team's image"


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_no_task_is_stopped_until_its_node_has_the_new_image(order: str) -> None:
    world = scene("c", "ab")
    world.put(image("ab"))
    world.service(spec(OLD))
    world.work()
    before = world.running()
    world.put(image("b", NEW))
    world.service(spec(NEW, update_config=UpdateConfig(order=order, parallelism=1)))
    world.advance(60)
    assert world.running() == before
    assert "it waits for c to fetch" in world.notes["update"]
    assert outstanding(world.view) == {"c": {NEW}, "a": {NEW}}
    take_down(world, "b")
    world.advance(60)
    assert world.running() == before
    assert "not stored on any available node" in world.notes["update"]
    world.put(image("ac", NEW))
    world.advance(60)
    assert [task.spec for task in world.running()] == [spec(NEW).task_template] * 2


def test_too_few_copies_are_told_with_the_cure() -> None:
    world = scene()
    world.put(image("bc"))
    services = [world.service(spec(OLD))]
    assert (list(image_problems(world.view, services)), loss(world.view, "b")) == ([], "")
    take_down(world, "c")
    (one,) = image_problems(world.view, services)
    assert one.text.endswith("is only on b")
    assert one.advice.startswith("Bring back c")
    assert "last copy of shoal.internal/shop/web@sha256:111111111111." in loss(world.view, "b")
    assert not unavailable(world.view, [each.id for each in services])
    take_down(world, "b")
    (none,) = image_problems(world.view, services)
    assert unavailable(world.view, [each.id for each in services]) == [f"{none.text}. {none.advice}"]
    assert "`shoal deploy` again" in none.advice


def test_a_machine_that_has_joined_again_is_not_awaited_as_a_holder() -> None:
    world = scene("a", "b")
    take_down(world, "b")
    for node in list(world.view.all(Node)):
        description, status = (
            replace(node.description, hostname="a"),
            replace(node.status, address="192.0.2.1"),
        )
        world.put(replace(node, description=description, status=status))
    world.put(image("ab"))
    services = [world.service(spec(OLD))]
    assert not list(image_problems(world.view, services))
    world.node("c")
    (problem,) = image_problems(world.view, services)
    assert "Bring back" not in problem.advice
