"""Synchronous replication is refused where it can't work, and no volume changes its kind in silence."""

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, FailedPrecondition, Forbidden, InvalidArgument
from cluster.objects import Cluster, Quota, Service
from cluster.objects.formats import Format
from cluster.seams import SECOND
from cluster.spec import (
    ContainerSpec,
    DriverConfig,
    EndpointSpec,
    Mount,
    Placement,
    PortConfig,
    ServiceSpec,
    TaskSpec,
    VolumeOptions,
)
from cluster.states import NodeState
from cluster.values.stack_label import STACK
from cluster.volumes.replicated import options, options_of
from manager.allocator.ports import check_conflicts, check_ingress_ports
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


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_a_published_port_and_the_tunnels_exclude_each_other(protocol):
    cluster, ports = (
        Cluster(id="c", format=max(Format), data_path_port=4789),
        EndpointSpec(ports=[PortConfig(protocol=protocol, target_port=80, published_port=4786)]),
    )
    both = replace(db(), spec=replace(db().spec, endpoint_spec=ports))
    web = Service(id="web", spec=ServiceSpec(name="web", endpoint_spec=ports))
    with pytest.raises(FailedPrecondition, match="needs port 4786 on its nodes, which service web publishes"):
        check_service(view_of(cluster, capable("a"), capable("b"), web), None, db(), shrinking=False)
    with pytest.raises(FailedPrecondition, match="which service db publishes"):
        check_service(view_of(cluster, capable("a"), capable("b")), None, both, shrinking=False)
    check_conflicts(view_of(cluster), ports)
    with pytest.raises(InvalidArgument, match=f"Shoal itself needs 4786/{protocol}"):
        check_conflicts(view_of(cluster, MIRRORED), ports)
    with pytest.raises(InvalidArgument, match="sync volumes need it"):
        check_ingress_ports(view_of(cluster, MIRRORED), {4786})


def test_the_option_without_the_driver_is_refused():
    given = VolumeOptions(driver_config=DriverConfig(options={"replication": "sync", "size": "1g"}))
    container = ContainerSpec(mounts=[Mount(type="volume", source="data", volume_options=given)])
    local = Service(id="db", spec=ServiceSpec(name="db", task_template=TaskSpec(container_spec=container)))
    with pytest.raises(InvalidArgument, match="needs the driver shoal"):
        check_service(view_of(), None, local, shrinking=False)
    check_service(view_of(), local, local, shrinking=False)
