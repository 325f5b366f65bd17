"""A snapshot holds what a decision about one service may read; this module also defines slot and stopped."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import cached_property

import msgspec

from cluster.extensions.depends_on import depends_on
from cluster.extensions.sidecar import owner_of
from cluster.ids import new_id
from cluster.objects import (
    Cluster,
    ClusterImage,
    Endpoint,
    Node,
    Quota,
    RestartHistory,
    Service,
    Task,
    TaskStatus,
    quota_of,
)
from cluster.objects.task import Expectation
from cluster.seams import Random
from cluster.spec import DriverConfig, EndpointSpec, ServiceSpec
from cluster.states import Availability, NodeState, TaskState, UpdateState
from cluster.values.stack_label import DEFAULTS, STACK
from cluster.volumes.finishing import makes_way
from cluster.volumes.local_data import started
from manager.constraint.enforcer import violation
from manager.data.sidecars import leaves_for_followers
from manager.data.upgrades import awaited_upgrade
from manager.failover.awaited import NodesById, Waiting
from manager.failover.data_node import LocalData
from manager.orchestrator.data_moves import Carried, carried
from manager.orchestrator.expectations import expectation
from manager.orchestrator.task_labels import task_labels
from manager.profile import Profile, profile
from manager.sidecars.groups import followers, group_name, has_owner_beside, takes_followers
from manager.store import View
from manager.store.persistent import PersistentMap
from manager.task_versions import dirty, task_spec

_ROLLING_BACK = {UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_PAUSED, UpdateState.ROLLBACK_COMPLETED}


def iteration(service: Service) -> int | None:
    """Return which execution of a job is the present one; None for services that are no jobs."""
    mode = service.spec.mode
    if mode.replicated_job is None and mode.global_job is None:
        return None
    return service.job_status.job_iteration if service.job_status else 0


def held(service: Service) -> bool:
    """Return whether the service's tasks wait for what it depends on. Once they may start, later ones
    don't."""
    return bool(depends_on(service.spec.labels)) and service.may_start != (iteration(service) or 0)


def goal(service: Service) -> TaskState:
    """Return the desired state of a task that may start: a job's should complete, others should run."""
    return TaskState.RUNNING if iteration(service) is None else TaskState.COMPLETE


@dataclass(frozen=True)
class _Shared:
    """All new tasks of this service get these values."""

    service: Service
    labels: dict[str, str]
    expectation: Expectation | None


@dataclass(frozen=True)
class TaskFactory:
    """The factory makes tasks; `rng` gives their ids. `log_driver` is the cluster's, for specs that name
    none. `view` has the secrets and configs; without it any of them may be a template that reads labels."""

    rng: Random
    log_driver: DriverConfig | None = None
    quotas: tuple[Quota, ...] = ()
    view: View | None = field(default=None, compare=False, repr=False)
    _shared: dict[str, _Shared] = field(default_factory=dict, init=False, compare=False, repr=False)

    def of(self, cluster: Cluster | None) -> "TaskFactory":
        """Return the factory with the cluster's defaults for tasks."""
        defaults = cluster.spec.task_defaults if cluster else None
        return TaskFactory(
            self.rng,
            defaults.log_driver if defaults else None,
            cluster.quotas if cluster else (),
        )

    def at(self, view: View) -> "TaskFactory":
        """Return the factory for decisions on a view."""
        return replace(self.of(view.cluster()), view=view)

    def _shared_by(self, service: Service) -> _Shared:
        """Return what the service's tasks share, found once for all that a decision makes."""
        known, view = self._shared.get(service.id), self.view
        if known is None or known.service is not service:
            expected = expectation(view, service) if view is not None and iteration(service) is None else None
            known = self._shared[service.id] = _Shared(service, task_labels(service.spec, view), expected)
        return known

    def new_task(
        self,
        service: Service,
        now: int,
        *,
        slot: int = 0,
        node_id: str = "",
        wait: bool = False,
        not_before: int = 0,
        restarts: RestartHistory | None = None,
        because: str = "",
        ran_on: str = "",
        image_node: str = "",
        relieves: str = "",
    ) -> Task:
        """Return a new task of a service, with copies of all that it needs of it. One that is to `wait` is
        placed and made ready, and started by a later decision. `because` says why it is made."""
        stack = (service.spec.labels or {}).get(STACK, "")
        quota = quota_of(self.quotas, stack)
        allocated = service.endpoint or Endpoint()
        endpoint = msgspec.structs.replace(allocated, spec=service.spec.endpoint_spec or EndpointSpec())
        shared = self._shared_by(service)
        return Task(
            id=new_id(self.rng),
            service_id=service.id,
            service_name=service.spec.name,
            service_labels=shared.labels,
            expectation=shared.expectation,
            slot=slot,
            node_id=node_id,
            spec=task_spec(service),
            spec_version=service.spec_version,
            status=TaskStatus(state=TaskState.NEW, timestamp=now, message="created"),
            desired_state=TaskState.READY if wait else goal(service),
            endpoint=endpoint,
            job_iteration=iteration(service),
            held=held(service),
            log_driver=None if service.spec.task_template.log_driver else self.log_driver,
            bounded_log=True,
            registry_auth=service.login,
            not_before=not_before,
            restarts=restarts or RestartHistory(),
            trace="" if restarts else service.trace,
            created_because=because,
            ran_on=ran_on,
            relieves=relieves,
            image_node=image_node,
            default_limits=quota.default_limits if quota is not None else None,
        )


@dataclass(frozen=True)
class ServiceSnapshot:
    """A snapshot holds a service, its tasks in the order of their creation, the nodes, the state's version,
    and the time (wall clock, ns). `limited`: only so many of its tasks may wait (`backlog`)."""

    service: Service
    tasks: tuple[Task, ...]
    nodes: NodesById
    version: int
    now: int
    factory: TaskFactory
    limited: bool = False
    leads_since: int = 0
    """When this manager became the leader."""
    present: ServiceSpec | None = None
    """The service's stored spec, if `service` stands for its last good version."""
    images: PersistentMap[str, ClusterImage] | None = None
    """An update waits for these cluster images, by id. A simulation has none, as if all were there."""
    clock_set_at: int = 0
    """The leader last noticed a jump of its clock at this time."""

    @cached_property
    def waiting(self) -> Waiting:
        """Says which tasks are waited for on nodes that are down."""
        return Waiting(self.present or self.service.spec, self.nodes)

    @cached_property
    def data(self) -> LocalData:
        """Says where the slots have their local volumes."""
        return LocalData(self.service.spec, self.tasks, self.nodes)

    @cached_property
    def carried(self) -> dict[str, Carried]:
        """Says by id which tasks go along with data that leaves their nodes."""
        view = self.factory.view
        return carried(view, self.service.id, self.tasks, self.now) if view is not None else {}

    @property
    def rolls_back(self) -> bool:
        """Says whether the service's latest update is a rollback."""
        status = self.service.update_status
        return status is not None and status.state in _ROLLING_BACK

    @cached_property
    def _removed(self) -> dict[int, list[Task]]:
        by_slot: dict[int, list[Task]] = {}
        for task in self.tasks:
            outdated = task.desired_state.stops and task.job_iteration != iteration(self.service)
            if (task.desired_state >= TaskState.REMOVE or outdated) and not stopped(self, task):
                by_slot.setdefault(task.slot, []).append(task)
        return by_slot

    def dirty(self, task: Task) -> bool:
        """Return whether the task is not what the service's spec asks for now."""
        if task.spec_version and task.spec_version == self.service.spec_version:
            return False
        return dirty(self.service, task, self.nodes.get(task.node_id))

    @cached_property
    def safe_profile(self) -> Profile | None:
        """Return the profile of a safe stack's service. Other services are updated as Swarm does it."""
        view = self.factory.view
        return (
            profile(view, self.service)
            if view is not None and DEFAULTS in (self.service.spec.labels or ())
            else None
        )

    @cached_property
    def is_in_task_group(self) -> bool:
        """Says whether the service is a sidecar, or has one."""
        view = self.factory.view
        return view is not None and bool(group_name(view, self.service.spec))

    def is_upgrading(self, task: Task) -> bool:
        """Return whether the task may be upgrading its data, so that no move stops it."""
        view = self.factory.view
        return (
            view is not None
            and self.nodes.get(task.node_id) is not None
            and bool(awaited_upgrade(view, task))
        )

    def holder(self, number: int, node_id: str = "") -> Task | None:
        """Return a task that was removed from this place, as by scaling down or a job's next run, and has not
        stopped yet."""
        for task in self._removed.get(number, ()) if self.tasks else ():
            if node_id in ("", task.node_id):
                return task
        return None


@dataclass(frozen=True)
class Slot:
    """A slot is one replica's place: a number, or a node for a global service. `tasks` are oldest first."""

    number: int
    node_id: str
    tasks: tuple[Task, ...]

    @property
    def name(self) -> str:
        """Return the slot's name for messages."""
        return f"slot {self.number}" if self.number else f"node {self.node_id}"

    @property
    def newest(self) -> Task:
        """Return the task made last."""
        return self.tasks[-1]

    @cached_property
    def runnable(self) -> tuple[Task, ...]:
        """Return tasks that should run or get ready to."""
        return tuple(task for task in self.tasks if not task.desired_state.stops)

    @property
    def running(self) -> bool:
        """Return whether one of the runnable tasks runs."""
        return any(task.status.state == TaskState.RUNNING for task in self.runnable)

    @property
    def ran_on(self) -> str:
        """Return the node on which the slot's program ran last, or ""."""
        nodes = (task.node_id if started(task) else task.ran_on for task in reversed(self.tasks))
        return next(filter(None, nodes), "")


def age(task: Task) -> tuple[int, int]:
    """Return the key that sorts tasks from the oldest to the newest."""
    return task.created_version, task.created_at


def group(
    tasks: Iterable[Task], key: Callable[[Task], tuple[int, str]] = lambda task: task.slot_key
) -> dict[tuple[int, str], Slot]:
    """Group tasks by slot, without those that are to be removed: these belong to no slot any more."""
    by_slot: dict[tuple[int, str], list[Task]] = {}
    for task in tasks:
        if task.desired_state < TaskState.REMOVE:
            by_slot.setdefault(key(task), []).append(task)
    return {
        place: Slot(place[0], place[1], tuple(sorted(members, key=age))) for place, members in by_slot.items()
    }


def update_paused(service: Service) -> bool:
    """Return whether an update or roll-back waits for an operator."""
    status = service.update_status
    return status is not None and status.state in (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)


def stopped(snapshot: ServiceSnapshot, task: Task) -> bool:
    """Return whether the task holds nothing that its successor could collide with."""
    if task.status.state.terminal or not task.node_id:
        return True
    if task.status.state < TaskState.ASSIGNED and task.desired_state.stops:
        return True  # its node has never heard of it, and will not start it if it does
    if task.status.finishing and _makes_way(snapshot, task):
        return True
    node = snapshot.nodes.get(task.node_id)
    if node is None or lost_to_shutdown(snapshot, task):
        return True
    return node.status.state == NodeState.DOWN and not snapshot.waiting.awaited(task)


def _makes_way(snapshot: ServiceSnapshot, old: Task) -> bool:
    """A waiting successor's own labels count too: after a rollback, it is not of the service's version."""
    waiting = (t for t in snapshot.tasks if t.slot_key == old.slot_key and t.desired_state is TaskState.READY)
    versions = (snapshot.service.spec.labels, *(task.service_labels for task in waiting))
    return all(makes_way(old, labels) for labels in versions)


def lost_to_shutdown(snapshot: ServiceSnapshot, task: Task) -> str:
    """Return why a task is lost before its stopping node is down, or "". It has no data that a successor
    could collide with, it may run elsewhere, and it would not be awaited."""
    node = snapshot.nodes.get(task.node_id)
    if node is None or not node.description.stopping or task.status.state.terminal:
        return ""
    has_data = any(mount.source for mount in task.spec.mounts)
    if has_data or task.shown_slot is None or snapshot.waiting.delay_of(task) > 0:
        return ""
    return f"node {node.display_name} is stopping"


def eviction(snapshot: ServiceSnapshot, task: Task) -> str:
    """Return why a task that has not ended must leave a node that is down or no longer fits it, or "".
    A drain is no eviction: the user has asked for it."""
    node = snapshot.nodes.get(task.node_id)
    if node is None or task.status.state.terminal:
        return ""
    is_drained = node.status.state is not NodeState.DOWN and node.spec.availability is Availability.DRAIN
    return "" if is_drained else misplaced_on(node, task)


def misplaced(snapshot: ServiceSnapshot, task: Task) -> str:
    """Return why the task can't stay on its node, or "". A paused node keeps its tasks; one that is down,
    those that are awaited; any node, those whose data is still being copied or may be amid an upgrade.

    A task that another placement left alone is held to that one: its own is of the past.
    """
    if not task.node_id or snapshot.waiting.awaited(task):
        return ""
    if snapshot.is_in_task_group and (reason := _misplaced_in_group(snapshot, task)) is not None:
        return reason
    if (along := snapshot.carried.get(task.id)) is not None:
        if along.runs_on:
            return ""
        if along.move.phase.excludes_tasks:
            return f"its data moves to another node: {along.move.cause}"
    placement = snapshot.service.spec.task_template.placement
    if task.spec.placement != placement and not snapshot.dirty(task):
        spec = msgspec.structs.replace(task.spec, placement=placement)
        task = msgspec.structs.replace(task, spec=spec)
    reason = misplaced_on(snapshot.nodes.get(task.node_id), task) or lost_to_shutdown(snapshot, task)
    return "" if reason and snapshot.is_upgrading(task) else reason


def _misplaced_in_group(snapshot: ServiceSnapshot, task: Task) -> str | None:
    """Return `misplaced` as far as a task's group decides that; None if the usual rules apply."""
    view, node = snapshot.factory.view, snapshot.nodes.get(task.node_id)
    if view is None or node is None or node.status.state is NodeState.DOWN or task.status.state.terminal:
        return None
    if (owner := owner_of(task.service_labels)) is None:
        is_new_owner = not takes_followers(task) and followers(view, task.service_name)
        return "it gets its first sidecar" if is_new_owner else leaves_for_followers(view, task) or None
    # A follower stays as long as its owner, which first lets the requests in flight finish.
    return "" if has_owner_beside(view, task) else f"{owner.name}, whose network it uses, has stopped"


def misplaced_on(node: Node | None, task: Task) -> str:
    """Return why the task can't stay on this node (None: it was removed), or ""."""
    if node is None:
        return f"node {task.node_id} was removed"
    name = node.display_name
    if node.status.state == NodeState.DOWN:
        return f"node {name} is down"
    if node.spec.availability == Availability.DRAIN:
        return f"node {name} is drained"
    return violation(task, node)
