"""An async volume keeps its size wherever it goes, and no older node passes it over."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.objects import ReplicatedVolume, Service
from cluster.volumes.replicated import options, options_of
from manager.replicated_volumes import decide, leases
from manager.replicated_volumes.problem_kinds import short_name
from manager.replicated_volumes.problems import volume_problems
from manager.replicated_volumes.sync_admission import check_service
from tests.unit.replicated_volumes.sync_volumes import GIB, view_of
from tests.unit.replicated_volumes.volumes import node, service

SIZED = ReplicatedVolume(id="data", node_id="a", generation=1, capacity=2 * GIB)


def test_a_size_does_not_make_a_volume_sync_and_is_read_back():
    wanted = options({"size": "2g"})
    assert (wanted.size, wanted.capacity, wanted.copies) == (0, 2 * GIB, 1)
    assert options_of(decide.wanted(None, "data", wanted, 0))["size"] == "2g"


def test_a_folder_has_no_size():
    with pytest.raises(InvalidArgument, match="needs storage=image"):
        options({"size": "2g", "storage": "folder"})


@pytest.mark.parametrize(("given", "size"), [({}, 2), ({"size": "1g"}, 2), ({"size": "3g"}, 3)])
def test_a_task_only_raises_the_size_that_its_owner_is_told(given, size):
    volume = decide.wanted(SIZED, "data", options(given), 0)
    assert leases.grant(view_of(node("a")), volume, 0).capacity == size * GIB


def test_a_removed_volume_leaves_no_size_to_its_name():
    assert decide.wanted(decide.removed(SIZED), "data", options({}), 0).capacity == 0


def test_a_service_may_leave_the_size_out_but_not_lower_it():
    view = view_of(node("a"), SIZED)
    check_service(view, None, Service(id="db", spec=service()), shrinking=False)
    with pytest.raises(InvalidArgument, match="can't shrink to 1g"):
        check_service(view, None, Service(id="db", spec=service(size="1g")), shrinking=False)


@pytest.mark.parametrize(("used", "kinds"), [(GIB, []), (7 * GIB // 4, ["nearly-full"])])
def test_a_nearly_full_volume_is_a_problem(used, kinds):
    assert [
        short_name(each.kind) for each in volume_problems(view_of(node("a")), [replace(SIZED, size=used)], 0)
    ] == kinds
