"""Decides whether a member of a group may stop now, for an update or for a move of its data. Pure.

A *member* is one replica of a clustered program such as etcd: a slot of a service whose profile has the role
`member`, in a safe stack. Its *group* consists of the slots of all services in `Profile.group`.

Invariant: Shoal stops a ready member only while no other member is being stopped or restarted.

1. A member that is not ready may always stop, because the group loses nothing.
2. If an update or a move has stopped a working member, the others wait until that member is ready again.
3. The others wait only briefly for any other member that is starting, because that member may need their
   update to become ready. In a group that has lost its majority, this rule replaces rule 2.

Nothing is stored. The code that stops a member checks again in the transaction that stops it.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cluster import defaults
from cluster.api.deployments import SAFE
from cluster.objects import DataMove, Node, Service, Task
from cluster.seams import SECOND
from cluster.spec.effective import update_config
from cluster.states import NodeState, TaskReason, TaskState, UpdateState
from cluster.system.wall_clock import is_recent
from cluster.values.stack_label import DEFAULTS
from cluster.volumes.local_data import started
from manager.profile import profile
from manager.store import View
from manager.task_versions import dirty

BRIEF_WAIT = 30 * SECOND
"""The others wait for a starting member until its task is this old (rule 3 above)."""

_ROLLING_BACK = (UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_PAUSED)


@dataclass(frozen=True)
class Member:
    """One replica of a clustered program such as etcd, with the slot's tasks, the oldest first."""

    service: Service
    tasks: tuple[Task, ...]
    ready_task: Task | None
    """The slot's task that is running and ready now, or None."""

    @property
    def name(self) -> str:
        """Return the member's name, as `docker service ps` shows it: `db.2`."""
        return member_name(self.tasks[-1])

    @property
    def slot(self) -> tuple[str, int]:
        """Return the member's service name and slot number, as in `DataMove.slots`."""
        return self.service.spec.name, self.tasks[-1].slot


class Wait(NamedTuple):
    """The reason why a group's member may not stop yet: the other `member` named here must be ready first."""

    member: str
    until: int = 0
    """The time (ns) at which the wait expires. 0 means that it lasts until the member's state changes."""

    def __str__(self) -> str:
        return f"member {self.member} of its group to be ready"


def member_name(task: Task) -> str:
    """Return a task's name without its id, such as `db.2`, which is the name of its member in a group."""
    return task.name.removesuffix(f".{task.id}")


def group_services(view: View, service: Service) -> list[Service]:
    """Return the services that form a clustered group with this service, including the service itself.

    The list is empty if the service is not a group's member, or is not in a safe stack.
    """
    if (service.spec.labels or {}).get(DEFAULTS) != SAFE:
        return []
    return list(filter(None, (view.by_name(Service, name) for name in profile(view, service).group)))


def with_group(view: View, names: Collection[str]) -> set[str]:
    """Return the given service names, plus the other services of their clustered groups."""
    services = filter(None, (view.by_name(Service, name) for name in names))
    return {*names, *(other.spec.name for service in services for other in group_services(view, service))}


def members_of(view: View, services: Sequence[Service]) -> list[Member]:
    """Return a `Member` for each slot of these services, which form one group. Stopped services have none."""
    members = []
    for service in (each for each in services if not each.stopped):
        slots: dict[tuple[int, str], list[Task]] = {}
        for task in sorted(view.tasks_of_service(service.id), key=lambda task: task.created_version):
            if task.desired_state < TaskState.REMOVE and task.one_off is None:
                slots.setdefault(task.slot_key, []).append(task)
        for (number, _), tasks in sorted(slots.items()):
            # A global service keeps the history of nodes that it has left.
            if number or not all(task.desired_state.stops for task in tasks):
                ready = next((task for task in tasks if is_ready(view, task)), None)
                members.append(Member(service, tuple(tasks), ready))
    return members


def is_ready(view: View, task: Task) -> bool:
    """Return whether a task counts as a working member: it runs, passes its checks, and its node is not down.

    A task that reports itself as a standby (`stands_by`) counts too, although it receives no connections.
    """
    node = view.get(Node, task.node_id)
    is_up = node is not None and node.status.state is not NodeState.DOWN
    return is_up and task.running and (task.status.fit or task.status.stands_by)


def wait_before_stop(view: View, service: Service, stopping: Collection[str], now: int | None) -> Wait | None:
    """Return a `Wait` naming the member that must be ready before those in `stopping` stop; None if none.

    A member is one replica of a clustered program such as etcd, and `stopping` has member names such as
    `db.2`. If `now` is None, the time-limited waits for starting members (see `_brief_wait`) are skipped.
    """
    members = members_of(view, group_services(view, service))
    if not any(member.ready_task for member in members if member.name in stopping):
        return None
    # Half counts as a majority here, because updating a pair always has one of the two members stopped.
    is_intact = 2 * sum(member.ready_task is not None for member in members) >= len(members)
    others = [member for member in members if member.name not in stopping]
    for member in others:
        if _is_leaving(view, member) if member.ready_task else is_intact and _is_due_back(view, member):
            return Wait(member.name)
    waits = (_brief_wait(member, now) for member in others) if now is not None else ()
    return next(filter(None, waits), None)


def wait_of_move(view: View, move: DataMove) -> Wait | None:
    """Return which other group member a move must wait for before it stops its tasks, or None if none."""
    stopping = {f"{name}.{slot}" for name, slot in move.slots}
    services = filter(None, (view.by_name(Service, name) for name in sorted(dict(move.slots))))
    return next(filter(None, (wait_before_stop(view, each, stopping, None) for each in services)), None)


def _is_leaving(view: View, member: Member) -> bool:
    """Return whether a member that has a ready task is about to stop, or may have stopped unnoticed.

    That is so if a new task is set to take over from it, a move is stopping it, or its node's state is
    unknown.
    """
    task = member.ready_task
    assert task is not None
    node = view.get(Node, task.node_id)
    return (
        (node is not None and node.status.state is NodeState.UNKNOWN)  # a new leader has yet to hear of it
        or any(each.relieves == task.id and not each.desired_state.stops for each in member.tasks)
        or any(move.phase.excludes_tasks and member.slot in move.slots for move in view.all(DataMove))
    )


def _is_due_back(view: View, member: Member) -> bool:
    """Return whether a group must wait for this unready member, because an update or a move stopped it.

    This is rule 2 in the module's docstring. While the service's update is paused, every unready member is
    waited for, so that the failed version reaches no second member. During an update or a rollback, a member
    is not waited for if it did not work before, or if it has failed and the update settings accept failures.
    """
    moves = (move for move in view.all(DataMove) if move.phase.excludes_tasks or move.phase.arrived)
    if any(member.slot in move.slots for move in moves):
        return True
    service, newest = member.service, member.tasks[-1]
    status = service.update_status
    if status is not None and status.state is UpdateState.PAUSED:
        return True  # the version that has failed must not reach a second member
    if status is not None and status.state in _ROLLING_BACK:
        config = update_config(service.spec.rollback_config)
        older = (task for task in member.tasks if task.created_version <= status.started_version)
        replaced = [task for task in older if not _is_outdated(view, service, task)]
    elif service.updating or _is_outdated(view, service, newest):
        config = update_config(service.spec.update_config)
        replaced = [task for task in member.tasks if _is_outdated(view, service, task)]
    else:
        return False
    has_failed = newest.restarts.streak or not newest.status.healthy or newest.status.state.terminal
    if has_failed and (config.failure_action == "continue" or config.max_failure_ratio):
        return False  # the user's settings accept that
    last = next(filter(started, reversed(replaced)), None)
    return _has_worked(last) if last is not None else bool(newest.ran_on)


def _is_outdated(view: View, service: Service, task: Task) -> bool:
    return dirty(service, task, view.get(Node, task.node_id))


def _has_worked(task: Task) -> bool:
    """Return whether a task ran, was healthy and had not crashed when it was replaced."""
    has_crashed = task.status.state is TaskState.FAILED and task.status.reason != TaskReason.LOST
    return bool(task.running_at) and task.status.healthy and not has_crashed


def _brief_wait(member: Member, now: int) -> Wait | None:
    """Return a time-limited wait for a member that is starting or has just become ready; or None.

    The rest of the group waits before any of them stops (rule 3 in the module's docstring). A member that has
    just become ready is waited for because it may still crash, and because a member without a health check
    counts as ready before it has joined its group.
    """
    if (task := member.ready_task) is not None:
        since, duration = task.running_at, defaults.UPDATE_MONITOR
    elif (task := member.tasks[-1]).restarts.streak <= 1 and not task.desired_state.stops:
        since, duration = task.created_at, BRIEF_WAIT
    else:
        return None
    return Wait(member.name, since + duration) if is_recent(since, now, duration) else None
