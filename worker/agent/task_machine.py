"""One pure function decides a task's next action from its state and its desired state.

SwarmKit's task model (design/task_model.md): the observed state only rises, the managers set the desired
state, the agent moves the one towards the other and never past what is desired.
"""

from enum import Enum, auto

from cluster.states import TaskState


class Action(Enum):
    """An action is the next step of a task's driver."""

    ACCEPT = auto()  # acknowledge the assignment
    PREPARE = auto()  # image, network, container
    AWAIT_START = auto()  # ready, but not wanted to run yet
    START = auto()  # start the container, wait until it is healthy
    AWAIT_EXIT = auto()  # running as desired
    STOP = auto()  # signal, wait, record
    AWAIT_REMOVAL = auto()  # ended; its logs stay readable
    REMOVE = auto()  # forget everything
    HALT = auto()  # the machine stops: stop what runs, and start nothing


def next_action(state: TaskState, desired: TaskState, removed: bool, halting: bool = False) -> Action:
    """Return the next action for a task in `state` that should be in `desired`.

    `removed` is true once the managers have dropped the task: nothing of it may stay on the node.
    `halting` is true once the machine stops.
    """
    if state > TaskState.RUNNING:
        return Action.REMOVE if removed or desired >= TaskState.REMOVE else Action.AWAIT_REMOVAL
    if removed or desired >= TaskState.SHUTDOWN:
        return Action.STOP
    if halting:
        return Action.HALT
    if state < TaskState.ACCEPTED:
        return Action.ACCEPT
    if state < TaskState.READY:
        return Action.PREPARE
    if desired < TaskState.RUNNING:
        return Action.AWAIT_START
    if state < TaskState.RUNNING:
        return Action.START
    return Action.AWAIT_EXIT


def ended_state(exit_code: int) -> TaskState:
    """Return the state of a task whose container exited by itself."""
    return TaskState.COMPLETE if exit_code == 0 else TaskState.FAILED
