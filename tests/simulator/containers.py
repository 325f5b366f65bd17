"""The promises about containers: where they run, how many, and who sends them connections."""

import functools
import traceback
from typing import TYPE_CHECKING

from msgspec.structs import replace

from cluster.objects import Network, Service, StoreObject, Task
from cluster.seams import SECOND
from cluster.states import TaskState
from manager.orchestrator.jobs.replicated_job import is_replicated_job, max_concurrent
from manager.store import View
from tests.simulator.devices import misses
from tests.simulator.hooks import misreported
from tests.simulator.lost_nodes import STOPS_WITHIN
from tests.simulator.numbers import CALM, LONG_JOBS, Numbers, running
from tests.simulator.readiness import still_served

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.simulator.checks import Checks
    from tests.simulator.machine import Container
    from tests.simulator.node import SimNode

WITHDRAWN_WITHIN = 2 * SECOND
"""manager.dispatcher.rounds.BOUND: after it a task is stopped, or counts as running, all the same."""


def _finishes_beside(old: "Container", new: Task) -> bool:
    """A worker with long jobs may run beside its successor, but only once it has got its stop signal."""
    return old.stopping and all(task.spec.image.startswith(LONG_JOBS) for task in (old.task, new))


def _seen(check: "Callable[..., None]") -> "Callable[..., None]":
    """A check that breaks ends the run, though the code that is being checked catches what it raises."""

    @functools.wraps(check)
    def checked(self: "Containers", *arguments: object) -> None:
        try:
            check(self, *arguments)
        except Exception as error:
            known = self._checks.violations
            self._world.loop.failures.append(str(error) if known else traceback.format_exc())
            raise

    return checked


class Containers:
    """Called where containers start, stop and end, and where tasks are written."""

    def __init__(self, checks: "Checks") -> None:
        self._checks, self._world = checks, checks.world
        self._violated, self._lost = checks.violated, checks.lost
        self._numbers = Numbers(checks)
        self._unwanted_since: dict[str, int] = {}

    def committed(self, old: StoreObject | None, new: StoreObject | None, before: View) -> None:
        """Note a write of an object."""
        self._numbers.committed(old, new, before)
        if isinstance(new, Task) and new.desired_state.stops and new.id not in self._unwanted_since:
            self._unwanted_since[new.id] = self._world.loop.now
            if new.status.state < TaskState.RUNNING:
                self._numbers.stopped_early.add(new.id)

    @_seen
    def started(self, name: str, container: "Container") -> None:
        """A container runs."""
        task = container.task
        self._world.story.note(name, f"container {task.name} runs")
        for _, other in running(self._world):
            if other is container or self._lost.may_linger(other.task) or self._lost.may_linger(task):
                continue
            if _finishes_beside(other, task):
                self._world.story.note(name, f"{other.task.name} finishes beside its successor")
            elif other.task.service_id == task.service_id:
                self._check_place(task, other.task)
            shared = container.addresses.items() & other.addresses.items()
            if shared and not container.silent and not other.silent:
                self._violated(f"containers of {task.name} and {other.task.name} both have {sorted(shared)}")
        if missing := misses(task, container.machine.number):
            self._violated(f"{task.name} runs on {name}, which has no {missing[0]}")
        self._checks.contents.started(container)
        self._checks.deployments.started(container)
        self._checks.leases.started(container)
        self._checks.sync.started(container)
        self._checks.moves.answers(container)
        self._world.storage.started(container)
        self._numbers.check_surge(task)
        self._check_concurrency(task)

    @_seen
    def stopping(self, name: str, container: "Container") -> None:
        """A container is told to stop: by then no balancer has it any more, or its time is over."""
        task = container.task
        view = self._checks.newest()
        stored = view.get(Task, task.id) if view is not None else None
        since = self._unwanted_since.get(task.id)
        now = self._world.loop.now
        if view is None or stored is None or since is None or not task.networks:
            return
        if now - since >= WITHDRAWN_WITHIN:
            return
        if self._lost.lost_since(task.node_id, since):
            return  # the node stops what was replaced first of all, or leaves with all that it runs
        self._numbers.check_minimum(stored)
        self._numbers.check_min_running(stored)
        for node in self._world.nodes:
            if node.gone or self._lost.lost_since(node.node_id, since):
                continue
            for network in task.networks:
                if not self._connects(view, node, network.network_id):
                    continue
                endpoint = node.machine.records.endpoints.get((network.network_id, task.id))
                if endpoint is not None and endpoint.serving:
                    waited = (now - since) / SECOND
                    self._violated(
                        f"{task.name} on {name} is stopped {waited:.3f} s after that was decided, "
                        f"while {node.name} still sends it connections"
                    )

    @_seen
    def ended(self, name: str, container: "Container") -> None:
        """A container has ended."""
        self._world.story.note(name, f"container {container.task.name} ended ({container.exit_code})")
        self._checks.contents.ended(container)
        self._checks.deployments.ended(container)
        if not container.stopping:
            self._numbers.ended(container.task.service_id)

    def _check_place(self, task: Task, other: Task) -> None:
        """Two tasks of one slot run together only in an update that starts the new one first, as one does
        whose disruption budget has no task to spare, or if one takes the other's place on a better node. That
        one may move on while the first is still stopping."""
        if self._follows(task, other) or self._follows(other, task):
            return
        if {task.id, other.id} & self._numbers.kept_for_budget:
            return
        if (task.slot, "" if task.slot else task.node_id) != (
            other.slot,
            "" if other.slot else other.node_id,
        ):
            return
        view = self._checks.newest()
        service = view.get(Service, task.service_id) if view is not None else None
        specs = [service.spec, service.previous_spec] if service is not None else []
        orders = [
            config.order
            for spec in specs
            if spec is not None
            for config in (spec.update_config, spec.rollback_config)
            if config is not None
        ]
        if service is not None and "start-first" not in orders:
            self._violated(f"{task.name} and {other.name} run at once")

    def _follows(self, task: Task, other: Task) -> bool:
        """Whether one move, or several in a row, led from the other task to this one."""
        view = self._checks.newest()
        while task.moves and task.moves != other.id:
            if view is None or (before := view.get(Task, task.moves)) is None:
                return False
            task = before
        return bool(task.moves)

    def _check_concurrency(self, task: Task) -> None:
        """A replicated job has no more containers than it may, on nodes that are not lost."""
        view = self._checks.newest()
        service = view.get(Service, task.service_id) if view is not None else None
        if view is None or service is None or not is_replicated_job(service):
            return
        count = sum(
            other.task.service_id == service.id
            for _, other in running(self._world)
            if not self._lost.may_linger(other.task)
        )
        before = replace(service, spec=service.previous_spec or service.spec)
        if count > max(max_concurrent(service), max_concurrent(before)):
            self._violated(f"{count} containers of job {service.spec.name} run at once")

    def check_reported(self, task: Task) -> None:
        """A task's new state is true of its container."""
        node = self._world.node_of(task.node_id)
        container = node.machine.containers.get(task.id) if node is not None else None
        if container is not None and (wrong := misreported(task, container)):
            self._violated(wrong)

    def hook_failed(self, task: Task) -> None:
        """A container is stopped for a reason of its own."""
        self._numbers.ended(task.service_id)

    def check_admitted(self, task: Task) -> None:
        """A task counts as running once every node that has containers in its network sends it
        connections."""
        node = self._world.node_of(task.node_id)
        container = node.machine.containers.get(task.id) if node is not None else None
        if container is None or not container.running or task.desired_state.stops:
            return
        if container.with_connections:
            return  # it has the address at which the old task was asked, and clients wait for it
        if self._world.loop.now - container.started_at >= WITHDRAWN_WITHIN:
            return
        for other in self._world.nodes:
            if other.gone or self._lost.lost_since(other.node_id, container.started_at):
                continue
            for network in task.networks:
                records = other.machine.records
                endpoint = records.endpoints.get((network.network_id, task.id))
                known = records.networks.get(network.network_id)
                # One whose last container there has ended is about to forget the network.
                inside = any(
                    each.running and network.network_id in {one.network_id for one in each.task.networks}
                    for each in other.machine.containers.values()
                )
                avoided = endpoint is None or not endpoint.serving
                if avoided and known is not None and (inside or known.ingress):
                    self._violated(f"{task.name} counts as running, and {other.name} sends it no connections")

    def ready_again(self, task: Task) -> None:
        """A task that was not ready for a while is so again."""
        if self._world.calm_for() >= CALM and (why := still_served(self._world, task)):
            self._violated(why)

    def check_let_go(self, task: Task) -> None:
        """Nobody runs with an address that is free for others."""
        if task.node_id in self._lost.removed:
            if self._world.calm_for() < STOPS_WITHIN:
                return  # a fault may keep the node from hearing of its removal
        elif self._lost.may_linger(task):
            return
        for node, container in running(self._world):
            if container.task.id == task.id:
                self._violated(f"the addresses of {task.name} are free, and it runs on {node.name}")

    @staticmethod
    def _connects(view: View, node: "SimNode", network_id: str) -> bool:
        """Whether anything on a node can begin a connection in a network."""
        network = view.get(Network, network_id)
        return (network is not None and network.spec.ingress) or any(
            container.running and any(each.network_id == network_id for each in container.task.networks)
            for container in node.machine.containers.values()
        )
