"""Synchronous replication is refused where it can't work, and no volume changes its kind in silence."""

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, FailedPrecondition, Forbidden, InvalidArgument
from cluster.objects import Quota, Service
from cluster.rbac import STACK
from cluster.seams import SECOND
from cluster.spec import Placement
from cluster.states import NodeState
from cluster.volumes.replicated import options, options_of
from manager.rbac.quotas import _check_sync_sizes
from manager.replicated_volumes.sync_admission import check_possible, check_service
from tests.unit.replicated_volumes.sync_volumes import GIB, MIRRORED, capable, view_of
from tests.unit.replicated_volumes.volumes import node, service


def db(size="2g"):
    return Service(id="db", spec=service(replication="sync", size=size) if size else service())


@pytest.mark.parametrize(
    ("given", "why"),
    [
        ({"replication": "both"}, "write async or sync"),
        ({"replication": "sync"}, "needs the option size"),
        ({"replication": "sync", "size": "1m"}, "from 64m to 15t"),
        ({"replication": "sync", "size": "1p"}, "from 64m to 15t"),
        ({"replication": "sync", "size": "1g", "copies": "2"}, "option copies needs replication=async"),
        ({"replication": "sync", "size": "1g", "rebuild-after": "1s"}, "from 10s to 168h"),
        ({"rebuild-after": "1m"}, "option rebuild-after needs replication=sync"),
    ],
)
def test_options_that_do_not_fit_together_are_refused(given, why):
    with pytest.raises(InvalidArgument, match=why):
        options(given)


def test_a_size_is_rounded_up_to_whole_mebibytes():
    wanted = options({"replication": "Sync", "size": "0.1g"})
    assert (wanted.size, wanted.rebuild_after, wanted.copies) == (103 << 20, 300 * SECOND, 0)


def test_a_volumes_options_are_read_back_as_they_were():
    assert options_of(MIRRORED) == {"replication": "sync", "size": "2g", "rebuild-after": "1m30s"}


@pytest.mark.parametrize(
    ("others", "why"),
    [
        ((), "the cluster has only one"),
        ((node("b"),), "b lacks DRBD or its tools. `shoal doctor`"),
        ((capable("b", NodeState.DOWN),), "b is not ready"),
    ],
)
def test_a_new_volume_needs_two_nodes(others, why):
    with pytest.raises(FailedPrecondition, match=why):
        check_service(view_of(capable("a"), *others), None, db(), shrinking=False)


def test_both_nodes_must_fit_the_service_or_be_the_one_that_asks():
    view, spec = view_of(capable("a"), capable("b"), node("c")), db().spec
    check_service(view, None, db(), shrinking=False)
    pinned = replace(spec.task_template, placement=Placement(constraints=["node.hostname==a"]))
    with pytest.raises(FailedPrecondition, match="b does not fit"):
        check_possible(view, "data", task=pinned)
    with pytest.raises(FailedPrecondition, match="but c lacks DRBD"):
        check_possible(view, "data", node_id="c")


def test_another_replication_is_refused_with_the_command_that_converts():
    with pytest.raises(Conflict, match="convert data -o replication=async"):
        check_service(view_of(MIRRORED), None, db(""), shrinking=False)
    with pytest.raises(Conflict, match="convert data -o replication=sync -o size=2g"):
        check_service(view_of(replace(MIRRORED, sync=None)), db(""), db(), shrinking=False)


def test_a_volume_never_shrinks_but_a_service_may_keep_the_size_that_it_had():
    view = view_of(MIRRORED)
    check_service(view, db("1g"), db("1g"), shrinking=False)
    check_service(view, db("2g"), db("1g"), shrinking=True)
    with pytest.raises(InvalidArgument, match="has size=2g, and can't shrink to 1g"):
        check_service(view, db("2g"), db("1g"), shrinking=False)


def test_the_whole_size_counts_for_a_stacks_quota():
    quota = Quota(stack="shop", volume_bytes=3 * GIB)
    of_shop = Service(id="db", spec=replace(db().spec, labels={STACK: "shop"}))
    view = view_of(of_shop, replace(MIRRORED, service_name="db"))
    _check_sync_sizes(view, quota, db(), db("3g"))
    with pytest.raises(Forbidden, match="volume size: 2GiB more, 1GiB of 3GiB left"):
        _check_sync_sizes(view, quota, db(), db("4g"))
