"""Commands after a container's start and before its stop, and what a task's state says of its container.

With them a container runs for seconds while its task is still starting, as it does under a health check.
"""

import asyncio
from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING

from cluster.extensions.container import label
from cluster.objects import Task
from cluster.seams import SECOND
from cluster.states import TaskState
from worker.agent.execution.hooks import hooks_of
from worker.model.container import ExecResult

if TYPE_CHECKING:
    from tests.simulator.machine import Container
    from tests.simulator.world import World

WARM_UP, DRAIN = "warm-up", "drain"
FAILS = 0.05
"""How often a command fails, while things go wrong."""
_KILLED = 137


def hook_labels(world: "World", service: str) -> dict[str, str]:
    """For a new service of any client. A command's argument is how many seconds it takes."""
    if "hooks" not in world.parts:
        return {}
    rng = Random(f"{world.seed} hooks of {service}")
    labels = {}
    if rng.random() < 0.7:
        labels[label("post-start")] = f"{WARM_UP} {rng.choice((0.1, 1, 3, 6))}"
    if rng.random() < 0.5:
        labels[label("pre-stop")] = f"{DRAIN} {rng.choice((0.1, 1, 3, 60))}"
    return labels


async def run_command(container: "Container", command: Sequence[str], timeout: int) -> ExecResult:
    """One of them. The container's end is its end."""
    machine, takes = container.machine, float(command[1])
    late = 0 < timeout / SECOND < takes
    await asyncio.sleep(timeout / SECOND if late else takes)
    if late or not container.running:
        return ExecResult(exit_code=_KILLED, output=b"", timed_out=late)
    if not machine.world.healing and machine.rng.random() < FAILS:
        container.hook_failed = True
        return ExecResult(exit_code=1, output=b"")
    container.warm = container.warm or command[0] == WARM_UP
    return ExecResult(exit_code=0, output=b"")


def misreported(task: Task, container: "Container") -> str:
    """What is wrong with the state that a task has just got."""
    state = task.status.state
    if state in (TaskState.COMPLETE, TaskState.FAILED) and container.running:
        return f"{task.name} is {state.word} ({task.status.error}), and its container runs"
    succeeded = container.state == "exited" and not container.exit_code and not container.stopping
    if state is TaskState.FAILED and succeeded and container.started_at and not container.hook_failed:
        return f"{task.name} has failed ({task.status.error}), and its program ended with 0"
    cold = hooks_of(task).post_start and not container.warm and not container.memory_of
    if state is TaskState.RUNNING and container.running and cold:
        return f"{task.name} counts as running before its commands have ended"
    return ""
