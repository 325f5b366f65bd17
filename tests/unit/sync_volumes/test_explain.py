"""`explain` says why a task waits for its sync volume."""

from msgspec.structs import replace

from cluster.objects import Task, TaskStatus
from cluster.states import TaskState
from manager.explain.task import explain_task
from tests.unit.sync_volumes.managers import Managers


async def why(m, node_id, state):
    await m.end("t")
    await m.task("next", node_id)
    task = replace(m.store.view().get(Task, "next"), status=TaskStatus(state=state))
    return explain_task(m.store.view(), task, m.clock.now()).why[-1]


async def test_a_name_that_a_lost_node_holds_is_told_with_the_cure():
    m = await Managers().begin()
    await m.set("b")
    await m.put(replace(m.volume, removed=True))
    told = await why(m, "c", TaskState.PREPARING)
    assert "a removed volume data is still being deleted" in told
    assert "`docker node rm`" in told


async def test_a_copy_and_a_handover_are_told():
    assert "is being copied from" in await why(await Managers().begin(), "c", TaskState.PREPARING)
    assert "is being handed over by" in await why(await Managers().begin(), "b", TaskState.READY)


async def test_a_volume_that_is_ready_is_not_blamed():
    assert "is preparing the task" in await why(await Managers().begin(), "a", TaskState.PREPARING)
