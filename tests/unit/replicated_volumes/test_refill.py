"""Nobody uses a volume while it is filled or converted, and no conversion overlooks data."""

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, FailedPrecondition, InvalidArgument
from cluster.objects import ReplicatedVolume, VolumeCopy
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.volumes.replicated import Locate
from cluster.volumes.sync import Refill, Report
from manager.replicated_volumes import decide, operations
from manager.sync_volumes import tasks
from manager.sync_volumes.refill import after_conversion, refilled
from tests.unit.replicated_volumes.sync_volumes import MIRRORED, capable, view_of
from tests.unit.replicated_volumes.volumes import node, task

NOW = 1000 * SECOND
COPIED = ReplicatedVolume(id="data", node_id="a", generation=3, copies=(VolumeCopy(node_id="b", at=1),))
TO_SYNC = Refill("data", "", "begin", "x", convert=True, options={"replication": "sync", "size": "1g"})
TO_ASYNC = replace(TO_SYNC, options={"replication": "async", "copies": "2"})
PAIR = (capable("a"), capable("b"))


def test_no_task_gets_the_volume_until_it_is_filled():
    view = view_of(*PAIR)
    begun, _ = refilled(view, COPIED, TO_SYNC, "a", NOW)
    assert (begun.sync.size, begun.copies, begun.generation) == (1 << 30, (), 4)
    assert "shoal volume restore data x" in tasks.take(view, begun, task("t", "a"), NOW)[1].wait
    assert refilled(view, begun, Refill("data", "", "end", "x"), "a", NOW)[0].unfinished == ""
    back, _ = refilled(view, MIRRORED, TO_ASYNC, "a", NOW)
    assert (back.sync, back.most_copies) == (None, 2)
    assert "shoal volume restore data x" in decide.take(view, back, task("t", "a"), NOW)[1].wait


@pytest.mark.parametrize(
    ("volume", "asked", "error", "why"),
    [
        (replace(COPIED, task_id="t"), TO_SYNC, Conflict, "in use by task"),
        (replace(COPIED, overtaken=("b",)), TO_SYNC, Conflict, "b may have writes"),
        (replace(COPIED, node_id="b"), TO_SYNC, Conflict, "is on b"),
        (MIRRORED, TO_SYNC, Conflict, "has replication=sync already"),
        (MIRRORED, replace(TO_ASYNC, options={}), InvalidArgument, "say how to convert"),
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
    assert after_conversion(back, Report("data", epoch=7)).converted
    assert after_conversion(back, Report("data", epoch=9)).epoch == 0
    assert after_conversion(COPIED, Report("data")).epoch == 0


@pytest.mark.parametrize("asked", [Locate("data", "export"), Locate("data", "discard", "x")])
def test_half_a_volume_is_not_exported_and_its_source_not_deleted(asked):
    with pytest.raises(Conflict, match="is being filled"):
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
