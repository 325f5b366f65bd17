"""After any restore, abort or undo, a user can tell which data is live, and what each copy holds."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.api.restore import ResumeRequest, UndoRequest
from cluster.errors import Conflict, ShoalError
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.values.timestamps import rfc3339
from manager.deployments.restored.undoable import set_aside_by
from manager.problems.backups import backup_problems
from manager.restores.finished import MAX_FINISHED
from manager.scheduler.volume_locality import why_restoring
from shoal.backup.restoring import restorer
from shoal.backup.restoring.run import write_restore
from tests.support.advice import advised_command, advised_commands
from tests.unit.deployments.live import remove, service
from tests.unit.restores.restored_shop import STACK, TODAY, VOLUMES, Cluster, finished
from tests.unit.restores.runner import change, record, set_state


async def last(shop: Cluster) -> dict:
    return await shop.call("GET", "/shoal/backup/restore/last")


def on_a_manager(shop: Cluster) -> SimpleNamespace:
    return SimpleNamespace(proxy=shop, membership=lambda: SimpleNamespace(node_id="host2"))


def copies(shop: Cluster) -> list:
    """Return what is known of the copies of the volume data, the oldest first."""
    return [set_aside_by(shop.live.view, name, "host1") for name in sorted(shop.disk) if "data-" in name]


@pytest.mark.parametrize("name", ["shop", None])
async def test_a_repeated_undo_changes_nothing(shop: Cluster, name: str | None) -> None:
    await finished(shop, *VOLUMES, STACK)
    await shop.restorer.undo(UndoRequest(restore=name))
    with pytest.raises(ShoalError) as refusal:
        await shop.restorer.undo(UndoRequest(restore=name))
    assert refusal.value.status == Conflict.status
    assert shop.volumes == ("new", "new")
    await shop.restorer.undo(UndoRequest(restore=advised_command(str(refusal.value)).split()[-1]))
    assert shop.volumes == ("old", "old")


async def test_the_status_follows_each_undo_that_it_advises(shop: Cluster) -> None:
    assert await last(shop) is None
    await finished(shop, *VOLUMES)
    seen = []
    for _ in range(4):
        shown = await last(shop)
        seen.append((shown["Outcome"], shop.disk["data"]))
        assert shown["Title"] == record(subject="stack shop").title
        assert shown["Errors"] == []
        await shop.restorer.undo(UndoRequest(restore=shown["Undo"].split()[-1]))
    assert seen == [("completed", "old"), ("undone", "new"), ("redone", "old"), ("undone", "new")]


@pytest.mark.parametrize(("as_is", "outcome"), [(False, "aborted"), (True, "left unfinished")])
async def test_an_abort_is_not_taken_for_the_restore_before(shop: Cluster, as_is: bool, outcome: str) -> None:
    await finished(shop, *VOLUMES)
    await shop.restore(*VOLUMES, failing="more")
    await shop.restorer.abort(ResumeRequest(), as_is=as_is)
    shown = await last(shop)
    assert shown["Outcome"] == outcome
    assert ("Undo" in shown) is as_is
    assert ("Active" in shown) is not as_is


async def test_an_aborted_undo_is_no_aborted_restore(shop: Cluster) -> None:
    undo = await finished(shop, *VOLUMES)
    plan = await restorer.reversal.plan_undo(shop, "shop")
    await write_restore(shop, "", replace(plan.restore, run="died"))
    await shop.restorer.abort(ResumeRequest())
    shown = await last(shop)
    assert (shown["Title"].split()[1], shown["Outcome"]) == ("undo", "aborted")
    await shop.restorer.undo(undo)
    assert shop.volumes == ("new", "new")


async def test_the_node_that_a_running_step_needs_is_named(shop: Cluster) -> None:
    await write_restore(shop, "", record(*VOLUMES, runner="host2"))
    assert "AwaitedNodes" not in await restorer.status(on_a_manager(shop))
    await set_state(shop.live, "host1", NodeState.DOWN)
    assert (await restorer.status(on_a_manager(shop)))["AwaitedNodes"] == ["host1"]


async def test_an_abort_that_waits_for_a_node_needs_only_that_node(shop: Cluster) -> None:
    await shop.restore(*VOLUMES, failing="more")
    await set_state(shop.live, "host1", NodeState.DOWN)
    manager = restorer.Restorer(on_a_manager(shop), lambda _: None)
    assert (await manager.abort(ResumeRequest()))["Continues"]
    assert (await restorer.status(on_a_manager(shop)))["Continues"]
    (problem,) = backup_problems(shop.live.view, shop.live.clock.now())
    assert advised_commands(problem.advice) == ["shoal restore status"]
    await set_state(shop.live, "host1", NodeState.READY)
    await manager.take_over("host2")
    assert shop.volumes == ("new", "new")


async def test_one_command_ends_an_abort_whose_node_is_lost(shop: Cluster) -> None:
    await shop.restore(*VOLUMES, failing="more")
    await set_state(shop.live, "host1", NodeState.DOWN)
    errors = (await shop.restorer.abort(ResumeRequest()))["Errors"]
    without = advised_command(" ".join(errors), "--without").split()[4::2]
    await shop.restorer.resume(ResumeRequest(detach=True), without)
    assert (await last(shop))["Skipped"] == ["data", "more"]


@pytest.mark.parametrize(("upgrade", "word"), [("", "restore"), ("step", "upgrade")])
async def test_work_that_goes_on_is_named_and_needs_no_resume(shop: Cluster, upgrade: str, word: str) -> None:
    await change(shop.live, replace(shop.live.view.cluster(), restore=record(*VOLUMES, upgrade=upgrade)))
    view = shop.live.view
    (problem,) = backup_problems(view, view.cluster().updated_at)
    assert problem.text.split()[1] == word
    assert advised_commands(problem.advice) == ["shoal restore status"]
    assert ("backup" in why_restoring(view)) is not bool(upgrade)


async def test_an_abort_s_copy_has_the_abort_s_date_and_name(shop: Cluster) -> None:
    await shop.restore(*VOLUMES, failing="more")
    await shop.live.run(60)
    aborted = shop.live.clock.now()
    await shop.restorer.abort(ResumeRequest())
    (copy,) = copies(shop)
    assert rfc3339(aborted - SECOND) <= copy.time
    assert copy.title.split()[1] == "abort"


async def test_the_stack_s_own_data_is_recognised_after_many_drills(shop: Cluster) -> None:
    await shop.drill(VOLUMES[0])
    (own,) = copies(shop)
    for _ in range(MAX_FINISHED + 1):
        await shop.drill(VOLUMES[0])
    first, latest = copies(shop)
    assert first == replace(own, id="")
    assert latest.title != own.title
    assert len(shop.live.view.cluster().finished_restores) <= 3


@pytest.mark.parametrize("is_removed_first", [False, True])
async def test_an_undo_names_the_services_that_are_gone(shop: Cluster, is_removed_first: bool) -> None:
    shop.saved = shop.live.view
    if is_removed_first:
        await remove(shop.live)
    steps = (replace(each, services=("shop_db", "shop_web")) for each in (*VOLUMES, STACK))
    undo = await finished(shop, *steps)
    if not is_removed_first:
        await remove(shop.live)
    assert (await shop.restorer.undo(undo))["RemovedServices"] == ["shop_db", "shop_web"]
    await shop.live.deploy(service("db", "v2"), service("web", "v2"))
    assert (shop.volumes, shop.live.images()) == (("new", "new"), TODAY)


async def test_nobody_misses_a_service_that_only_the_backup_has(shop: Cluster) -> None:
    undo = await finished(shop, *VOLUMES, STACK)
    assert (await shop.restorer.undo(undo))["RemovedServices"] == []
