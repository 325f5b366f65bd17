"""An abort or an undo leads back to what the restore found. The leader is real, and volumes are strings."""

import re
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.api.restore import ResumeRequest, UndoRequest
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, ShoalError, Unavailable
from cluster.objects import DataClaim, Node, ReplicatedVolume, Secret, Service
from cluster.objects.data_claim import DataMark
from cluster.objects.restore import RestoreStep, StepKind, Write
from cluster.spec.payload import payload_bytes
from cluster.states import NodeState
from cluster.volumes.catalog import Listing, Listings, NodeVolume, Standing
from manager.local_volumes.catalog import catalog
from manager.orchestrator.jobs.job import is_undone
from manager.restores import undo_plan, way_back
from manager.restores.finished import MAX_FINISHED
from manager.restores.undoing import undoing
from manager.versions.payloads import used_by
from shoal.backup.restoring import going_back
from shoal.backup.restoring.run import write_restore
from tests.unit.deployments.live import migration, remove, service
from tests.unit.deployments.shop import secret, with_secret
from tests.unit.restores.restored_shop import EVERYONE, LAST, STACK, TODAY, VOLUMES, Cluster, finished
from tests.unit.restores.runner import DATA, change, record, set_state


@pytest.mark.parametrize("failing", ["data", "more", "shop", "fails"])
async def test_an_abort_puts_back_all_that_may_have_changed(shop: Cluster, failing: str) -> None:
    await shop.restore(*VOLUMES, STACK, LAST, failing=failing)
    outcome = await shop.restorer.abort(ResumeRequest())
    assert (outcome["Errors"], outcome["Services"], outcome["Ready"]) == ([], [], True)
    assert (shop.volumes, shop.live.images()) == (("new", "new"), TODAY)
    assert shop.seen <= {("v2", "new"), ("v1", "old")}
    assert shop.live.view.cluster().undoable_restores == ()


async def test_a_stack_that_the_restore_created_goes_and_comes_back(shop: Cluster) -> None:
    await remove(shop.live)
    await (await shop.restore(*VOLUMES, STACK)).result()
    undone = await shop.restorer.undo(UndoRequest(restore="shop"))
    assert list(shop.live.view.all(Service)) == []
    await shop.restorer.undo(UndoRequest(restore=undone["Undo"].split()[-1]))
    assert shop.live.images() == {"db": {"v1"}, "old": {"v1"}}


async def test_an_undo_leaves_a_stack_alone_that_was_deployed_anew(shop: Cluster) -> None:
    await (await shop.restore(*VOLUMES, STACK)).result()
    await remove(shop.live)
    await shop.live.deploy(service("db", "v3"))
    with pytest.raises(ShoalError) as refusal:
        await shop.restorer.undo(UndoRequest(restore="shop"))
    assert (refusal.value.status, shop.live.images()) == (FailedPrecondition.status, {"db": {"v3"}})


async def test_an_undo_has_its_secrets_after_further_releases(shop: Cluster) -> None:
    live = shop.live
    await live.deploy(with_secret("db", "v2"), **secret("before"))
    await (await shop.restore(*VOLUMES, STACK)).result()
    for number in range(3):
        await live.deploy(with_secret("db", "v3"), **secret(f"after {number}"))
        await live.run(120)
    assert (await shop.restorer.undo(UndoRequest(restore="shop")))["Errors"] == []
    assert live.images() == TODAY
    (used,) = used_by(live.view.by_name(Service, "shop_db").spec)
    assert payload_bytes(live.view.get(Secret, used).spec.data) == b"before"


async def test_an_undo_that_would_be_refused_midway_changes_nothing(shop: Cluster) -> None:
    live = shop.live
    await live.deploy(service("db", "v2", port=8080))
    await (await shop.restore(*VOLUMES, STACK)).result()
    rival = service("web", port=8080)["Spec"] | {"Name": "rival"}
    await live.api.ok("POST", "/services/create", rival)
    with pytest.raises(ShoalError) as refusal:
        await shop.restorer.undo(UndoRequest(restore="shop"))
    assert refusal.value.status == FailedPrecondition.status
    assert shop.volumes == ("old", "old")
    assert live.view.cluster().restore is None


async def test_an_abort_takes_a_stuck_undo_back(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    await (await shop.restore(*VOLUMES, STACK)).result()
    restored = shop.live.images()
    with monkeypatch.context() as broken:
        broken.setattr(going_back, "put_specs_back", AsyncMock(side_effect=Unavailable("no release")))
        assert (await shop.restorer.undo(UndoRequest(restore="shop")))["Errors"]
    assert shop.volumes == ("new", "new")
    assert (await shop.restorer.abort(ResumeRequest()))["Errors"] == []
    assert shop.volumes == ("old", "old")
    assert shop.live.images() == restored


async def test_an_undo_can_be_undone(shop: Cluster) -> None:
    await (await shop.restore(*VOLUMES, STACK)).result()
    restored, shop.disk["more"] = shop.live.images(), "written since"
    name = "shop"
    for volumes, images in [(("new", "new"), TODAY), (("old", "written since"), restored)] * 2:
        outcome = await shop.restorer.undo(UndoRequest(restore=name))
        name = outcome["Undo"].split()[-1]
        assert (outcome["Ready"], shop.volumes, shop.live.images()) == (True, volumes, images)
    assert shop.seen <= {("v2", "new"), ("v1", "old")}
    assert len(shop.live.view.cluster().undoable_restores) == 1


async def test_an_undo_also_takes_back_later_releases_and_stops_what_was_stopped(shop: Cluster) -> None:
    await shop.live.api.ok("POST", "/shoal/services/shop_db/stop")
    await (await shop.restore(*VOLUMES, STACK)).result()
    await shop.live.deploy(service("db", "v3"), service("web", "v3"), Prune=True)
    await shop.restorer.undo(UndoRequest())
    assert shop.live.images() == {"web": {"v2"}}
    assert shop.live.service("db").spec.task_template.image.startswith("v2")


async def test_an_abort_waits_for_a_node_that_is_down_or_ends_as_it_is(shop: Cluster) -> None:
    await shop.restore(*VOLUMES, failing="more")
    await set_state(shop.live, "host1", NodeState.DOWN)
    outcome = await shop.restorer.abort(ResumeRequest())
    assert (len(outcome["Errors"]), shop.volumes) == (2, ("old", "old"))
    await set_state(shop.live, "host1", NodeState.READY)
    await shop.live.run(5)
    assert shop.live.images() == {}
    outcome = await shop.restorer.resume(ResumeRequest(), ["more"])
    assert (outcome["VolumesNotPutBack"], shop.volumes) == (["more"], ("new", "old"))


async def test_what_an_abort_leaves_as_it_is_can_be_undone_later(shop: Cluster) -> None:
    await shop.restore(*VOLUMES, failing="more")
    outcome = await shop.restorer.abort(ResumeRequest(), as_is=True)
    assert (outcome["Services"], shop.volumes) == (list(EVERYONE), ("old", "old"))
    await shop.restorer.undo(UndoRequest())
    assert (shop.volumes, shop.live.images()) == (("new", "new"), TODAY)


async def test_an_undo_is_refused_without_its_copy_or_after_a_move(shop: Cluster) -> None:
    with pytest.raises(ShoalError) as nothing:
        await shop.restorer.undo(UndoRequest())
    await (await shop.restore(*VOLUMES)).result()
    await shop.live.api.put(moved := DataClaim(id="c", source="data", node_id="far", used=True))
    with pytest.raises(ShoalError, match="moved") as elsewhere:
        await shop.restorer.undo(UndoRequest())
    await shop.live.store.update(lambda tx: tx.delete(DataClaim, moved.id))
    shop.disk = {"data": "old", "more": "old"}
    await shop.report()
    with pytest.raises(ShoalError, match="data-before-") as removed:
        await shop.restorer.undo(UndoRequest())
    statuses = [each.value.status for each in (nothing, elsewhere, removed)]
    assert statuses == [NotFound.status, FailedPrecondition.status, FailedPrecondition.status]
    assert shop.live.images() == TODAY


async def test_a_replicated_volume_that_has_left_its_earlier_data_is_not_put_back(shop: Cluster) -> None:
    await shop.live.api.put(ReplicatedVolume(id="data", node_id="lost"))
    await shop.restore(*VOLUMES, failing="data")
    await change(shop.live, replace(shop.live.view.get(ReplicatedVolume, "data"), node_id="host1"))
    outcome = await shop.restorer.abort(ResumeRequest())
    assert (len(outcome["Errors"]), shop.volumes, shop.live.images()) == (1, ("old", "new"), {})


async def test_an_abort_before_any_change_lets_the_services_go_at_once(shop: Cluster) -> None:
    await write_restore(shop, "", record(*VOLUMES))
    assert undoing(shop.live.view, shop.live.view.cluster().restore).held == frozenset()
    assert (await shop.restorer.abort(ResumeRequest()))["Ready"]
    assert shop.live.images() == TODAY


async def test_a_job_is_no_longer_undone_once_its_data_is_back(shop: Cluster) -> None:
    job = migration("v2")
    await shop.live.deploy(service("db", "v2"), service("web", "v2"), job)
    await shop.restore(VOLUMES[0], VOLUMES[1], failing="more")
    name = job["Spec"]["Name"]
    assert is_undone(shop.live.view.by_name(Service, name))
    await shop.restorer.abort(ResumeRequest())
    assert not is_undone(shop.live.view.by_name(Service, name))


async def test_claims_and_host_names_go_back_to_the_node_with_the_earlier_data(shop: Cluster) -> None:
    mark = DataMark(identity="db", generation=5)
    claim = DataClaim(
        id="shop_db.1:data", service_name="shop_db", slot=1, source="data", used=True, mark=mark
    )
    await shop.live.api.put(claim := replace(claim, node_id="lost", hostname="lost"))
    await shop.restore(replace(VOLUMES[0], host_names={"shop_db.1": "rabbit"}), VOLUMES[1], failing="more")
    view = shop.live.view
    assert view.get(DataClaim, claim.id).node_id == "host1"
    assert way_back.mark_for(view, view.cluster().restore.origin, "data", "host1", 0) == (None, False)
    await shop.restorer.abort(ResumeRequest(detach=True))
    back = shop.live.view.get(DataClaim, claim.id)
    assert (back.node_id, back.mark, back.abandoned) == ("lost", mark, ())
    assert shop.live.view.cluster().host_names["shop_db.1"] == "shop-db-1"


async def test_only_the_latest_restores_are_remembered(shop: Cluster) -> None:
    for number in range(MAX_FINISHED + 1):
        shop.disk[f"v{number}"] = "new"
        await shop.restore(replace(DATA, name=f"v{number}"))
    kept = [each.origin.writes[0].volume for each in shop.live.view.cluster().undoable_restores]
    assert kept == [f"v{number + 1}" for number in range(MAX_FINISHED)]


async def test_advice_undoes_its_own_restore_and_a_bare_undo_never_guesses(shop: Cluster) -> None:
    shop.disk["bank"] = "new"
    own = await finished(shop, *VOLUMES)
    other = await finished(shop, replace(DATA, name="bank", services=()), subject="stack bank")
    with pytest.raises(ShoalError) as refusal:
        await shop.restorer.undo(UndoRequest())
    assert refusal.value.status == InvalidArgument.status
    assert re.findall(r"restore undo (\w+)", str(refusal.value)) == [other.restore, own.restore]
    await shop.restorer.undo(own)
    with pytest.raises(ShoalError) as repeated:
        await shop.restorer.undo(own)
    assert (repeated.value.status, shop.volumes, shop.disk["bank"]) == (404, ("new", "new"), "old")


@pytest.mark.parametrize("is_taken_back", [False, True])
async def test_a_stack_s_restore_is_undone_after_a_volume_s(shop: Cluster, is_taken_back: bool) -> None:
    first = await finished(shop, *VOLUMES, STACK)
    second = await finished(shop, VOLUMES[0], subject="volume data")
    if is_taken_back:
        await shop.restorer.undo(second)
    await shop.restorer.undo(first)
    assert (shop.volumes, shop.live.images()) == (("new", "new"), TODAY)
    assert len(shop.live.view.cluster().undoable_restores) == 1


async def test_an_undo_that_would_leave_a_mixture_is_refused(shop: Cluster) -> None:
    first = await finished(shop, VOLUMES[0], subject="volume data")
    await finished(shop, *VOLUMES, STACK)
    with pytest.raises(ShoalError) as refusal:
        await shop.restorer.undo(first)
    assert (refusal.value.status, shop.volumes) == (NotFound.status, ("old", "old"))


async def test_all_data_that_an_undo_needs_is_listed_as_set_aside(shop: Cluster) -> None:
    await shop.live.api.put(replace(shop.live.view.get(Node, "host1"), id="far"))
    claim = DataClaim(id="shop_db.1:data", service_name="shop_db", slot=1, source="data", used=True)
    await shop.live.api.put(replace(claim, node_id="far", hostname="far"))
    undo = await finished(shop, *VOLUMES)
    names = {"host1": list(shop.disk), "far": ["data"]}
    answers = {id: Listing(tuple(NodeVolume(name=name) for name in each)) for id, each in names.items()}
    rows = [each for each in catalog(shop.live.view, Listings(answers, {})).volumes if each.set_aside_by]
    assert {(each.status, each.set_aside_by.id) for each in rows} == {(Standing.SET_ASIDE, undo.restore)}
    places = sorted((each.set_aside_from or each.name, each.node_id) for each in rows)
    assert places == [("data", "far"), ("data", "host1"), ("more", "host1")]


async def test_an_undo_s_plan_names_a_loaded_dump_and_data_that_has_moved(shop: Cluster) -> None:
    await finished(shop, *VOLUMES, RestoreStep(kind=StepKind.EMPTY, name="shop_web", done=True))
    await shop.live.api.put(replace(shop.live.view.get(Node, "host1"), id="far"))
    cluster = shop.live.view.cluster()
    (last,) = cluster.undoable_restores
    origin = replace(last.origin, writes=(*last.origin.writes, Write(volume="other", node_id="far")))
    await change(shop.live, replace(cluster, finished_restores=(replace(last, origin=origin),)))
    await shop.live.api.put(DataClaim(id="c", source="data", node_id="far", hostname="drained-to", used=True))
    plan = undo_plan.undo_plan(shop.live.view, "shop", 0)
    assert any("drained-to" in line for line in plan.lines)
    assert any("shop_web" in line for line in plan.warnings)
