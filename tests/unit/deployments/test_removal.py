"""The leader removes a stack, and the nodes delete its volumes: at once, or when they are back."""

import pytest
from msgspec.structs import replace

from cluster.objects import (
    AuditRecord,
    ClusterImage,
    DataClaim,
    Deployment,
    DeploymentStep,
    Network,
    ReplicatedVolume,
    Service,
    Stack,
    StackRemoval,
    Task,
)
from cluster.rbac import CALLER, Caller, UserRole
from cluster.states import NodeState
from cluster.values.stack_label import STACK
from cluster.volumes.catalog import Leftovers, Listing, Listings, NodeVolume
from manager.api.monitoring.events import EVENT_LOG
from manager.data.hold import HoldKind
from manager.local_volumes.catalog import catalog
from manager.removals import nodes
from tests.support.holds import held_by
from tests.unit.deployments.live import PATH, REMOVAL, Json, Live, remove, service
from tests.unit.deployments.stack_data import DATA, change, db, mount


def fates(removal: Json) -> dict[str, str]:
    return {each["Name"]: each["Why"] or each["Fate"] for each in removal["Objects"]}


def running_on(live: Live) -> list[str]:
    return [each.node_id for each in live.view.tasks_of_service(live.service("db").id) if each.running]


async def test_a_deployer_leaves_nothing_of_its_stack(live: Live) -> None:
    await live.deploy(
        db(), service("web", Spec={"Labels": {"shoal.depends-on": "db"}}), Networks=[{"Name": "shop_net"}]
    )
    await live.api.ok("POST", "/shoal/stacks/shop/variables", {"Set": {"A": "1"}})
    await live.api.put(
        ClusterImage(id="built", stack="shop", published_at=live.clock.now()),
        ClusterImage(id="theirs", stack="bank", published_at=live.clock.now()),
        ReplicatedVolume(id="shop_copied", labels=((STACK, "shop"),)),
    )
    live.volumes = {"host1": [DATA], "host2": [DATA, NodeVolume(name="bank_data", stack="bank")]}
    removal = await remove(live, Volumes=True, Variables=True)
    await live.run(1)
    assert (fates(removal), removal["Nodes"]) == ({"shop_data": "deleted", "shop_copied": "deleted"}, {})
    assert [each.name for volumes in live.volumes.values() for each in volumes] == ["bank_data"]
    view = live.view
    assert not any(map(view.count, (Service, Task, DataClaim, Deployment, DeploymentStep, Stack)))
    assert not view.of_stack(Network, "shop")
    assert [each.id for each in view.all(ClusterImage)] == ["theirs"]
    assert all(each.removed for each in view.all(ReplicatedVolume))
    records = [
        (r.name, *r.differences) for r in view.all(AuditRecord) if (r.user, r.action) == ("ci", "remove")
    ]
    assert {
        ("shop", "with its volumes"),
        ("shop_db",),
        ("shop_copied", "deleted with its stack"),
        ("shop_data", "deleted on host1 with its stack"),
        ("shop_data", "deleted on host2 with its stack"),
    } <= set(records)
    log = live.api.client.app[EVENT_LOG]
    events = [(each.kind, each.action, each.name) async for each in log.read(0, False)]
    assert events.count(("stack", "remove", "shop")) == 1
    assert events.count(("volume", "destroy", "shop_data")) == 2
    await live.clock.advance(700 * 10**9)
    assert not live.view.count(StackRemoval)


async def test_a_service_outlives_the_tasks_that_depend_on_it(live: Live) -> None:
    await live.deploy(db(), service("web", Spec={"Labels": {"shoal.depends-on": "db"}}))
    live.silent = {"host1", "host2"}
    await live.api.ok("POST", REMOVAL, {})
    await live.run(3)
    assert [each.spec.name for each in live.view.all(Service)] == ["shop_db"]
    live.silent = set()
    await live.run(3)
    assert not live.view.count(Service)


async def test_without_volumes_the_data_and_the_releases_stay(live: Live) -> None:
    await live.deploy(db())
    live.volumes = {"host1": [DATA]}
    await remove(live)
    await live.run(2)
    assert live.volumes == {"host1": [DATA]}
    assert [live.view.count(kind) for kind in (Service, DataClaim, Deployment)] == [0, 1, 1]


async def test_what_is_not_only_the_stack_s_stays(live: Live) -> None:
    await live.deploy(db(mount("shop_external", "")), Networks=[{"Name": "shop_net"}])
    template = {"ContainerSpec": {"Image": "v1", "Mounts": [mount("shop_lent", "")]}}
    await live.api.service("report", TaskTemplate=template | {"Networks": [{"Target": "shop_net"}]})
    names = (
        "shop_external",
        "shop_lent",
        "shop_a-before-20260102-120000-0000",
        "shop_a-moved-20260102-120000-0000",
    )
    live.volumes = {
        "host1": [
            *(NodeVolume(name=name, stack="shop") for name in names),
            replace(DATA, containers=("psql",)),
        ]
    }
    assert fates(await remove(live, Volumes=True)) == {
        "shop_net": nodes.IN_USE,
        "shop_external": "external",
        "shop_lent": nodes.IN_USE,
        "shop_data": nodes.IN_USE,
        names[2]: "it has data that was set aside",
        names[3]: "deleted",
    }


@pytest.mark.parametrize("removed_before", [False, True])
async def test_the_volumes_listed_as_a_stack_s_are_those_that_go(live: Live, removed_before: bool) -> None:
    await live.deploy(db(mount("shop_imported"), mount("shop_external", ""), mount("bank_data")))
    volumes = [
        DATA,
        NodeVolume(name="shop_unused", stack="shop"),
        NodeVolume(name="shop_imported"),
        NodeVolume(name="shop_external", stack="shop"),
        NodeVolume(name="bank_data", stack="bank"),
    ]
    live.volumes = {"host1": list(volumes), "host2": []}
    if removed_before:
        await remove(live)
    listings = Listings({id: Listing(tuple(has)) for id, has in live.volumes.items()}, {})
    rows = catalog(live.view, listings).volumes
    listed = {each.name for each in rows if (each.stack, each.node_id) == ("shop", "host1")}
    await remove(live, Volumes=True)
    gone = {each.name for each in volumes if each not in live.volumes["host1"]}
    assert listed == gone == {"shop_data", "shop_unused"}


async def test_a_replicated_volume_without_the_label_is_not_the_stack_s(live: Live) -> None:
    await live.deploy(db())
    await live.api.put(ReplicatedVolume(id="shop_data", node_id="host1"))
    assert (await live.api.ok("GET", "/shoal/volumes/shop_data"))["Stack"] == ""
    await remove(live, Volumes=True)
    assert [each.removed for each in live.view.all(ReplicatedVolume)] == [False]


@pytest.mark.parametrize("pinned", [False, True])
async def test_a_stack_that_is_made_anew_never_meets_the_data_of_a_node_that_was_down(
    live: Live, pinned: bool
) -> None:
    await live.deploy(db())
    (old,) = running_on(live)
    live.volumes, live.silent = {old: [DATA]}, {old}
    await change(live, old, NodeState.DOWN, local_volumes={"shop_data": 1})
    assert (await remove(live, Volumes=True))["Nodes"] == {old: "it is down"}
    await live.elect()
    placement = {"Constraints": [f"node.hostname=={old}"] * pinned}
    await live.post(db(Template={"Placement": placement}))
    await live.run(20)
    assert running_on(live) == ([] if pinned else list({"host1", "host2"} - {old}))
    await change(live, old, local_volumes={"shop_data": 1})
    await live.run(5)
    assert old not in [each.node_id for each in live.view.tasks_of_service(live.service("db").id)]
    assert held_by(live.view, "shop_db") == ({HoldKind.UNCLEARED} if pinned else set())
    failure = Leftovers("shop", (DATA,), errors={"shop_data": "its disk is read-only"})
    await live.store.update(lambda tx: nodes.record(tx, old, failure, live.api.manager.rng))
    advice = " ".join((await live.api.ok("GET", "/shoal/services/shop_db/explain"))["Advice"])
    assert (f"node {old} from deleting volume shop_data (its disk is read-only)" in advice) == pinned
    live.silent = set()
    await live.run(20)
    assert live.volumes[old] == []
    assert [each == old for each in running_on(live)] == [pinned]


async def test_a_late_order_spares_what_was_used_since_and_a_failure_keeps_the_node_barred(
    live: Live,
) -> None:
    await live.deploy(db())
    live.silent = {"host2"}
    await change(live, "host2", NodeState.DOWN, local_volumes={"shop_data": 1, "shop_stuck": 1})
    await remove(live, Volumes=True)
    await change(live, "host2")
    stuck = replace(DATA, name="shop_stuck")
    report = Leftovers(
        "shop", (DATA, stuck), {"shop_data": live.clock.now() + 1}, {"shop_stuck": "its disk fails"}
    )
    doomed = await live.store.update(lambda tx: nodes.record(tx, "host2", report, live.api.manager.rng))
    assert doomed.names == ("shop_stuck",)
    assert (await live.api.ok("GET", REMOVAL))["Nodes"] == {"host2": "its disk fails"}
    unasked = await live.store.update(lambda tx: nodes.record(tx, "host1", report, live.api.manager.rng))
    assert unasked.names == ()


async def test_a_last_use_in_the_future_does_not_keep_a_volume(live: Live) -> None:
    await live.deploy(db())
    live.silent = {"host2"}
    await change(live, "host2", local_volumes={"shop_data": 1})
    await live.api.ok("POST", REMOVAL, {"Volumes": True})
    await live.run(5)
    now = live.clock.now()
    report = Leftovers("shop", (DATA,), {"shop_data": 2 * now})
    doomed = await live.store.update(lambda tx: nodes.record(tx, "host2", report, live.api.manager.rng, now))
    assert doomed.names == ("shop_data",)


async def test_a_removal_cancels_a_deployment_and_holds_off_the_next(live: Live) -> None:
    await live.post(service("web", "deaf", port=8080))
    await live.run(2)
    await live.depose()
    await live.api.ok("POST", REMOVAL, {})
    status, answer = await live.api("POST", PATH, {"Services": [service("web")]})
    assert status == 409
    assert "is being removed" in answer["message"]
    await live.elect()
    await live.run(3)
    assert not live.view.count(Service)
    assert (await live.api.ok("GET", f"{PATH}/1"))["Status"] == "cancelled"


async def test_it_takes_a_deployer_of_that_stack(live: Live) -> None:
    for who in (Caller("bob", UserRole.DEPLOYER, ("bank",)), Caller("eve", UserRole.VIEWER)):
        assert (await live.api("POST", REMOVAL, {"Volumes": True}, **{CALLER: who.header()}))[0] == 403
    assert (await live.api("POST", REMOVAL, {"Variables": True}))[0] == 400
    assert not live.view.count(StackRemoval)


async def test_a_node_that_returns_deletes_only_what_was_named(live: Live) -> None:
    await live.deploy(db())
    await live.api.put(ReplicatedVolume(id="shop_copied", labels=((STACK, "shop"),)))
    await change(live, "host2", NodeState.DOWN, local_volumes={"shop_data": 1, "shop_remade": 1})
    only = {"host1": ["shop_unknown"], "host2": ["shop_data", "shop_remade", "shop_adopted"]}
    await remove(live, Volumes=True, OnlyVolumes=only)
    remade = replace(DATA, name="shop_remade", created_at=live.clock.now() + 1)
    await live.run(1)
    await remove(live, Volumes=True, OnlyVolumes={})  # this one neither widens nor forgets the first
    await live.deploy(db(mount("shop_adopted", "")))
    others = ("shop_unknown", "shop_adopted", "shop_data-moved-20260102-120000-0000")
    staying = [remade, *(replace(DATA, name=name, created_at=1) for name in others)]
    live.volumes["host2"] = [DATA, *staying]
    await change(live, "host2")
    await live.run(2)
    assert live.volumes["host2"] == staying
    assert [each.removed for each in live.view.all(ReplicatedVolume)] == [False]


async def test_a_named_volume_goes_although_it_has_just_moved(live: Live) -> None:
    await live.deploy(db())
    await change(live, "host1", local_volumes={"shop_data": 7})
    moved = replace(DATA, created_at=7)
    live.volumes = {"host1": [replace(moved, name="shop_data-moved-20260102-120000-0000")], "host2": [moved]}
    await remove(live, Volumes=True, OnlyVolumes={"host1": ["shop_data"]})
    assert live.volumes == {"host1": [], "host2": []}


async def test_without_a_list_a_node_that_returns_deletes_only_what_was_known(live: Live) -> None:
    await live.deploy(db())
    await change(live, "host2", NodeState.DOWN, local_volumes={"shop_data": 1})
    await remove(live, Volumes=True)
    live.volumes["host2"] = [DATA, unknown := replace(DATA, name="shop_unknown")]
    await change(live, "host2")
    await live.run(2)
    assert live.volumes["host2"] == [unknown]
