"""A service's tasks start when its dependencies meet their conditions (`cluster.extensions.depends_on`).

Its tasks are made `held`: they stay pending, and say for what. What was let go once is not held again: tasks
that are restarted, moved or added start at once, and nothing stops because another service fails. A service
that is scaled to 0 or stopped begins anew, and so do a job with each execution and the services of a network
that is made anew.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.depends_on import COMPLETED, HEALTHY, STARTED, depends_on, whole_name
from cluster.objects import Node, Service, Task
from cluster.seams import Clock
from cluster.spec import ServiceSpec
from cluster.states import TaskState
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.orchestrator.jobs.job import is_repeated, of_iteration
from manager.orchestrator.readiness import readiness
from manager.orchestrator.replicated import is_replicated, replicas
from manager.orchestrator.snapshot import held, iteration
from manager.store import Event, Store, Transaction, View
from manager.store.service_keys import awaited_key

_VERBS = {STARTED: "to start", HEALTHY: "to be healthy", COMPLETED: "to complete"}


@dataclass(frozen=True)
class MayStart(Change):
    """This change sets the execution for which a service's tasks may start; None: for none yet."""

    service: Service
    execution: int | None

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the service changed since the decision: that makes a new one."""
        service = tx.get(Service, self.service.id)
        if service is not None and service.version == self.service.version:
            tx.update(replace(service, may_start=self.execution))

    def __str__(self) -> str:
        return "its tasks may start" if self.execution is not None else "it starts anew the next time"


@dataclass(frozen=True)
class LetGo(Change):
    """This change releases a held task to the scheduler."""

    task: Task

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the service has to wait after all."""
        task, service = tx.get(Task, self.task.id), tx.get(Service, self.task.service_id)
        if task is not None and task.held and service is not None and not held(service):
            tx.update(replace(task, held=False, status=replace(task.status, error="")))

    def __str__(self) -> str:
        return f"{self.task.id}: may start"


@dataclass(frozen=True)
class Tell(Change):
    """This change records in a task's status what the task waits for."""

    task: Task
    reason: str

    def apply(self, tx: Transaction) -> None:
        """Write the change, if the task still waits."""
        task = tx.get(Task, self.task.id)
        if task is not None and task.held and task.status.state is TaskState.PENDING:
            tx.update(replace(task, status=replace(task.status, error=self.reason)))

    def __str__(self) -> str:
        return f"{self.task.id}: {self.reason}"


class StartOrder(Controller):
    """This controller holds tasks back until their service's dependencies are met."""

    name = "start order"
    watches = (Service, Task, Node)

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._waiting: set[str] = set()

    def subjects(self, view: View) -> set[str]:
        """Return the services that depend on others, and those that did when their tasks were made."""
        return {
            *(service.id for service, _ in self.each(view.all(Service), lambda s: depends_on(s.spec.labels))),
            *(task.service_id for task in view.all(Task) if task.held),
        }

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the changed service if it has dependencies, and the services that wait."""
        match event.object:
            case Service() as service if depends_on(service.spec.labels):
                return {service.id} | self._waiting
            case Task() as task if task.held:
                return {task.service_id} if _matters(event) else set()
            case Node():
                return set(self._waiting)
            case _:
                return set(self._waiting) if self._waiting and _matters(event) else set()

    def decide(self, view: View, subject: str) -> Plan:
        """Let one service start, or tell its tasks why not."""
        service = view.get(Service, subject)
        plan = decide(view, service) if service is not None else Plan()
        if plan.notes:
            self._waiting.add(subject)
        else:
            self._waiting.discard(subject)
        return plan


def _matters(event: Event) -> bool:
    """False for a task that is where it was."""
    old, new = event.old, event.new
    if not isinstance(old, Task) or not isinstance(new, Task):
        return True
    before, after = old.status, new.status
    return (old.desired_state, before.state, before.healthy, before.container) != (
        new.desired_state,
        after.state,
        after.healthy,
        after.container,
    )


def decide(view: View, service: Service) -> Plan:
    """Decide whether a service's tasks may start; the notes say what they wait for."""
    plan, execution = Plan(), iteration(service) or 0
    tasks = [task for task in view.tasks_of_service(service.id) if task.desired_state < TaskState.REMOVE]
    waiting = [task for task in tasks if task.held and not task.desired_state.stops]
    if service.stopped or (is_replicated(service) and not replicas(service)):
        if service.may_start is not None:
            plan.do(MayStart(service, None))
        return plan
    if held(service):
        ran = any(task.running_at and of_iteration(service, task) for task in tasks)
        if reasons := list(_returning(view, service) if ran else waits_for(view, service)):
            reason = f"waits for {' and '.join(reasons)}"
            plan.notes["start"] = reason
            for task in waiting:
                if task.status.state is TaskState.PENDING and task.status.error != reason:
                    plan.do(Tell(task, reason))
            return plan
        plan.do(MayStart(service, execution))
    for task in waiting:
        plan.do(LetGo(task))
    return plan


def _returning(view: View, service: Service) -> Iterator[str]:
    """Yield the dependencies that have stopped together with the service, and are not back yet, and the
    migrations that a restore runs again."""
    for dependency in depends_on(service.spec.labels):
        other = view.by_name(Service, whole_name(service.spec, dependency.name))
        if other is None or other.stopped:
            continue
        if dependency.condition == COMPLETED:
            if is_repeated(other) and _will_complete(view, other):
                yield f"{other.spec.name} {_VERBS[COMPLETED]}"
            continue
        both_started = service.started_version and other.started_version
        together = both_started or (service.updates_at_once and other.updates_at_once)
        if not together or (state := readiness(view, other, dependency.condition)).met:
            continue
        if dependency.required or not state.failed:
            yield f"{other.spec.name} {_VERBS[dependency.condition]}"


def _will_complete(view: View, job: Service) -> bool:
    """Return whether a job has yet to complete, and neither it nor anything that it needs has failed."""
    if standing(view, job, COMPLETED).met:
        return False
    needed = [(job, COMPLETED)]
    for service, _ in needed:  # the list grows
        for dependency in depends_on(service.spec.labels):
            other = view.by_name(Service, whole_name(service.spec, dependency.name))
            if other is not None and dependency.required and (other, dependency.condition) not in needed:
                needed.append((other, dependency.condition))
    return not any(standing(view, service, condition).failed for service, condition in needed)


def waits_for(view: View, service: Service) -> Iterator[str]:
    """Yield each dependency that is not met, with its condition."""
    for dependency in depends_on(service.spec.labels):
        name = whole_name(service.spec, dependency.name)
        other = view.by_name(Service, name)
        if other is None:
            if dependency.required:
                yield f"{name} to be created"
            continue
        met, failed = standing(view, other, dependency.condition)
        if not met and (dependency.required or not failed):
            yield f"{name} {_VERBS[dependency.condition]}" + (f", which failed ({failed})" if failed else "")


class Standing(NamedTuple):
    """A standing says whether all tasks of a service meet a condition, or why one never will."""

    met: bool
    failed: str = ""


def standing(view: View, service: Service, condition: str) -> Standing:
    """Return whether a service, with its present spec, meets a condition. One without tasks is nowhere."""
    state = readiness(view, service, condition)
    return Standing(state.met and state.wanted > 0, state.failed)


def _awaited_names(spec: ServiceSpec) -> set[str]:
    return {whole_name(spec, each.name) for each in depends_on(spec.labels)}


def check_circle(view: View, spec: ServiceSpec) -> None:
    """Refuse a service that would wait for itself, also by way of others. Raises InvalidArgument."""
    if not (added := _awaited_names(spec)):
        return
    stored = view.by_name(Service, spec.name)
    added = added - _awaited_names(stored.spec) if stored else added
    waiting = (each.spec for each in view.services_with(awaited_key(spec.name)))
    if not added or not any(spec.name in _awaited_names(each) for each in chain([spec], waiting)):
        return  # a new circle needs a new dependency, and somebody who waits for the service
    awaited_by: dict[str, str] = {}  # a service's name, and that of one which waits for it
    todo = [spec]
    while todo:
        current = todo.pop()
        for dependency in depends_on(current.labels):
            name = whole_name(current, dependency.name)
            if name in awaited_by:
                continue
            awaited_by[name] = current.name
            if name == spec.name:
                circle = [name]
                while len(circle) == 1 or circle[-1] != name:
                    circle.append(awaited_by[circle[-1]])
                raise InvalidArgument(f"services wait for each other: {' → '.join(reversed(circle))}")
            if (other := view.by_name(Service, name)) is not None:
                todo.append(other.spec)
