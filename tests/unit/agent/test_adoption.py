"""A container that was created before a restart is started only if all that it was prepared with is there."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock

import pytest
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import Task, TaskStatus
from cluster.states import TaskReason, TaskState
from cluster.values.container_ids import container_id
from netplane.model import Mode, SandboxSpec
from tests.fakes.clock import ManualClock
from tests.fakes.engine import EngineRuntime, fake_engine
from worker.agent.driver import TaskDriver
from worker.agent.execution.task_executor import TaskExecutor
from worker.model.container import ContainerConfig, InMemoryFile
from worker.replicated_volumes.live_migration import LiveMigrations

ID = container_id("t")
PLAIN = ContainerConfig(id=ID, layers=(), args=("sleep", "9"))
WITH_FILE = replace(PLAIN, files=(InMemoryFile("/run/secrets/s"),))
WITH_VARIABLE = replace(PLAIN, secret_env="/run/shoal/files/variables")
LOST = (TaskState.FAILED, TaskReason.LOST.value, False)


@pytest.mark.parametrize(
    ("state", "config", "sandbox", "expected"),
    [
        pytest.param(TaskState.STARTING, PLAIN, None, LOST, id="its namespace is gone"),
        pytest.param(TaskState.RUNNING, PLAIN, None, LOST, id="the record of its start is gone too"),
        pytest.param(TaskState.STARTING, PLAIN, Mode.HOST, LOST, id="the host's network outlasts a reboot"),
        pytest.param(TaskState.STARTING, WITH_FILE, Mode.PRIVATE, LOST, id="secret file"),
        pytest.param(TaskState.STARTING, WITH_VARIABLE, Mode.PRIVATE, LOST, id="secret variable"),
        pytest.param(TaskState.STARTING, PLAIN, Mode.PRIVATE, (TaskState.RUNNING, "", True), id="all there"),
    ],
)
async def test_a_created_container_after_a_restart(
    tmp_path: Path,
    state: TaskState,
    config: ContainerConfig,
    sandbox: Mode | None,
    expected: tuple[TaskState, str, bool],
) -> None:
    engine = fake_engine(tmp_path, clock := ManualClock(), EngineRuntime(clock))
    parts = {name: getattr(engine, name) for name in ("images", "runtime", "network", "volumes", "tracer")}
    parts |= dict.fromkeys(("networks", "secrets", "configs", "cdi_folders"), dict)
    parts |= {name: MagicMock() for name in ("describe", "one_offs", "keep_log")}
    following, moves = MagicMock(take_over=AsyncMock()), MagicMock(spec=LiveMigrations)
    moves.taken.return_value = nullcontext()
    moves.lost_connections.return_value = False
    executor = TaskExecutor(**parts, following=following, moves=moves, clock=clock)
    await engine.runtime.create(config)
    if sandbox is not None:
        await engine.network.create_sandbox(SandboxSpec(id=ID, hostname="h", mode=sandbox))
    reports: asyncio.Queue[TaskStatus] = asyncio.Queue()
    task = Task(id="t", desired_state=TaskState.RUNNING, status=TaskStatus(state=state))
    driver = TaskDriver(task, task.status, executor, clock, lambda _, status: reports.put_nowait(status))
    running = asyncio.create_task(driver.run())
    try:
        while (status := await reports.get()).state is TaskState.STARTING:
            pass
        assert (status.state, status.reason, ID in engine.network.sandboxes()) == expected, status.error
    finally:
        await cancel_and_wait(running)
