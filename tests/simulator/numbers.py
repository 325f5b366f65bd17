"""The promises about how many containers of a service run."""

from collections import Counter
from typing import TYPE_CHECKING

from cluster.extensions.min_running import min_running
from cluster.extensions.priority import LABEL as PRIORITY
from cluster.objects import Node, Service, StoreObject, Task
from cluster.seams import SECOND
from cluster.states import Availability, NodeState, TaskState, UpdateState
from manager.orchestrator.replicated import is_replicated, replicas
from manager.orchestrator.task_move import moves_under_way
from manager.store import View

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.simulator.checks import Checks
    from tests.simulator.machine import Container
    from tests.simulator.node import SimNode
    from tests.simulator.world import World

LONG_JOBS = "long-jobs"
"""This is the image of a stateless worker whose last job outlasts the default grace period."""
CALM = 20 * SECOND
"""Without faults for so long, nothing but Shoal itself decides how many containers run."""
DECIDED_WITHIN = 5 * SECOND
"""A decision that is written rests on a state that is at most so old."""


def running(world: "World") -> "Iterator[tuple[SimNode, Container]]":
    """The containers that run, each with its node."""
    for node in world.nodes:
        for container in node.machine.containers.values():
            if container.running:
                yield node, container


class Numbers:
    """What else than Shoal changes them: scaling, draining, programs that end."""

    def __init__(self, checks: "Checks") -> None:
        self._checks, self._world = checks, checks.world
        self._violated = checks.violated
        self._scaled: dict[str, int] = {}
        self._ended: dict[str, int] = {}
        self._drained: dict[str, int] = {}
        self._unsettled: set[str] = set()
        """Services that were scaled or lost a task, and have not run all their replicas since."""
        self.stopped_early: set[str] = set()
        """Tasks that no manager knew to run when they were told to stop."""
        self.kept_for_budget: set[str] = set()
        """Tasks that got a successor while their service's disruption budget had no task to spare."""
        self._none_to_spare: dict[str, int] = {}

    def committed(self, old: StoreObject | None, new: StoreObject | None, before: View) -> None:
        """Note a write of an object."""
        if isinstance(new, Task):
            self._note_budget(new, before, created=old is None)
        if isinstance(new, Service) and not (isinstance(old, Service) and old.spec.mode == new.spec.mode):
            self._note(self._scaled, new.id)
        elif isinstance(old, Node) and not (isinstance(new, Node) and _usable(new)):
            for task in before.tasks_on_node(old.id):
                if not task.desired_state.stops:
                    self._note(self._drained, task.service_id)
        elif isinstance(new, Task) and not new.desired_state.stops:
            if new.status.state.terminal:
                self._unsettled.add(new.service_id)
            elif new.status.state is TaskState.RUNNING and new.service_id in self._unsettled:
                self._settle(new.service_id)

    def _note_budget(self, task: Task, before: View, *, created: bool) -> None:
        service, now = before.get(Service, task.service_id), self._world.loop.now
        if service is None or not (minimum := min_running(service.spec.labels, replicas(service))):
            return
        tasks = before.tasks_of_service(service.id)
        wanted = [each for each in tasks if not each.desired_state.stops]
        of_slot = Counter(each.slot for each in wanted)
        alone = (
            each for each in wanted if of_slot[each.slot] == 1 and each.status.state is TaskState.RUNNING
        )
        nodes = (before.get(Node, each.node_id) for each in alone)
        if sum(node is not None and _usable(node) for node in nodes) <= minimum:
            self._none_to_spare[service.id] = now
        if created and self._none_to_spare.get(service.id, 0) >= now - DECIDED_WITHIN:
            self.kept_for_budget.update(each.id for each in tasks if each.slot == task.slot)

    def ended(self, service_id: str) -> None:
        """Note that a program of the service ended by itself."""
        self._note(self._ended, service_id)

    def _note(self, times: dict[str, int], service_id: str) -> None:
        times[service_id] = self._world.loop.now
        self._unsettled.add(service_id)

    def _settle(self, service_id: str) -> None:
        view = self._checks.newest()
        service = view.get(Service, service_id) if view is not None else None
        if view is None or service is None or not is_replicated(service):
            return
        wanted = [task for task in view.tasks_of_service(service_id) if not task.desired_state.stops]
        runs = {each.task.id for _, each in running(self._world)}
        well = all(task.id in runs and task.status.state is TaskState.RUNNING for task in wanted)
        if well and len(wanted) == replicas(service):
            self._unsettled.remove(service_id)

    def check_surge(self, task: Task) -> None:
        """Never more containers than replicas and the update's surge."""
        count, service, surge = self._count(task, self._scaled)
        view = self._checks.newest()
        if view is None or service is None:
            return
        stays = (view.get(Task, id) for id in self.kept_for_budget)
        moving = {new.moves for new in moves_under_way(view.tasks_of_service(service.id))}
        surge += len(moving)
        for old in filter(None, stays):  # an update has overtaken its move off a drained node
            node, waits = view.get(Node, old.node_id), not old.desired_state.stops and old.id not in moving
            surge += old.service_id == service.id and waits and node is not None and not _usable(node)
        if count > replicas(service) + surge:
            self._violated(
                f"{count} containers of {service.spec.name} run: {replicas(service)} + {surge} may"
            )

    def check_minimum(self, task: Task) -> None:
        """Never fewer than replicas without those that the update takes out at once."""
        count, service, surge = self._count(task, self._scaled, self._ended, self._drained)
        if service is None or service.update_status is None or PRIORITY in (service.spec.labels or {}):
            return
        view = self._checks.newest()
        known = view.get(Task, task.id) if view is not None else None
        if known is None or known.status.state is not TaskState.RUNNING or task.id in self.stopped_early:
            return  # its container ran for a moment only, before the agent learnt that it is not wanted
        back = service.update_status.state is UpdateState.ROLLBACK_STARTED
        config = service.spec.rollback_config if back else service.spec.update_config
        out = 0 if config is not None and config.order == "start-first" else surge
        if view is not None and service.id in self._unsettled:
            out += self._never_ran(view, service)
        if task.spec_version != service.spec_version and count < replicas(service) - out:
            self._violated(f"only {count} containers of {service.spec.name} run: {replicas(service)} - {out}")

    def _never_ran(self, view: View, service: Service) -> int:
        """Count the slots in which nothing has run yet, as for want of addresses: no update took them out."""
        tasks = view.tasks_of_service(service.id)
        runs = {each.task.id for _, each in running(self._world)}
        ran = {task.slot for task in tasks if task.running_at or task.id in runs}
        return len({task.slot for task in tasks if not task.desired_state.stops} - ran)

    def check_min_running(self, task: Task) -> None:
        """A service that is not scaled and has no troubles keeps as many containers as its label says."""
        count, service, _ = self._count(task, self._scaled, self._ended)
        view = self._checks.newest()
        known = view.get(Task, task.id) if view is not None else None
        if service is None or known is None or known.status.state is not TaskState.RUNNING:
            return
        least = min_running(service.spec.labels, replicas(service))
        if task.id not in self.stopped_early and count < least:
            self._violated(f"only {count} containers of {service.spec.name} run: it needs {least}")

    def _count(self, task: Task, *excuses: dict[str, int]) -> "tuple[int, Service | None, int]":
        """Return how many containers a task's service runs, the service if it is judged, and its parallelism.

        It is not judged soon after one of its own `excuses`, nor while faults delay its recovery from one.
        """
        view = self._checks.newest()
        service = view.get(Service, task.service_id) if view is not None else None
        if view is None or service is None or not is_replicated(service):
            return 0, None, 0
        # As docs/concepts/guarantees.md says: what Shoal wants counts, not what is on its way out.
        wanted = {t.id: t for t in view.tasks_of_service(service.id) if not t.desired_state.stops}
        specs = [spec.task_template for spec in (service.spec, service.previous_spec) if spec is not None]
        specs += [t.spec for t in wanted.values()]  # those of an older one may wait for restarts
        for spec in specs:
            container = spec.container_spec
            if container is None or container.image.partition(":")[0] not in ("steady", LONG_JOBS):
                return 0, None, 0
        recent = any(times.get(service.id, 0) > self._world.loop.now - CALM for times in excuses)
        if recent or (service.id in self._unsettled and self._world.calm_for() < CALM):
            return 0, None, 0
        configs = (service.spec.update_config, service.spec.rollback_config)
        surge = max((c.parallelism or 1 << 30) if c is not None else 1 for c in configs)
        count = sum(other.task.id in wanted for _, other in running(self._world))
        return count, service, surge


def _usable(node: Node) -> bool:
    return node.status.state is not NodeState.DOWN and node.spec.availability is not Availability.DRAIN
