"""Nobody uses a volume while it is filled or converted, and no conversion overlooks data."""

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, FailedPrecondition, InvalidArgument
from cluster.objects import SetAside, VolumeCopy
from cluster.states import NodeState
from cluster.volumes.replicated import Folder, Locate, Replace
from cluster.volumes.sync import Refill, Report
from manager.replicated_volumes import decide, operations
from manager.replicated_volumes.drbd import tasks
from manager.replicated_volumes.drbd.orders import order
from manager.replicated_volumes.drbd.refill import after_conversion, refilled
from manager.replicated_volumes.problem_kinds import short_name
from manager.replicated_volumes.problems import volume_problems
from tests.unit.replicated_volumes.sync_volumes import (
    COPIED,
    MIRRORED,
    NOW,
    PAIR,
    TO_ASYNC,
    TO_SYNC,
    capable,
    view_of,
)
from tests.unit.replicated_volumes.volumes import node, task
from worker.sync_volumes import steps


def test_no_task_gets_the_volume_until_it_is_filled():
    view = view_of(*PAIR)
    begun, _ = refilled(view, COPIED, TO_SYNC, "a", NOW)
    assert (begun.sync.size, begun.copies, begun.generation) == (1 << 30, (), 4)
    assert "shoal restore set-aside data x" in tasks.take(view, begun, task("t", "a"), NOW)[1].wait
    assert refilled(view, begun, Refill("data", "", "end", "x"), "a", NOW)[0].unfinished == ""
    back, _ = refilled(view, MIRRORED, TO_ASYNC, "a", NOW)
    assert (back.sync, back.most_copies) == (None, 2)
    assert "shoal restore set-aside data x" in decide.take(view, back, task("t", "a"), NOW)[1].wait


@pytest.mark.parametrize(
    ("volume", "asked", "error", "why"),
    [
        (replace(COPIED, task_id="t"), TO_SYNC, Conflict, "in use by task"),
        (replace(COPIED, overtaken=("b",)), TO_SYNC, Conflict, "b may have writes"),
        (replace(COPIED, node_id="b"), TO_SYNC, Conflict, "is on b"),
        (MIRRORED, TO_SYNC, Conflict, "has replication=sync already"),
        (MIRRORED, replace(TO_ASYNC, options={}), InvalidArgument, "specify how to convert"),
        (replace(MIRRORED, unfinished="y"), replace(TO_SYNC, step="end"), Conflict, "another command"),
    ],
)
def test_what_could_lose_data_is_refused(volume, asked, error, why):
    with pytest.raises(error, match=why):
        refilled(view_of(*PAIR, task("t", "a")), volume, asked, "a", NOW)


def test_a_conversion_needs_a_second_node():
    with pytest.raises(FailedPrecondition, match="b lacks DRBD"):
        refilled(view_of(capable("a"), node("b")), COPIED, TO_SYNC, "a", NOW)


def test_nodes_delete_only_the_files_of_the_mirror_that_a_conversion_ended():
    back, _ = refilled(
        view_of(*PAIR), replace(MIRRORED, sync=replace(MIRRORED.sync, epoch=7)), TO_ASYNC, "a", NOW
    )
    assert after_conversion(back, "a", Report("data", epoch=7)).converted
    assert after_conversion(back, "a", Report("data", epoch=back.mirror_ended + 1)).epoch == 0
    assert after_conversion(COPIED, "a", Report("data")).epoch == 0


@pytest.mark.parametrize("asked", [Locate("data", "export"), Locate("data", "discard", "x")])
def test_half_a_volume_is_not_exported_and_its_source_not_deleted(asked):
    with pytest.raises(Conflict, match="data is being loaded"):
        operations.located(view_of(*PAIR, replace(MIRRORED, unfinished="x")), asked)


def test_a_backup_of_a_sync_volume_is_restored_on_a_node_with_drbd():
    found = operations.located(view_of(node("0"), *PAIR), Locate("data", "import", options=TO_SYNC.options))
    assert (found.node_id, found.sync) == ("a", True)


def test_a_backup_takes_the_place_of_a_volume_whose_nodes_are_lost():
    lost = replace(MIRRORED, node_id="z", folders=("z",))
    view, asked = view_of(capable("z", NodeState.DOWN), *PAIR, lost), Refill("data", "", "begin", "x")
    assert operations.located(view, Locate("data", "import")).node_id == "a"
    with pytest.raises(Conflict, match="add --force"):
        refilled(view, lost, asked, "a", NOW)
    anew, said = refilled(view, lost, replace(asked, force=True), "a", NOW)
    assert (anew.node_id, anew.overtaken, anew.unfinished, said.size) == ("a", ("z",), "x", lost.sync.size)
    assert anew.sync.epoch > lost.sync.epoch


def test_the_secondary_keeps_its_files_until_an_async_volume_has_its_copies():
    back, _ = refilled(view_of(*PAIR), MIRRORED, TO_ASYNC, "a", NOW)
    whole, filled = Report("data", disk="uptodate"), replace(back, unfinished="")
    copies = tuple(VolumeCopy(node_id=each, at=1) for each in "cd")
    copied = replace(filled, receivers=("c", "d"), copies=copies)
    assert [after_conversion(each, "b", whole).role for each in (back, filled, copied)] == [
        "keep",
        "keep",
        "none",
    ]
    seen = steps.Seen(disk="unknown")
    assert steps.next_step(steps.Obeyed(), after_conversion(back, "b", whole), seen) == "set-aside"
    assert after_conversion(back, "b", replace(whole, disk="inconsistent")).role == "none"


def test_former_copies_are_needed_until_both_nodes_of_a_mirror_have_all_of_the_data():
    begun, _ = refilled(view := view_of(*PAIR), COPIED, TO_SYNC, "a", NOW)
    paired = replace(begun, sync=replace(begun.sync, secondary="b", in_sync=True))
    states = (replace(begun, unfinished=""), paired, replace(paired, unfinished=""))
    assert [order(view, each, "b").redundant for each in states] == [False, False, True]


def test_half_a_volume_is_a_problem_and_is_not_copied():
    half = replace(COPIED, unfinished="x", receivers=("b",), folders=("a", "b"))
    for volume in (half, replace(MIRRORED, unfinished="x")):
        worst = volume_problems(view_of(*PAIR), [volume], NOW)[0]
        assert short_name(worst.kind) == "unavailable"
        assert "shoal restore set-aside data x" in worst.text
    assert decide.assignment(view_of(*PAIR), half, "b") is None


def test_a_former_copy_replaces_an_async_volume_whose_owner_was_lost_amid_the_conversion():
    half = replace(COPIED, unfinished="x", copies=(), set_aside=(SetAside(id="y", node_id="b"),))
    view = view_of(capable("a", NodeState.DOWN), capable("b"), half)
    found = operations.located(view, Locate("data", "restore", "y"))
    assert (found.node_id, found.sync) == ("b", False)
    after, _ = operations.replaced(view, half, Replace("data", "", commit=True, force=True), "b", NOW)
    assert (after.node_id, after.unfinished) == ("b", "")


def test_a_backup_comes_back_on_the_first_node_of_a_restored_cluster():
    asked = replace(TO_SYNC, convert=False)
    assert refilled(view_of(capable("a")), None, asked, "a", NOW)[0].sync.size == 1 << 30
    with pytest.raises(FailedPrecondition, match="a lacks DRBD"):
        refilled(view_of(node("a")), None, asked, "a", NOW)


def test_a_volume_that_has_become_async_takes_a_backup_of_its_time_as_a_sync_volume():
    asked = Replace("data", "", commit=True, options=TO_SYNC.options)
    assert operations.replaced(view_of(*PAIR), COPIED, asked, "a", NOW)[0].sync is None
    with pytest.raises(Conflict, match="try again"):
        operations.replaced(view_of(*PAIR), None, asked, "a", NOW)


def test_a_former_copy_that_went_with_its_folder_is_listed_no_more():
    listed = replace(MIRRORED, folders=("a", "b"), set_aside=(SetAside(id="y", node_id="b"),))
    assert [operations.lists_data(listed, each) for each in "ab"] == [False, True]
    assert operations.reported(view_of(*PAIR), listed, Folder("data", blank=True), "b").set_aside == ()
