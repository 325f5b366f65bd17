"""The steps of tasks' starts go to the managers together; all else goes at once."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from cluster.cancellation import cancel_and_wait
from cluster.objects import TaskStatus
from cluster.protocol.messages import StatusReport
from cluster.states import TaskState
from tests.fakes.clock import ManualClock, settle
from tests.unit.agent.channel import Channel
from worker.agent.reporter import GATHER, Reporter


class Reporting:
    """A reporter whose every report is acknowledged."""

    def __init__(self) -> None:
        self.clock, self.channel = ManualClock(), Channel()
        self.reporter = Reporter(self.clock)

    async def put(self, task_id: str, state: TaskState) -> list[dict[str, TaskState]]:
        self.reporter.put(task_id, TaskStatus(state=state), on_its_way=state < TaskState.RUNNING)
        return await self.sent()

    async def sent(self) -> list[dict[str, TaskState]]:
        await settle()
        reports = [each for each in self.channel.sent if isinstance(each, StatusReport)]
        self.channel.sent.clear()
        for report in reports:
            self.reporter.acknowledged(report.number)
        return [{update.task_id: update.status.state for update in each.updates} for each in reports]


@pytest.fixture
async def node() -> AsyncIterator[Reporting]:
    node = Reporting()
    running = asyncio.create_task(node.reporter.run(node.channel))
    yield node
    await cancel_and_wait(running)


async def test_the_last_task_that_runs_sends_all(node: Reporting) -> None:
    for task_id, state in (("a", TaskState.PREPARING), ("b", TaskState.STARTING), ("a", TaskState.RUNNING)):
        assert await node.put(task_id, state) == []
    assert await node.put("b", TaskState.RUNNING) == [{"a": TaskState.RUNNING, "b": TaskState.RUNNING}]


async def test_a_slow_start_is_reported_after_a_moment(node: Reporting) -> None:
    assert await node.put("a", TaskState.PREPARING) == []
    await node.clock.advance(GATHER)
    assert await node.sent() == [{"a": TaskState.PREPARING}]


@pytest.mark.parametrize(
    ("task_id", "state"), [("b", TaskState.FAILED), ("running", TaskState.RUNNING), ("c", TaskState.COMPLETE)]
)
async def test_an_end_or_a_change_of_health_waits_for_no_start(
    node: Reporting, task_id: str, state: TaskState
) -> None:
    await node.put("a", TaskState.PREPARING)
    await node.put("b", TaskState.PREPARING)
    (report,) = await node.put(task_id, state)
    assert report[task_id] is state
