"""Single decisions about a volume's content."""

import pytest
from msgspec.structs import replace

from cluster.objects import ReplicatedVolume, VolumeCopy
from cluster.seams import SECOND
from cluster.spec import Placement
from cluster.states import Availability, NodeState
from cluster.volumes.replicated import Answer, options
from manager.replicated_volumes import decide
from manager.replicated_volumes.copies import settled
from manager.replicated_volumes.status import status
from tests.fakes.world import World
from tests.unit.replicated_volumes.volumes import ended, node, service, task


@pytest.fixture
def world() -> World:
    found = World()
    for name in ("a", "b", "c"):
        found.put(node(name))
    return found


def on(where: str, **copies: int) -> ReplicatedVolume:
    """A volume with its content on a node, and copies of these times on others."""
    return ReplicatedVolume(
        id="data",
        node_id=where,
        generation=3,
        copies=tuple(VolumeCopy(node_id=name, at=at) for name, at in copies.items()),
        folders=(where, *copies),
    )


def test_a_new_volume_begins_where_its_task_is(world: World) -> None:
    volume, answer = decide.take(world.view, ReplicatedVolume(id="data"), task("t", "b"), 0)
    assert (volume.node_id, volume.task_id, answer) == ("b", "t", Answer(generation=1))


def test_a_task_elsewhere_copies_until_nobody_writes(world: World) -> None:
    old, new = task("old", "a"), task("new", "b")
    world.put(old)
    volume = replace(on("a"), task_id="old")
    assert "in use by task db.1.old on a" in decide.take(world.view, volume, new, 0)[1].wait
    assert decide.find(world.view, volume, "b").source == "a"
    world.put(ended(old))
    volume, answer = decide.take(world.view, volume, new, 0)
    assert answer == Answer(source="a", generation=3, last=True)
    assert volume.node_id == "a", "until all is copied"
    volume, answer = decide.take(world.view, volume, new, 7, copied=3)
    assert (volume.node_id, volume.generation, answer) == ("b", 4, Answer(generation=4))
    assert volume.copies == (), "what a move leaves behind is no copy"
    assert decide.verdict(volume, "a").handed_over == 3


def test_a_copy_made_before_another_task_had_the_volume_is_not_the_last(world: World) -> None:
    volume = replace(on("a"), task_id="other")
    assert decide.take(world.view, volume, task("new", "b"), 0, copied=3)[1].source == "a"


@pytest.mark.parametrize("copies", [{}, {"b": 5}])
def test_a_task_never_takes_a_copy_by_itself_and_says_for_whom_it_waits(world: World, copies: dict) -> None:
    world.set_node("a", state=NodeState.DOWN)
    volume = replace(on("a", **copies), task_id="old")
    after, answer = decide.take(world.view, volume, task("t", "b"), 0)
    assert after == volume
    assert answer.wait.startswith("the data of volume data is on a, which is unavailable")


def test_a_copy_of_an_earlier_generation_does_not_count() -> None:
    volume = replace(on("a"), receivers=("b",))
    assert decide.copied(volume, "b", 2, 9) == volume
    assert decide.copied(volume, "c", 3, 9) == volume, "it was not asked for one"
    assert decide.copied(volume, "b", 3, 9).copies == (VolumeCopy(node_id="b", at=9),)


def test_a_volume_without_a_task_is_copied_as_often_since_other_containers_may_write(world: World) -> None:
    duty = decide.assignment(world.view, replace(on("a"), receivers=("b",), every=SECOND), "b")
    assert duty is not None
    assert (duty.source, duty.every) == ("a", SECOND)


def removes(world: World, volume: ReplicatedVolume, node_id: str) -> bool:
    duty = decide.assignment(world.view, volume, node_id)
    return duty is not None and duty.removed


def test_copies_stay_where_they_are_and_leave_nodes_that_are_drained(world: World) -> None:
    volume = settled(world.view, on("a", c=5))
    assert volume is not None
    assert volume.receivers == ("c",)
    world.set_node("c", to=Availability.DRAIN)
    volume = settled(world.view, volume)
    assert volume is not None
    assert volume.receivers == ("b",)
    assert not removes(world, volume, "c"), "until the other copy is whole"
    volume = decide.copied(volume, "b", 3, 6)
    needless = decide.assignment(world.view, volume, "c")
    assert needless is not None
    assert needless.removed


def test_copies_go_where_the_service_may_run_also_by_a_constraint_added_later(world: World) -> None:
    spec = service()
    bound = replace(spec.task_template, placement=Placement(constraints=["node.hostname!=b"]))
    world.service(replace(spec, task_template=bound))
    volume = settled(world.view, replace(on("a", b=5), receivers=("b",)))
    assert volume is not None
    assert volume.receivers == ("c",)


def test_the_only_copy_stays_on_a_node_that_is_to_have_none(world: World) -> None:
    for name in ("b", "c"):
        world.set_node(name, to=Availability.DRAIN)
    volume = settled(world.view, on("a", c=5))
    assert volume is not None
    assert volume.receivers == ()
    assert not removes(world, volume, "c")
    needless = decide.assignment(world.view, replace(volume, most_copies=0), "c")
    assert needless is not None
    assert needless.removed


def test_a_removed_volume_is_forgotten_when_no_node_has_a_folder(world: World) -> None:
    volume = decide.removed(on("a", b=5))
    assert all(getattr(decide.assignment(world.view, volume, name), "removed", False) for name in ("a", "b"))
    volume = decide.gone(volume, "a")
    assert settled(world.view, volume) == volume
    assert settled(world.view, decide.gone(volume, "b")) is None


def test_a_volume_made_anew_begins_empty_where_the_old_one_was(world: World) -> None:
    _, answer = decide.take(world.view, decide.removed(on("a")), task("t", "a"), 0)
    assert answer == Answer(generation=5, empty=True)


def test_users_are_told_where_the_content_is(world: World) -> None:
    world.put(task("t", "a"))
    volume = replace(on("a", b=4_000_000_000), task_id="t", receivers=("b", "c"))
    assert status(world.view, volume, 64_500_000_000) == {
        "content": "on a",
        "used by": "db.1.t",
        "copy on b": "1m0s old",
        "copy on c": "incomplete",
    }
    assert options({"copies": "2"}).copies == 2


def test_a_new_volume_does_not_hide_a_local_one_with_data_unless_the_user_said_so(world: World) -> None:
    made = world.service(service())
    asking = replace(task("t", "b"), service_id=made.id)
    assert not decide.hides_data(world.view, "data", asking)
    old = node("a")
    world.put(replace(old, description=replace(old.description, local_volumes={"data": 1})))
    assert "on a has data. To replicate that data, run `shoal volume convert data`" in decide.hides_data(
        world.view, "data", asking
    )
    world.put(replace(made, allows_empty_volumes=True))
    assert not decide.hides_data(world.view, "data", asking)


def test_a_stopping_owner_is_copied_anew_once_nothing_writes(world: World) -> None:
    volume, owner = replace(on("a", b=1), receivers=("b",), every=5 * SECOND), node("a")
    usual = decide.assignment(world.view, volume, "b")
    stopping = replace(owner.description, stopping=True)
    world.put(replace(owner, description=stopping))
    assert decide.assignment(world.view, volume, "b") == usual
    world.put(replace(owner, description=replace(stopping, volumes_closed=True)))
    assert decide.assignment(world.view, volume, "b") == replace(usual, every=2 * SECOND)
