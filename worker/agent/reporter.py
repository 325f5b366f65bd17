"""The agent sends each task's newest status to the leader in batches, and resends in a new session."""

import asyncio

from cluster.cancellation import cancel_and_wait
from cluster.objects import TaskStatus
from cluster.protocol.messages import StatusReport, TaskStatusUpdate
from cluster.seams import MILLISECOND, Clock
from cluster.states import TaskState
from worker.agent.find_leader import Channel

GATHER = 50 * MILLISECOND
"""While tasks start, their progress waits so long for more: each report is a Raft entry."""


class Reporter:
    """The reporter holds statuses until the leader acknowledges them. One report is in flight at a time."""

    def __init__(self, clock: Clock | None = None) -> None:
        """Without a clock nothing waits."""
        self._clock = clock
        self._starting: set[str] = set()
        self._due = asyncio.Event()
        self._pending: dict[str, TaskStatus] = {}
        self._sent: dict[str, TaskStatus] = {}
        self._number = 0
        self._wake = asyncio.Event()

    def put(self, task_id: str, status: TaskStatus, *, on_its_way: bool = False) -> None:
        """Queue a task's new status. It is due at once, unless it is a step of a start and this or another
        task is still on its way: so the last task that reaches its desired state sends all."""
        step = on_its_way or (task_id in self._starting and status.state <= TaskState.RUNNING)
        if on_its_way:
            self._starting.add(task_id)
        else:
            self._starting.discard(task_id)
        if not (step and self._starting):
            self._due.set()
        self._pending[task_id] = status
        self._wake.set()

    def acknowledged(self, number: int) -> None:
        """Note that the leader committed report `number`."""
        if number == self._number:
            self._sent.clear()
            self._wake.set()

    def reset(self) -> None:
        """Queue the unacknowledged statuses again for a new session, unless newer ones exist."""
        self._pending = self._sent | self._pending
        self._sent = {}
        self._due.set()
        self._wake.set()

    async def run(self, channel: Channel) -> None:
        """Send reports until cancelled or the session breaks."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._sent or not self._pending:
                continue
            await self._gather()
            self._due.clear()
            self._sent, self._pending = self._pending, {}
            self._number += 1
            updates = tuple(TaskStatusUpdate(task_id, status) for task_id, status in self._sent.items())
            await channel.send(StatusReport(number=self._number, updates=updates))

    async def _gather(self) -> None:
        if self._clock is None or self._due.is_set():
            return
        waits = asyncio.ensure_future(self._due.wait()), asyncio.ensure_future(self._clock.sleep(GATHER))
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_and_wait(*waits)
