"""The managers' part of `shoal volume` for local volumes: the catalog, refusals, and claims that follow."""

from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects import (
    ContainerStatus,
    DataClaim,
    Node,
    NodeDescription,
    NodeStatus,
    Service,
    Task,
    TaskStatus,
)
from cluster.objects.data_claim import DataMark, claim_id
from cluster.objects.data_move import DataMove, MovePhase
from cluster.objects.node import FilelessVolume
from cluster.rbac import CALLER, Caller, UserRole
from cluster.spec import ContainerSpec, DriverConfig, Mount, ServiceSpec, TaskSpec, VolumeOptions
from cluster.states import Availability, NodeState, TaskState
from cluster.values.stack_label import STACK
from cluster.volumes.catalog import Listing, Listings, LocalChange, LocalVolume, NodeVolume
from cluster.volumes.image_volumes import MARK
from manager.data.location import locations
from manager.failover.delay import REPLICATED_VOLUME_DELAY, failover_delay
from manager.local_volumes.by_hand import claimed, follow, permit
from manager.local_volumes.catalog import catalog
from manager.orchestrator.give_up import give_up
from manager.store import Transaction, View
from tests.unit.api.manager import Api

NAME = "shop_data"


def node(number: int, *volumes: str, state: NodeState = NodeState.READY) -> Node:
    description = NodeDescription(hostname=f"host{number}", local_volumes=dict.fromkeys(volumes, 50))
    return Node(id=f"n{number}", description=description, status=NodeStatus(state=state))


def service(name: str = "shop_db", *, external: bool = False) -> Service:
    stack = {STACK: name.partition("_")[0]}
    options = VolumeOptions(labels={} if external else stack)
    mount = Mount(type="volume", source=NAME, target="/d", volume_options=options)
    template = TaskSpec(container_spec=ContainerSpec(image="db", mounts=[mount]))
    labels = {**stack, "shoal.data.guard": "true"}
    return Service(id=name, spec=ServiceSpec(name=name, labels=labels, task_template=template))


def task(node_id: str, slot: int = 1, of: Service | None = None) -> Task:
    of = of or service()
    return Task(
        id=f"{of.id}{slot}",
        service_id=of.id,
        service_name=of.spec.name,
        service_labels=of.spec.labels or {},
        spec=of.spec.task_template,
        slot=slot,
        node_id=node_id,
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=TaskState.RUNNING if node_id else TaskState.PENDING),
    )


def claim(node_id: str, slot: int = 1, source: str = NAME, **more: Any) -> DataClaim:
    return DataClaim(
        id=claim_id("shop_db", slot, source),
        service_name="shop_db",
        slot=slot,
        source=source,
        stack="shop",
        node_id=node_id,
        hostname=f"host{node_id[1:]}",
        **more,
    )


def world(*objects: Any) -> Transaction:
    view = Transaction(View.empty())
    for each in objects:
        view.create(each)
    return view


def rows(view: View, stacks: tuple[str, ...] = (), **nodes: list[NodeVolume]) -> list[LocalVolume]:
    listings = Listings({id: Listing(tuple(each)) for id, each in nodes.items()}, {})
    return list(catalog(view, listings, stacks).volumes)


def places(view: View) -> list[str]:
    return [each.node_id for each in locations(view, task(""))]


def test_the_catalog_says_how_each_volume_stands() -> None:
    claims = claim("n1", abandoned=("n2",)), claim("n1", source="/srv/db"), claim("n2", source="lost")
    view = world(node(1), node(2), node(3, "far", state=NodeState.DOWN), service(), task("n1"), *claims)
    view.create(claim("n9", source="gone"))
    aside, solo = f"{NAME}-moved-20260102-120000-0000", ("solo",)
    others = [NodeVolume(name=NAME), NodeVolume(name=aside), NodeVolume(name="idle")]
    others += [NodeVolume(name="plain", containers=solo, writers=solo)]
    listed = rows(view, n1=[NodeVolume(name=NAME, size=9)], n2=others)
    assert [(each.name, each.node, each.status, each.unreached, each.writers) for each in listed] == [
        ("/srv/db", "host1", "unused", "", ()),
        ("far", "host3", "unused", "node down", ()),
        ("gone", "host9", "unused", "node removed", ()),
        ("idle", "host2", "unused", "", ()),
        ("lost", "host2", "missing", "", ()),
        ("plain", "host2", "ok", "", solo),
        (NAME, "host1", "ok", "", ("shop_db.1.shop_db1",)),
        (NAME, "host2", "given up", "", ()),
        (aside, "host2", "set aside", "", ()),
    ]


def test_an_anonymous_volume_has_its_task_as_writer() -> None:
    status = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id="c1"))
    view = world(node(1), service(), replace(task("n1"), status=status))
    (row,) = rows(view, n1=[NodeVolume(name="0" * 64, running=("c1",))])
    assert (row.status, row.services, row.writers) == ("ok", ("shop_db",), ("shop_db.1.shop_db1",))


def test_a_node_lists_more_volumes_than_its_description_names() -> None:
    assert len(rows(world(node(1)), n1=[NodeVolume(name=f"v{each}") for each in range(300)])) == 300


def test_a_silent_node_is_named() -> None:
    listings = Listings({"n1": Listing((NodeVolume(name="aa"),))}, {"n2": "it does not answer"})
    listed = catalog(world(node(1), node(2, "bb")), listings)
    assert [(each.name, each.unreached) for each in listed.volumes] == [
        ("aa", ""),
        ("bb", "it does not answer"),
    ]
    assert "host2: it does not answer" in listed.warnings[0]


def test_a_team_sees_only_its_own_volumes_and_services() -> None:
    reader = service("bank_report", external=True)
    view = world(node(1), service(), reader, task("n1"), task("n1", of=reader))
    volumes = [
        NodeVolume(name=NAME, stack="shop", containers=("c",), writers=("c",)),
        NodeVolume(name="other"),
    ]
    (own,) = rows(view, ("shop",), n1=volumes)
    assert (own.services, own.writers, own.containers) == (("shop_db",), ("shop_db.1.shop_db1",), ())
    assert rows(view, ("blog",), n1=volumes) == []


@pytest.mark.parametrize(("external", "owner"), [(False, "shop"), (True, "")])
def test_an_external_volume_is_no_stack_s_whatever_its_label(external: bool, owner: str) -> None:
    (row,) = rows(world(node(1), service(external=external)), n1=[NodeVolume(name=NAME, stack="shop")])
    assert row.stack == owner


def test_a_volume_stays_its_stack_s_when_another_borrows_it() -> None:
    view = world(node(1), service(), service("bank_report", external=True))
    (row,) = rows(view, n1=[NodeVolume(name=NAME, stack="shop")])
    assert (row.stack, row.mounted_by) == ("shop", ("bank_report", "shop_db"))
    (row,) = rows(view, ("shop",), n1=[NodeVolume(name=NAME, stack="shop")])
    assert row.mounted_by == ("shop_db",)


@pytest.mark.parametrize("remove", [False, True])
@pytest.mark.parametrize(("at", "why"), [("n1", "is in use by task"), ("", "is about to be used by task")])
def test_data_that_a_task_uses_or_would_use_is_refused(remove: bool, at: str, why: str) -> None:
    view = world(node(1, NAME), service(), task(at), claim("n1"))
    with pytest.raises(Conflict, match=why):
        permit(view, LocalChange(name=NAME, node_id="n1", remove=remove, force=True), 0)


def test_a_service_s_data_is_removed_only_by_force_and_then_holds_no_task() -> None:
    view = world(node(1), node(2), service(), claim("n1"))
    change = LocalChange(name=NAME, node_id="n1", remove=True)
    with pytest.raises(Conflict, match="has the data of service shop_db"):
        permit(view, change, 0)
    permit(view, replace(change, force=True), 0)
    assert places(view) == ["n1"]
    follow(view, change)
    assert (places(view), list(view.all(DataClaim))) == ([], [])


def test_a_copy_that_was_given_up_is_removed_while_the_service_runs_elsewhere() -> None:
    view = world(node(1), node(2, NAME), service(), task("n1"), claim("n1", abandoned=("n2",)))
    change = LocalChange(name=NAME, node_id="n2", remove=True)
    permit(view, change, 0)
    follow(view, change)
    assert [(each.node_id, each.abandoned) for each in view.all(DataClaim)] == [("n1", ())]


@pytest.mark.parametrize("old", [[node(1, NAME)], [], [node(1, NAME, state=NodeState.DOWN)]])
def test_the_service_starts_where_its_volume_is_imported(old: list[Node]) -> None:
    view = world(*old, node(2), service(), claim("n1"))
    change = LocalChange(name=NAME, node_id="n2")
    if old and old[0].status.state is NodeState.DOWN:
        with pytest.raises(Conflict, match="host1 is unreachable, but may still be running"):
            permit(view, change, 0)
        change = replace(change, force=True)
    allowed = permit(view, change, 7)
    assert (allowed.labels, allowed.used_at) == ({STACK: "shop"}, 51 if old else 7)
    follow(view, change)
    assert places(view) == ["n2"]


def test_a_volume_is_not_changed_while_it_moves() -> None:
    move = DataMove(id="m", phase=MovePhase.FINISHING, source_id="n1", target_id="n2", sources=(NAME,))
    with pytest.raises(Conflict, match="is moving to host2"):
        permit(world(node(1, NAME), node(2), move), LocalChange(name=NAME, node_id="n1"), 0)


def test_no_import_goes_beside_the_volume_that_a_task_uses() -> None:
    view = world(node(1, NAME), node(2), service(), task("n1"), claim("n1"))
    with pytest.raises(Conflict, match="on host1 is in use by task"):
        permit(view, LocalChange(name=NAME, node_id="n2", force=True), 0)


def test_of_several_nodes_volumes_an_import_replaces_only_the_lost_one() -> None:
    change = LocalChange(name=NAME, node_id="n3")
    with pytest.raises(Conflict, match="host1, host2 each have their own"):
        permit(world(node(1), node(2), node(3), service(), claim("n1"), claim("n2", 2)), change, 0)
    view = world(node(1), node(3), service(), task("n1"), task("", 2), claim("n1"), claim("n2", 2))
    permit(view, change, 0)
    follow(view, change)
    assert {each.slot: each.node_id for each in view.all(DataClaim)} == {1: "n1", 2: "n3"}


@pytest.mark.parametrize(
    ("who", "remove", "status"),
    [
        (Caller("olga", UserRole.OPERATOR), True, 200),
        (Caller("olga", UserRole.OPERATOR), False, 403),
        (Caller("ann", UserRole.DEPLOYER, ("shop",)), True, 403),
    ],
)
async def test_changes_take_the_roles_that_replicated_volumes_take(
    api: Api, who: Caller, remove: bool, status: int
) -> None:
    change = msgspec.to_builtins(LocalChange(name=NAME, node_id="founder", remove=remove))
    assert (await api("POST", "/shoal/local-volumes/permit", change, **{CALLER: who.header()}))[0] == status


async def test_a_listing_writes_nothing_and_is_cut_to_the_caller_s_stacks(api: Api) -> None:
    volumes = NodeVolume(name=NAME, stack="shop", size=9), NodeVolume(name="other")
    listings = msgspec.to_builtins(Listings({"founder": Listing(volumes)}, {}))
    index, ann = api.index, {CALLER: Caller("ann", UserRole.VIEWER, ("shop",)).header()}
    listed = await api.ok("POST", "/shoal/local-volumes/catalog", listings, **ann)
    assert ([(each["Name"], each["Size"]) for each in listed["Volumes"]], api.index) == ([(NAME, 9)], index)


def described(of: Node, **fields: Any) -> Node:
    return replace(of, description=replace(of.description, **fields))


def test_only_data_that_is_known_to_be_spare_is_unused_or_pruned() -> None:
    mark, moved = DataMark(identity="a", generation=5, used_at=9), f"{NAME}-moved-20260102-120000-0000"
    holder = described(node(1, NAME), data_marks={NAME: mark})

    def standing(name: str, *objects: Any) -> tuple[str, bool]:
        view = world(*objects)
        (row,) = (each for each in rows(view, n1=[NodeVolume(name=name)]) if each.node_id == "n1")
        return row.status, name in (claimed(view, "n1").prunable or ())

    assert standing(NAME, holder) == ("newest", False)  # restored managers know no service of it
    assert standing(NAME, holder, claim("n1", mark=mark)) == ("unused", True)  # its service was removed
    without_mount = replace(service(), spec=ServiceSpec(name="shop_db"))
    assert standing(NAME, holder, claim("n1", mark=mark), without_mount) == ("given up", False)
    rival = described(node(2, NAME), data_marks={NAME: replace(mark, generation=7)})
    assert standing(NAME, holder, rival) == ("diverged", False)
    assert standing(moved, node(1, moved), node(2, NAME)) == ("set aside", True)
    for lost in (node(2), node(2, NAME, state=NodeState.DOWN), described(node(2), local_volumes={NAME: 99})):
        assert standing(moved, node(1, moved), lost) == ("newest", False)
    later = moved.replace("0102", "0103")
    assert standing(moved, node(1, moved, later)) == ("set aside", False)
    assert standing(later, node(1, moved, later)) == ("newest", False)
    misdated = described(node(1, moved, later), data_marks={moved: replace(mark, generation=10), later: mark})
    assert [standing(each, misdated) for each in (moved, later)] == [("newest", False), ("set aside", False)]
    assert standing(moved, node(1, moved, state=NodeState.DOWN)) == ("set aside", False)
    imported = described(rival, local_volumes={NAME: 99})
    assert standing(moved, described(node(1, moved), data_marks={moved: mark}), imported) == (
        "set aside",
        False,
    )
    stopped = service(), claim("n1", mark=mark, used=True)
    assert standing(NAME, holder, *stopped) == ("ok", False)
    assert standing(NAME, described(holder, data_marks={}), *stopped) == ("missing", False)  # a swapped disk


@pytest.mark.parametrize(
    ("state", "found", "holds"),
    [
        ("down", FilelessVolume(settled=True), False),
        ("down", None, True),
        ("down", FilelessVolume(), True),
        ("down", FilelessVolume(used_at=-1, settled=True, idle=True), True),  # a task has run since
        ("shut down", FilelessVolume(settled=True), True),
        ("shut down", FilelessVolume(settled=True, idle=True), False),
        ("paused", FilelessVolume(settled=True), True),
        ("paused", FilelessVolume(settled=True, idle=True), False),
    ],
)
def test_an_image_s_volume_without_files(state: str, found: FilelessVolume | None, holds: bool) -> None:
    home = node(1, NAME, state=NodeState.READY if state == "paused" else NodeState.DOWN)
    home = described(home, fileless_volumes={NAME: found} if found else {}, stopping=state == "shut down")
    if state == "paused":
        home = replace(home, spec=replace(home.spec, availability=Availability.PAUSE))
    assert places(world(home, node(2), service(), task("n1"), claim("n1", used=True))) == ["n1"] * holds


@pytest.mark.parametrize("has_files", [False, True])
def test_a_task_follows_its_failover_unless_its_image_s_volume_has_files(has_files: bool) -> None:
    of_image, copied = (
        VolumeOptions(labels={MARK: "true"}),
        VolumeOptions(driver_config=DriverConfig(name="shoal")),
    )
    mounts = [
        Mount(type="volume", source="shop_db.c.{{.Task.Slot}}", target="/c", volume_options=of_image),
        Mount(type="volume", source=NAME, target="/d", volume_options=copied),
    ]
    spec = replace(service().spec, task_template=TaskSpec(container_spec=ContainerSpec(mounts=mounts)))
    db, found = replace(service(), spec=spec), {"shop_db.c.1": FilelessVolume(settled=True)}
    lost = described(node(1, *found, state=NodeState.DOWN), fileless_volumes={} if has_files else found)
    assert (failover_delay(spec, "n1", [("n1", lost)]) == REPLICATED_VOLUME_DELAY) != has_files
    view = world(lost, db, task("n1", of=db))  # the replicated volume has left the node
    assert bool(give_up(view, db, {"n1": 0}, Mock(), 0).steps) != has_files


def test_a_rejoined_machine_s_volume_is_listed_once() -> None:
    old = replace(node(1, NAME), status=NodeStatus(state=NodeState.DOWN, address="192.0.2.1"))
    new = replace(old, id="n2", status=replace(old.status, state=NodeState.READY))
    assert [each.node_id for each in rows(world(old, new), n2=[NodeVolume(name=NAME)])] == ["n2"]
