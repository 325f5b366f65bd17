"""A stopped service runs no task, and keeps its spec. Pure.

Its tasks end and stay as their slots' history, with their logs and the places of their data. When it is
started, each slot gets a successor as after any other end, whatever the restart policy.
"""

from msgspec.structs import replace

from cluster.objects import Service, Task
from cluster.states import TaskState
from manager.controller.plan import Plan
from manager.orchestrator.plan import Desire
from manager.orchestrator.snapshot import ServiceSnapshot, iteration


def reconcile(snapshot: ServiceSnapshot) -> Plan:
    """Plan the end of a stopped service's tasks. What a job has done, or failed to do, stays as it is."""
    plan, job = Plan(notes={"service": "it is stopped"}), iteration(snapshot.service) is not None
    for task in snapshot.tasks:
        if not task.desired_state.stops and not (job and task.status.state.terminal):
            plan.do(Desire(task, TaskState.SHUTDOWN, "the service was stopped"))
    return plan


def started(service: Service, version: int) -> Service:
    """Return the service as it is written to start it, in the state of that version."""
    return replace(service, stopped=False, started_version=version)


def awaits_start(service: Service, task: Task) -> bool:
    """Return whether a slot's last task gets a successor because the service was started since.

    One that has done its work gets none, nor does a job's that has failed: a start repeats no migration.
    """
    state = task.status.state
    if not task.desired_state.stops or not 0 < task.created_version <= service.started_version:
        return False
    if iteration(service) is None and task.version <= service.started_version:
        return state is not TaskState.COMPLETE
    return not task.not_replaced and (state is TaskState.SHUTDOWN or not state.terminal)
