"""In a safe stack, a task that must stop first serves on until its successor is prepared. Pure.

The successor names the old task (`Task.relieves`), and is only made ready: it gets its image, network and
container. Then the old task stops, and then the successor starts. So the preparation is no part of the gap,
and a successor that can't be prepared costs nothing.
"""

from cluster.api.deployments import SAFE
from cluster.extensions.autoscaling import replicas
from cluster.extensions.live_migration import moves_live
from cluster.extensions.min_running import min_running
from cluster.extensions.readiness import has_standbys
from cluster.extensions.task_ends import RESTARTS_LOST
from cluster.objects import Task
from cluster.spec import ServiceSpec
from cluster.states import NodeState, TaskState
from cluster.values.stack_label import DEFAULTS
from cluster.volumes.replicated import follows
from manager.controller.plan import Plan
from manager.orchestrator.plan import Desire
from manager.orchestrator.snapshot import ServiceSnapshot, Slot, misplaced
from manager.sidecars.groups import owner_service, owner_tasks


def can_be_relieved(snapshot: ServiceSnapshot, old: Task) -> bool:
    """Return whether a task's successor can be prepared while the task still runs."""
    service = snapshot.service
    labels = service.spec.labels or {}
    if labels.get(DEFAULTS) != SAFE or service.updates_at_once or not can_serve_on(snapshot, old):
        return False
    if old.job_iteration is not None:
        return False
    # These choose the moment of each stop themselves, by the tasks that serve then.
    if has_standbys(labels) or min_running(labels, len(snapshot.tasks)) or moves_live(labels):
        return False
    if snapshot.safe_profile is not None and snapshot.safe_profile.needs_its_address:
        return False  # a successor that is prepared beside the old task would have another address
    return not _needs_its_place(service.spec)


def can_serve_on(snapshot: ServiceSnapshot, old: Task) -> bool:
    """Return whether a task runs on a node that stays up, and no move of its data decides when it stops."""
    node = snapshot.nodes.get(old.node_id)
    is_up = node is not None and node.status.state is not NodeState.DOWN and not node.description.stopping
    return old.running and is_up and old.id not in snapshot.carried


def _needs_its_place(spec: ServiceSpec) -> bool:
    """Beside the old task, such a successor might be sent to another node, or preempt other tasks."""
    template = spec.task_template
    return bool(
        any(port.publish_mode == "host" for port in spec.ports)
        or (template.resources and template.resources.reservations)
        or (template.placement and template.placement.max_replicas)
        or any(mount.type == "cluster" for mount in template.mounts)
        or follows(spec)
    )


def relieved_by(slot: Slot, successor: Task) -> Task | None:
    """Return the task that a successor relieves, unless that has been told to stop."""
    return next((task for task in slot.runnable if task.id == successor.relieves), None)


def to_relieve(snapshot: ServiceSnapshot, slot: Slot, replaced: Task) -> Task | None:
    """Return the task that serves on while the replacement of a task is prepared.

    That is the one which a failed successor was to relieve, or the task itself if it must leave its node.
    """
    if (old := relieved_by(slot, replaced)) is not None:
        return old
    given_up = slot.newest.not_replaced and not snapshot.dirty(slot.newest)
    is_only_task = len(slot.runnable) == 1
    return replaced if is_only_task and not given_up and can_be_relieved(snapshot, replaced) else None


def stop_when_prepared(plan: Plan, snapshot: ServiceSnapshot, slot: Slot, old: Task, successor: Task) -> None:
    """Stop the old task once its successor is prepared, or turns out to find no place beside it."""
    updated = "the service was rolled back" if snapshot.rolls_back else "the service was updated"
    reason = misplaced(snapshot, old) or (updated if snapshot.dirty(old) else "")
    if not reason or snapshot.dirty(successor):
        return  # the change was taken back, so the successor is the one to go
    status = successor.status
    finds_no_place = status.state < TaskState.ASSIGNED and bool(status.error)
    is_due = status.state is TaskState.READY or finds_no_place
    if is_due and _stops_with_its_group(plan, snapshot, old, reason):
        plan.notes[slot.name] = f"task {old.id} stops with the task whose network it uses"
    elif is_due:
        plan.do(Desire(old, TaskState.SHUTDOWN, reason))
        plan.notes[slot.name] = f"task {old.id} stops: task {successor.id} waits to take its place"
    else:
        plan.notes[slot.name] = f"task {old.id} stops once task {successor.id} is prepared"


def _stops_with_its_group(plan: Plan, snapshot: ServiceSnapshot, old: Task, reason: str) -> bool:
    """Replace a sidecar by stopping its owner's task, if other groups can take the traffic meanwhile.

    An owner that ran on without its sidecar would get its share of the requests, and fail them. The owner
    stops when the other groups have started, unless those crash. Returns False for any other task.
    """
    view = snapshot.factory.view
    owner = owner_service(view, old.service_labels) if view is not None else None
    if view is None or owner is None or replicas(owner.spec) < 2 or not RESTARTS_LOST.get(owner.spec.labels):
        return False
    own = [task for task in owner_tasks(view, old) if task.node_id == old.node_id and task.running_at]
    are_starting = any(
        task.slot != old.slot and task.status.state < TaskState.RUNNING and not task.restarts.streak
        for task in view.tasks_of_service(owner.id)
        if not task.desired_state.stops and task.one_off is None
    )
    for task in () if are_starting else own:
        if not task.desired_state.stops:
            plan.do(Desire(task, TaskState.SHUTDOWN, f"its sidecar {old.service_name} is replaced: {reason}"))
    return bool(own)
