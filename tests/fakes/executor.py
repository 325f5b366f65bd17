"""An executor without a machine: tests say what happens to each container."""

import asyncio
from collections.abc import Callable

from cluster.objects import ContainerStatus, Task
from cluster.volumes.databases import with_databases
from worker.agent.executor import (
    ContainerPresence,
    Ended,
    Listening,
    ObstacleSink,
    Started,
    TaskFailed,
    ignore_obstacle,
)


class FakeExecutor:
    """Records the verbs it was asked for; `exits`, `verdicts` and `sick` decide what containers do."""

    def __init__(self) -> None:
        self.calls: list[str] = []
        self.kept: list[str] = []
        self.exits: dict[str, asyncio.Future[Ended]] = {}
        self.verdicts: dict[str, asyncio.Future[bool | None]] = {}
        self.sick: dict[str, asyncio.Event] = {}
        self.turns: dict[tuple[str, bool], asyncio.Event] = {}
        """Set for (task, True): it is ready no more."""
        self.blocked: dict[str, ObstacleSink] = {}
        """Call a task's to say what keeps it out of traffic."""
        self.opened: asyncio.Queue[Listening] = asyncio.Queue()
        self.found: dict[str, ContainerPresence] = {}
        self.servers: dict[str, str] = {}
        """These volumes hold the data of these database servers."""
        self.prepare_gate: asyncio.Event | None = None
        self.take_over_gate: asyncio.Event | None = None
        self.stop_gate: asyncio.Event | None = None
        self.prepare_error: Exception | None = None
        self.start_error: TaskFailed | None = None
        self.stop_errors: list[Exception] = []  # one for each of the next stops

    def exit(self, task_id: str, code: int = 0, error: str = "") -> None:
        """The container ends by itself."""
        self._exit(task_id).set_result(Ended(ContainerStatus(container_id=task_id, exit_code=code), error))

    def _exit(self, task_id: str) -> "asyncio.Future[Ended]":
        return self.exits.setdefault(task_id, asyncio.get_running_loop().create_future())

    async def prepare(self, task: Task) -> None:
        self.calls.append(f"prepare {task.id}")
        if self.prepare_gate is not None:
            await self.prepare_gate.wait()
        if self.prepare_error is not None:
            raise self.prepare_error

    async def await_owner(self, task, waits) -> None:
        raise NotImplementedError("sidecars are tested on a playground")

    async def take_over(self, task: Task) -> None:
        if self.take_over_gate is not None:
            self.calls.append(f"take over {task.id}")
            await self.take_over_gate.wait()

    async def start(self, task: Task) -> Started:
        self.calls.append(f"start {task.id}")
        if self.start_error is not None:
            raise self.start_error
        return Started(ContainerStatus(container_id=task.id, pid=42))

    async def healthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> bool | None:
        self.blocked[task.id] = blocked
        verdict = self.verdicts.get(task.id)
        return True if verdict is None else await asyncio.shield(verdict)

    async def unhealthy(self, task: Task, blocked: ObstacleSink = ignore_obstacle) -> None:
        self.blocked[task.id] = blocked
        await self.sick.setdefault(task.id, asyncio.Event()).wait()

    async def listening(self, task: Task, *, wait: bool = False) -> Listening:
        return await self.opened.get() if wait else Listening(task.status.listening)

    async def ipv4_only(self, task: Task, *, wait: bool = False) -> tuple[str, ...]:
        return await asyncio.Future[tuple[str, ...]]() if wait else ()

    async def databases(self, task: Task, *, wait: bool = False) -> dict[str, str] | None:
        if wait and with_databases(task.status, self.servers) == task.status:
            await asyncio.Event().wait()
        runs = f"start {task.id}" in self.calls or self.found.get(task.id) is ContainerPresence.RUNNING
        return dict(self.servers) if runs else None

    async def turned(self, task: Task, *, ready: bool) -> None:
        await self.turns.setdefault((task.id, ready), asyncio.Event()).wait()

    async def wait(self, task: Task) -> Ended:
        return await asyncio.shield(self._exit(task.id))

    async def stop(self, task: Task, signalled: Callable[[], None] = lambda: None) -> Ended:
        self.calls.append(f"stop {task.id}")
        signalled()
        if self.stop_gate is not None:
            await self.stop_gate.wait()
        if self.stop_errors:
            raise self.stop_errors.pop(0)
        return Ended(ContainerStatus(container_id=task.id, exit_code=143))

    async def remove(self, task: Task) -> None:
        self.calls.append(f"remove {task.id}")

    async def find(self, task: Task) -> ContainerPresence:
        return self.found.get(task.id, ContainerPresence.NOTHING)

    def keep_volumes(self, task_id: str) -> list[str]:
        self.kept.append(task_id)
        return []

    def remains(self) -> list[str]:
        return [task_id for task_id, found in self.found.items() if found is not ContainerPresence.NOTHING]
