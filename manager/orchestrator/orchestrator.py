"""The orchestrator finds the services that an event concerns, and reconciles each by its mode."""

import msgspec

from cluster.objects import Cluster, ClusterImage, DataMove, Node, Service, Task
from cluster.objects.user import team_stacks
from cluster.rbac import Teams
from cluster.seams import SECOND, Clock, Random
from cluster.states import TaskState
from cluster.values.stack_label import DEFAULTS, STACK
from manager.controller.base import Controller
from manager.controller.events import node_matters
from manager.controller.plan import Plan
from manager.images.needs import served_by
from manager.orchestrator import global_, replicated, stopping
from manager.orchestrator.backlog import MIN_BACKLOG, is_limited
from manager.orchestrator.data_moves import stopping_with
from manager.orchestrator.jobs import global_job, replicated_job
from manager.orchestrator.jobs.job import never_ran
from manager.orchestrator.plan import Create
from manager.orchestrator.snapshot import ServiceSnapshot, TaskFactory, misplaced_on
from manager.orchestrator.updates.member_turns import takes_turns
from manager.orchestrator.updates.rolling_update import config_of
from manager.sidecars.groups import followers, owner_service
from manager.store import Event, Store, View
from manager.store.service_keys import GLOBAL

_RECHECK = 2 * SECOND
"""A stop that is put off is decided again so often: no event marks a job's timeout or each upgrade's end,
and those of a group's other services do not concern this one."""


class Orchestrator(Controller):
    """The orchestrator keeps services as their specs ask: replicated and global ones, and jobs of both
    kinds."""

    name = "services"
    watches = (Service, Task, Node, Cluster, ClusterImage, DataMove)

    def __init__(self, store: Store, clock: Clock, rng: Random) -> None:
        super().__init__(store, clock)
        self._factory = TaskFactory(rng)
        self._leads_since = self._clock_set_at = 0
        self._awaiting: set[str] = set()
        """The services with awaited tasks: any node may become one that such a task could go to."""
        self._changing: set[str] = set()
        """The services whose last plan did more than create tasks: any write to them may have voided it."""

    async def start(self, view: View) -> None:
        """Queue all services, and note since when this manager leads."""
        self._leads_since = self.clock.now()
        await super().start(view)

    def clock_was_set(self) -> None:
        """Trust the time that seems to have passed no more than a new leader does."""
        super().clock_was_set()
        self._leads_since = self._clock_set_at = self.clock.now()

    def subjects(self, view: View) -> set[str]:
        """Return all services."""
        return {service.id for service in view.all(Service)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the changed service, or a changed task's; those with tasks on a node; those of a stack that
        is no team's any more."""
        match event.object:
            case Service() as service:
                return {service.id}
            case Task() as task if _is_on_its_way(event):
                return _rest_of_group(view, task)
            case Task() as task:
                of = view.get(Service, task.service_id)
                own = {of.id} if of is not None and _matters(view, event, of) else set()
                own |= _rest_of_group(view, task)
                has_ended = event.new is None or task.status.state > TaskState.RUNNING
                return own | stopping_with(view, task) if has_ended and view.count(DataMove) else own
            case Node() as node if node_matters(event):
                on_node = {task.service_id for task in view.tasks_on_node(node.id)}
                everywhere = {each.id for each in view.services_with(GLOBAL) if runs_everywhere(each)}
                return on_node | everywhere | self._awaiting | _updated_to_images(view)
            case DataMove() as move:
                return {each.id for name, _ in move.slots if (each := view.by_name(Service, name))}
            case ClusterImage() as image:
                return _updated_to_images(view, image.id)
            case Cluster() as cluster if isinstance(event.old, Cluster):
                freed = Teams(team_stacks(event.old.users) - team_stacks(cluster.users))
                services = view.all(Service) if freed else ()
                return {each.id for each in services if (each.spec.labels or {}).get(STACK) in freed}
        return set()

    def note(self, event: Event) -> None:
        """Queue what the event concerns. No decision depends on a service's addresses."""
        if event.object.id in self._changing or not _is_only_allocated(event):
            super().note(event)

    def size(self, view: View, subject: str) -> int:
        """Return the service's tasks, those to be made included."""
        service = view.get(Service, subject)
        wanted = replicated.replicas(service) if service is not None else 0
        return max(view.count_of_service(subject), wanted)

    def decide(self, view: View, subject: str) -> Plan:
        """Reconcile one service; nothing when it is gone (the reaper's work)."""
        service = view.get(Service, subject)
        self._changing.discard(subject)
        if service is None:
            self._awaiting.discard(subject)
            return Plan()
        if self._factory.view is not view:
            self._factory = self._factory.at(view)
        snapshot = ServiceSnapshot(
            service=service,
            tasks=tuple(view.tasks_of_service(subject)),
            nodes=view.by_id(Node),
            version=view.index,
            now=self.now(subject),
            factory=self._factory,
            limited=is_limited(view.cluster(), service),
            leads_since=self._leads_since,
            clock_set_at=self._clock_set_at,
            images=view.by_id(ClusterImage),
        )
        constrained = service.spec.task_template.placement is not None
        if constrained and snapshot.tasks and any(map(snapshot.waiting.awaited, snapshot.tasks)):
            self._awaiting.add(subject)
        else:
            self._awaiting.discard(subject)
        plan = reconcile(snapshot)
        if any(not isinstance(change, Create) for step in plan.steps for change in step):
            self._changing.add(subject)
        if _puts_off_a_stop(snapshot):
            plan.wake(snapshot.now + _RECHECK, _RECHECK)
        return plan


def _rest_of_group(view: View, task: Task) -> set[str]:
    """Return the ids of the owner of a sidecar's task, or of the sidecars of an owner's task."""
    owner = owner_service(view, task.service_labels)
    return {owner.id} if owner is not None else {each.id for each in followers(view, task.service_name)}


def _puts_off_a_stop(snapshot: ServiceSnapshot) -> bool:
    """Return whether a task that must stop may be waiting for its turn, or for its upgrade's end."""
    if snapshot.service.updating and takes_turns(snapshot, config_of(snapshot)):
        return True
    if snapshot.tasks and any(along.stops_later for along in snapshot.carried.values()):
        return True
    return DEFAULTS in (snapshot.service.spec.labels or ()) and any(
        misplaced_on(snapshot.nodes.get(task.node_id), task) and snapshot.is_upgrading(task)
        for task in snapshot.tasks
        if task.node_id and task.desired_state is TaskState.RUNNING
    )


def _updated_to_images(view: View, reference: str = "") -> set[str]:
    """Return the services whose update may wait for this cluster image, or for any."""
    return {
        service.id
        for service in (view.updating_services() if view.count(ClusterImage) else ())
        if (images := served_by(service)) and (not reference or reference in images)
    }


def runs_everywhere(service: Service) -> bool:
    """Return whether the service has a task on each node."""
    return global_.is_global(service) or global_job.is_global_job(service)


def reconcile(snapshot: ServiceSnapshot) -> Plan:
    """Decide about a service of any mode."""
    service = snapshot.service
    if service.stopped:
        return stopping.reconcile(snapshot)
    if never_ran(service):
        return Plan(notes={"job": "it runs by its schedule"})
    if replicated_job.is_replicated_job(service):
        return replicated_job.reconcile(snapshot)
    if global_job.is_global_job(service):
        return global_job.reconcile(snapshot)
    return global_.reconcile(snapshot) if global_.is_global(service) else replicated.reconcile(snapshot)


def _is_only_allocated(event: Event) -> bool:
    """Whether a service got its first ports and addresses, and is otherwise as it was."""
    old, new = event.old, event.new
    if not isinstance(old, Service) or not isinstance(new, Service) or new.endpoint is None:
        return False
    return old == msgspec.structs.replace(new, endpoint=None, version=old.version, updated_at=old.updated_at)


def _is_on_its_way(event: Event) -> bool:
    """Whether a task on its way to RUNNING, or that runs, is told no more than that: it needs no decision
    whatever its service is."""
    old, new = event.old, event.new
    return (
        isinstance(old, Task)
        and isinstance(new, Task)
        and old.desired_state == new.desired_state
        and old.node_id == new.node_id
        and old.given_up == new.given_up
        and old.status.finishing == new.status.finishing
        and (old.status.state == new.status.state or new.status.state < TaskState.RUNNING)
        and not new.moves
        and not _is_to_relieve(new)
    )


def _is_to_relieve(task: Task) -> bool:
    """Whether another task's stop may wait for this one's progress."""
    return bool(task.relieves) and task.desired_state < TaskState.RUNNING


def _matters(view: View, event: Event, service: Service) -> bool:
    """False for a task's way from NEW to RUNNING, which needs no decision; nor does the task itself when it
    was made as the service asks, and no other is to make room for it."""
    old, new = event.old, event.new
    if not isinstance(new, Task) or _is_to_relieve(new):
        return True
    if not isinstance(old, Task):
        as_asked = new.spec_version == service.spec_version and new.desired_state is TaskState.RUNNING
        return not (as_asked and not new.moves and _alone(view, service))
    if old.given_up != new.given_up or (old.node_id != new.node_id and _may_have_deferred(view, service)):
        return True
    begins = old.status.state < TaskState.RUNNING and new.status.state is TaskState.RUNNING
    if begins and old.desired_state == new.desired_state and _alone(view, service):
        return False
    return (
        old.desired_state != new.desired_state
        or old.status.finishing != new.status.finishing
        or (old.status.state != new.status.state and new.status.state >= new.status.state.RUNNING)
        or (old.node_id != new.node_id and not _well_placed(view, old, new, service))
        or (bool(new.moves) and old.status.state < TaskState.READY <= new.status.state)
    )


def _may_have_deferred(view: View, service: Service) -> bool:
    """Return whether slots of the service may get their tasks only as others get nodes."""
    job = replicated_job.is_replicated_job(service)
    wanted = replicated_job.max_concurrent(service) if job else replicated.replicas(service)
    return wanted > MIN_BACKLOG and is_limited(view.cluster(), service)


def _alone(view: View, service: Service) -> bool:
    """Whether no task that runs makes another one needless, or lets an update go on."""
    return (
        replicated.is_replicated(service)
        and not service.updating
        and view.count_of_service(service.id) <= replicated.replicas(service)
    )


def _well_placed(view: View, old: Task, new: Task, service: Service) -> bool:
    """Whether a task that was given a node is what its service asks for, and the node may still have it.

    The scheduler had seen all that was written before the task that it read: only what the node has become
    since then can be amiss.
    """
    if new.spec_version != service.spec_version:
        return False
    node = view.get(Node, new.node_id)
    if node is not None and node.description.stopping:
        return False
    return (node is not None and node.version < old.version) or not misplaced_on(node, new)
