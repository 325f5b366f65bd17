"""Says why a task's container has ended, where the node knows more than its exit code."""

import shutil
from pathlib import Path

from cluster.states import TaskReason
from worker.model.container import ContainerState

_NO_ROOM_BELOW = 1 << 20


def exit_error(state: ContainerState) -> str:
    """Return the error of a container that has ended, or "" if its exit code says all."""
    if state.oom_killed:
        return f"task: non-zero exit ({state.exit_code}): out of memory"
    return state.error


def exit_cause(state: ContainerState, data_folder: Path) -> tuple[str, TaskReason]:
    """Return the error and the reason of a container that has ended by itself."""
    if state.lost or not state.started_at:  # a power loss may take its record
        return exit_error(state), TaskReason.LOST
    if state.oom_killed:
        return exit_error(state), TaskReason.OUT_OF_MEMORY
    if state.exit_code and not state.error and _is_full(data_folder):
        return f"task: non-zero exit ({state.exit_code}): its node's disk was full", TaskReason.DISK_FULL
    return state.error, TaskReason.NONE


def _is_full(folder: Path) -> bool:
    try:
        return shutil.disk_usage(folder).free < _NO_ROOM_BELOW
    except OSError:
        return False
