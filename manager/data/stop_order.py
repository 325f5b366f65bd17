"""Decides in which order to stop the tasks whose volumes are moving to another node. Pure.

Tasks stop in *turns*, so that no work is cut off: jobs, then workers, then servers. Within a turn, a task
stops before the tasks that it depends on. For example, a proxy stops before its backend. In the opposite
order, the proxy's requests would wait for the stopped backend, while the move waited for those requests.
"""

from collections.abc import Iterable
from enum import IntEnum

from cluster.api.deployments import SAFE
from cluster.extensions.depends_on import depends_on, whole_name
from cluster.objects import DataMove, Node, Service, Task
from cluster.objects.data_move import MovePhase
from cluster.seams import SECOND
from cluster.spec.effective import stop_grace_period
from cluster.states import Availability, TaskState
from cluster.values.stack_label import DEFAULTS
from manager.data.members import wait_of_move
from manager.data.upgrades import awaited_upgrade
from manager.profile import Role, profile
from manager.sidecars.groups import followers, has_owner_beside
from manager.store import View

JOB_TIMEOUT = 600 * SECOND
"""A move lets a job's task run for this long, counted from the task's start, and then stops it."""


class _Turn(IntEnum):
    """The order in which a move stops tasks.

    A task keeps running until all tasks of earlier turns have ended.
    """

    UPGRADE = 0
    """A task that may be upgrading data. The move does not stop it; it gets a later turn once it is ready."""
    JOB = 1
    """A job's task, which is given time to finish by itself."""
    WORKER = 2
    SERVER = 3


def running_on(view: View, move: DataMove, now: int) -> set[str]:
    """Return the ids of the tasks that must keep running for now, although their volumes are to be moved.

    In the move's phase STOPPING, these tasks are waiting for others to end first, or are being given time to
    finish a job or a data upgrade. If the move is BLOCKED and its source node is drained, they are the node's
    tasks that others there depend on (see `still_needed`). In all other cases the set is empty.
    """
    if move.phase is MovePhase.BLOCKED:
        node = view.get(Node, move.source_id)
        is_drained = node is not None and node.spec.availability is Availability.DRAIN
        return still_needed(view, view.tasks_on_node(move.source_id)) if is_drained else set()
    turns = _turns(view, move) if move.phase is MovePhase.STOPPING else {}
    if not turns:
        return set()
    present = min(turns)
    later = {task.id for turn, tasks in turns.items() if turn > present for task in tasks}
    tasks = turns[present]
    if present is _Turn.UPGRADE:
        return later | {task.id for task in tasks}
    if present is _Turn.JOB:
        return later | {task.id for task in tasks if now - (task.running_at or task.created_at) < JOB_TIMEOUT}
    needed = _depended_on(view, {task.service_name for task in tasks})
    return later | {task.id for task in tasks if task.running and task.service_name in needed}


def still_needed(view: View, leaving: Iterable[Task]) -> set[str]:
    """Return the ids of the `leaving` tasks that must stop later, as other `leaving` tasks depend on them.

    `leaving` are tasks that are all about to stop. Only running tasks of stacks with the safe defaults count.
    For example, a database must outlast a worker that uses it. Otherwise the worker could not finish its job,
    and its next connection would hang for a minute (`GAP_HELD_FOR`).
    """
    tasks = [
        task
        for task in leaving
        if task.status.state is TaskState.RUNNING and task.one_off is None
        if task.service_labels.get(DEFAULTS) == SAFE and not has_owner_beside(view, task)
    ]
    needed = _depended_on(view, {task.service_name for task in tasks})
    return {task.id for task in tasks if task.running and task.service_name in needed}


def awaited(view: View, move: DataMove) -> str:
    """Return a phrase that says what a move of volumes is waiting for, or "" if it waits for no task.

    An example is "task web.1 to stop; its grace period is 10 s". A move can also wait for a data upgrade, or
    for another member of a clustered program such as etcd to be ready. During these two waits, the move stays
    in the phase COPYING and its tasks keep running.
    """
    turns = _turns(view, move) if move.phase in (MovePhase.COPYING, MovePhase.STOPPING) else {}
    if _Turn.UPGRADE in turns:
        return awaited_upgrade(view, turns[_Turn.UPGRADE][0])
    if move.phase is MovePhase.COPYING and (wait := wait_of_move(view, move)):
        return str(wait)
    if not turns or move.phase is MovePhase.COPYING:
        return ""
    present = min(turns)
    task = max(turns[present], key=lambda each: (each.desired_state.stops, _grace(each), each.id))
    name = f"task {task.service_name}.{task.slot}"
    if present is _Turn.JOB and not task.desired_state.stops:
        return f"{name} to finish its job (timeout: {JOB_TIMEOUT / SECOND:g} s)"
    return f"{name} to stop; its grace period is {_grace(task) / SECOND:g} s"


def _grace(task: Task) -> int:
    return stop_grace_period(task.spec.container_spec)


def _turns(view: View, move: DataMove) -> dict[_Turn, list[Task]]:
    """Return the move's tasks that may still be running on the source node, grouped by their turn to stop."""
    turns: dict[_Turn, list[Task]] = {}
    for task in view.tasks_on_node(move.source_id):
        goes_along = task.one_off is None and (task.service_name, task.slot) in move.slots
        if goes_along and (turn := _turn(view, task)) is not None:
            turns.setdefault(turn, []).append(task)
    return turns


def _turn(view: View, task: Task) -> _Turn | None:
    if awaited_upgrade(view, task):
        return _Turn.UPGRADE
    if not TaskState.STARTING <= task.status.state <= TaskState.RUNNING:
        return None
    if has_owner_beside(view, task):
        return None  # a sidecar stops in the turn of its owner
    service = view.get(Service, task.service_id)
    if followers(view, task.service_name):
        return _Turn.SERVER
    role = profile(view, service).role if service else Role.WORKER
    if role is Role.JOB and task.service_labels.get(DEFAULTS) == SAFE:
        return _Turn.JOB
    return _Turn.SERVER if role in (Role.SERVER, Role.MEMBER) else _Turn.WORKER


def _depended_on(view: View, names: set[str]) -> set[str]:
    """Return the services in `names` that another service in `names` depends on.

    A dependency does not count if the two services depend on each other, since neither could then stop first.
    """
    needs = {name: _dependencies(view, name) for name in names}
    return {name for name in names if any(name in needs[other] for other in names - needs[name])}


def _dependencies(view: View, name: str) -> set[str]:
    """Return the names of the services that a service depends on, directly or through others."""
    found, unvisited = set[str](), [name]
    while unvisited:
        if (service := view.by_name(Service, unvisited.pop())) is not None:
            direct = {whole_name(service.spec, each.name) for each in depends_on(service.spec.labels)}
            unvisited += direct - found
            found |= direct
    return found
