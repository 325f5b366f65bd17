"""The leader gives out a restore's steps, and has another run continue wherever one has ended."""

from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import ShoalError, Unavailable
from cluster.objects import Node
from cluster.objects.backup import Backups, BackupSettings
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.seams import SECOND
from cluster.states import NodeState, Role
from manager.problems.backups import backup_problems
from manager.restores.final_check import Result
from manager.restores.progress import Phase, is_due
from shoal.backup.restoring.dump_loader import DumpLoader
from shoal.backup.restoring.heartbeat import with_heartbeat
from shoal.backup.restoring.run import PRIVATE, write_restore
from tests.unit.backup.dump_manifests import backup
from tests.unit.deployments.live import Live, service
from tests.unit.restores.runner import DATA, Runner, change, record, set_state

MORE = replace(DATA, name="more")


def stored(live: Live) -> Restore:
    return live.view.cluster().restore


@pytest.fixture
async def runner(live: Live) -> Runner:
    await live.deploy(service("db"))
    return Runner(live)


async def test_no_step_begins_while_a_held_service_runs(live: Live, runner: Runner) -> None:
    running = []

    async def take(step, node):
        running.append(live.images())
        return await runner.take(step, node)

    run = await runner.run(record(DATA, MORE), take=take)
    assert (running, await run.result(), stored(live)) == ([{}, {}], Result(), None)
    assert live.images() == {"db": {"v1"}}


@pytest.mark.parametrize(("minutes", "is_planned"), [(4, True), (16, False)])
async def test_a_long_step_is_a_problem_only_if_no_data_moves(
    live: Live, runner: Runner, minutes: int, is_planned: bool
) -> None:
    seen = []

    async def chunks():
        for _ in range(32 // minutes):
            await live.run(60 * minutes)
            seen.extend(each.expected for each in backup_problems(live.view, live.clock.now()))
            yield b"data"

    async def take(step, node):
        async for _ in with_heartbeat(runner, chunks(), lambda: live.clock.now() / SECOND):
            pass
        return node["ID"]

    await runner.run(record(DATA), take=take)
    assert set(seen) == {is_planned}


async def test_a_request_whose_answer_is_lost_is_repeated_without_effect(live: Live, runner: Runner) -> None:
    async def take(step, node):
        runner.lost.append("advance")
        return await runner.take(step, node)

    runner.lost.append("end")
    run = await runner.run(record(DATA, MORE), take=take)
    assert await run.result() == Result()
    assert runner.taken == [("data", "host1"), ("more", "host1")]


@pytest.mark.parametrize("has_new_leader", [False, True])
async def test_only_a_change_of_the_leader_excuses_a_failure(
    live: Live, runner: Runner, has_new_leader
) -> None:
    async def take(step, node):
        live.api.manager.node_id += "2" * has_new_leader
        raise Unavailable("the connection was lost")

    run = await runner.run(record(DATA), take=take)
    assert run.phase is (Phase.INTERRUPTED if has_new_leader else Phase.STALLED)
    assert stored(live).steps[0].failed is not has_new_leader
    assert await (await runner.run(replace(stored(live), run="r2"), "r")).result() == Result()


async def test_a_node_that_a_new_leader_has_not_heard_from_is_awaited(live: Live, runner: Runner) -> None:
    call, count = runner.call, iter(range(1000))

    async def reconnecting(*request):
        if next(count) == 20:
            await set_state(live, "host1", NodeState.READY)
        return await call(*request)

    runner.call = reconnecting
    await set_state(live, "host1", NodeState.UNKNOWN)
    await runner.run(record(DATA, hosts={"": "host2"}))
    assert runner.taken == [("data", "host1")]


@pytest.fixture
async def managers(live: Live) -> None:
    for node_id in ("host1", "host2"):
        await change(live, replace(live.view.get(Node, node_id), role=Role.MANAGER))
    live.api.manager.node_id = "host2"


@pytest.mark.usefixtures("managers")
@pytest.mark.parametrize("done", [0, 1, 2])
async def test_the_leader_continues_for_a_lost_runner(live: Live, runner: Runner, done: int) -> None:
    steps = [replace(each, host="host2", done=at < done) for at, each in enumerate((DATA, MORE))]
    await write_restore(runner, "", record(*steps, runner="host1"))
    assert await runner.call("POST", f"{PRIVATE}/claim", {"NodeID": "host2"}) is None
    await set_state(live, "host1", NodeState.DOWN)
    assert await runner.call("GET", "/internal/backup/due") == "restore"
    claimed = msgspec.convert(await runner.call("POST", f"{PRIVATE}/claim", {"NodeID": "host2"}), Restore)
    with pytest.raises(ShoalError) as refusal:
        await runner.call("POST", f"{PRIVATE}/advance", {"run": "r"})
    assert refusal.value.status == 409
    assert await (await runner.run(claimed, claimed.run)).result() == Result()
    assert runner.taken == [("data", "host2"), ("more", "host2")][done:]
    assert live.images() == {"db": {"v1"}}


@pytest.mark.usefixtures("managers")
async def test_a_repository_in_a_lost_manager_s_folder_waits_for_it(live: Live, runner: Runner) -> None:
    await change(
        live, replace(live.view.cluster(), backups=Backups(settings=BackupSettings(node_id="host1")))
    )
    await write_restore(runner, "", record(DATA, runner="host1"))
    await set_state(live, "host1", NodeState.DOWN)
    assert not is_due(live.view, "host2", leads=True)
    await set_state(live, "host1", NodeState.READY)
    assert is_due(live.view, "host1", leads=False)


@pytest.mark.usefixtures("managers")
async def test_a_restore_goes_on_when_its_node_is_back_but_not_after_a_failure(
    live: Live, runner: Runner
) -> None:
    await set_state(live, "host1", NodeState.DOWN)
    run = await runner.run(record(DATA, replace(MORE, host="host2", backup=""), runner="host2"))
    assert (run.phase, run.absent, len(run.errors)) == (Phase.STALLED, {"host1"}, 1)
    assert not is_due(live.view, "host2", leads=True)
    await set_state(live, "host1", NodeState.READY)
    assert is_due(live.view, "host2", leads=True)
    await runner.run(stored(live), "r")
    assert runner.taken == [("data", "host1")]
    assert not is_due(live.view, "host2", leads=True)


async def test_a_run_does_not_write_over_what_it_has_restored(runner: Runner) -> None:
    run = await runner.run(record(replace(DATA, host="a"), replace(DATA, host="b"), hosts={"": "host1"}))
    assert runner.taken == [("data", "host1")]
    assert "would overwrite each other on host1" in run.errors[0]


async def test_a_node_that_joins_amid_a_run_is_not_called_absent(live: Live, runner: Runner) -> None:
    async def take(step, node):
        await set_state(live, "host2", NodeState.READY)
        return await runner.take(step, node)

    await set_state(live, "host2", NodeState.DOWN)
    run = await runner.run(record(replace(MORE, host="host2"), DATA), take=take)
    assert (len(runner.taken), run.absent) == (2, set())


async def test_a_load_that_can_t_begin_anew_keeps_the_stack_waiting(live: Live, runner: Runner) -> None:
    loader = {
        "Labels": {"shoal.backup.load": "psql", "shoal.backup.dump": "dump", "shoal.backup.exclude": "/d"}
    }
    mounts = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/d"}]}
    await live.deploy(service("db", Spec=loader, Container=mounts))
    empty = RestoreStep(kind=StepKind.EMPTY, name="shop_db", backup="b", done=True)
    dump = RestoreStep(kind=StepKind.DUMP, name="shop_db", backup="b", services=("web",))

    async def take(step, node):
        await DumpLoader(SimpleNamespace(proxy=runner), None, print).take(step, backup("b", "shop_db"), None)

    await runner.run(record(empty, dump), take=take)
    assert "`shoal backup dump b shop_db FILE`" in stored(live).waits
    await runner.run(stored(live), "r", take)
    assert stored(live).held == {"web"}
