"""A task's explanation says why it was made, why it is on its node, why it waits or ended, and what comes
next."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.extensions.readiness import PORTS
from cluster.extensions.sidecar import owner_of
from cluster.extensions.task_ends import STAYS_UNREADY
from cluster.objects import Node, ReplicatedVolume, Service, Task, TaskStatus
from cluster.spec import effective
from cluster.states import NodeState, RestartCondition, TaskReason, TaskState
from cluster.values.quantities import span
from cluster.volumes.replicated import volumes_of
from cluster.volumes.task_data import data_of
from manager.data.hold import Hold
from manager.data.remedies import remedies
from manager.data.renamed_nodes import naming_back
from manager.explain.failover import left_data_of, wait_for
from manager.explain.formatting import host, many, place
from manager.explain.runs import ended_before, failure_advice, how_it_ended, siblings
from manager.explain.snapshot import NoChance, snapshot_of
from manager.orchestrator.jobs.global_job import is_global_job
from manager.orchestrator.readiness import time_to_stop
from manager.orchestrator.restart import ENDED_BY_ITSELF, TIMEOUT, judge
from manager.orchestrator.snapshot import ServiceSnapshot, age, stopped
from manager.orchestrator.start_order import waits_for
from manager.replicated_volumes.drbd import tasks
from manager.replicated_volumes.problems import printable
from manager.scheduler.sidecars import owner_node
from manager.scheduler.volume_locality import RESTORING, RETURNING, UPGRADING
from manager.scheduler.why import Nodes, NodeVerdict, advice
from manager.sidecars.groups import owner_service
from manager.store import View
from manager.task_versions import image_id

AS_IT_SHOULD = "it runs as it should"


@dataclass
class TaskExplanation:
    """An explanation holds the sentences about one task. `next_at`: when the next step is due by the wall
    clock (ns), 0 when no time is set. `nodes`: what each node says to a task that waits for one. `ended`: the
    run, this one or one before, whose end is the first reason. `awaits`: it waits for a node that is down.
    With a `hold`, the advice is its ways out."""

    task: Task
    node: str
    summary: str
    why: list[str] = field(default_factory=list)
    placement: list[str] = field(default_factory=list)
    history: list[str] = field(default_factory=list)
    next: list[str] = field(default_factory=list)
    next_at: int = 0
    advice: list[str] = field(default_factory=list)
    nodes: list[NodeVerdict] = field(default_factory=list)
    ended: Task | None = None
    awaits: bool = False
    hold: Hold | None = None


def explain_task(view: View, task: Task, now: int, nodes: Nodes | None = None) -> TaskExplanation:
    """Explain a task; `now` is by the wall clock, in ns. `nodes` are those of the view."""
    service = view.get(Service, task.service_id)
    where = host(view, task.node_id) if task.node_id else ""
    state = task.status.state
    since = f" for {span(now - task.status.timestamp)}" if task.status.timestamp else ""
    at = f" on {where}" if where else ""
    report = TaskExplanation(task, where, f"task {place(task)} is {state.word}{at}{since}")
    if task.created_because:
        report.history.append(f"why it was created: {task.created_because}")
    if count := task.restarts.count:
        streak = task.restarts.streak
        report.history.append(
            f"this replica was restarted {many(count, 'time')} with the current spec"
            + (f", and the last {streak} tasks exited soon after starting" if streak > 1 else "")
        )
    if task.placed_because and task.node_id and not task.lacks_data:
        report.placement.append(task.placed_because)
    snapshot = snapshot_of(view, service, now) if service is not None else None
    if task.desired_state.stops or state.terminal:
        _ended(report, view, snapshot)
    else:
        _wanted(report, view, snapshot, now, nodes or Nodes(view))
    return report


# --- tasks that should run --------------------------------------------------------------------------------


def _wanted(
    report: TaskExplanation, view: View, snapshot: ServiceSnapshot | None, now: int, nodes: Nodes
) -> None:
    task, status = report.task, report.task.status
    node = view.get(Node, task.node_id) if task.node_id else None
    hold = nodes.hold(task)
    if node is not None and node.status.state == NodeState.READY and hold is None:
        _restarted(report, view, now)
    if status.state < TaskState.PENDING:
        report.why.append(
            f"it is waiting for IP addresses and ports to be allocated"
            f"{f': {status.error}' if status.error else ''}"
        )
    elif task.held:
        _held(report, view, snapshot)
    elif status.state < TaskState.ASSIGNED and owner_of(task.service_labels):
        _waits_in_group(report, view, hold, now)
    elif status.state < TaskState.ASSIGNED:
        if not (at_home := hold.why if hold else nodes.waits_at_home(task)):
            _pending(report, nodes)
        elif not _node_awaited(report, view, snapshot, task):
            report.why.append(at_home)
            report.next.append(
                "the task is assigned as soon as the node with its data or its group can run it"
            )
            _advise(report, view, hold, now)
    elif snapshot is not None and snapshot.waiting.awaited(task) and not is_global_job(snapshot.service):
        _node_awaited(report, view, snapshot, task)
    elif node is not None and node.status.state != NodeState.READY:
        report.why.append(
            f"node {report.node} is {node.status.state.value}, so the state of the task is unknown"
        )
        report.next.append(
            "a global job must run on this node, so the job waits until the node is back or is removed"
            if snapshot is not None and is_global_job(snapshot.service)
            else "the task is replaced on another node once its node is marked as down, or continues if the "
            "node reconnects"
        )
    elif hold is not None:
        report.why.append(hold.why)
        report.next.append("the task starts as soon as its node finds the data usable")
        _advise(report, view, hold, now)
    elif status.state == TaskState.RUNNING:
        _running(report, snapshot, now)
        if snapshot is not None and (left := left_data_of(view, snapshot.data, task)) is not None:
            report.why = [left.why, *(text for text in report.why if text != AS_IT_SHOULD)]
            report.advice.append(left.advice)
    elif status.state < TaskState.STARTING and (waits := list(_volume_waits(view, task, now))):
        report.why += waits
        report.next.append("the task starts when its volumes are available")
    elif task.desired_state < TaskState.RUNNING:
        _waiting(report, view, snapshot, now)
    elif status.state == TaskState.STARTING:
        _starting(report, view)
    else:
        report.why.append(f"node {report.node} is preparing the task: {status.message or status.state.word}")
        report.next.append("the task starts when its image is available and its network is set up")
    if snapshot is not None and snapshot.dirty(task):
        report.next.append("the task does not run the service's current spec, so the update will replace it")


def _volume_waits(view: View, task: Task, now: int) -> Iterator[str]:
    """Yield why a task can't have its sync volumes yet."""
    for name, wanted in volumes_of(task).items():
        volume = view.get(ReplicatedVolume, name) if wanted.size else None
        if volume is not None and (why := tasks.waits_for(view, volume, task, now)):
            yield printable(why)


def _node_awaited(report: TaskExplanation, view: View, snapshot: ServiceSnapshot | None, task: Task) -> bool:
    """Say for how long the node of a task, or of its data, is waited for; False if it is not down."""
    if snapshot is None or (wait := wait_for(view, snapshot.service, task, snapshot.now)) is None:
        return False
    report.why.append(wait.why)
    report.next.append(wait.next)
    report.advice += filter(None, [wait.advice])
    _advise(report, view, wait.hold, snapshot.now)
    report.next_at, report.awaits = wait.until, True
    return True


def _advise(report: TaskExplanation, view: View, hold: Hold | None, now: int) -> None:
    if hold is not None:
        report.hold = hold
        report.advice += map(str, remedies(view, report.task, hold, now))


def _restarted(report: TaskExplanation, view: View, now: int) -> None:
    """Why there was another run before this one, while that may happen again."""
    before, streak = ended_before(view, report.task, now), report.task.restarts.streak
    if before is None:
        return
    often = f"{streak} tasks in a row exited soon after starting"
    report.why.append(
        f"{often if streak > 1 else 'the previous task ended'}: {how_it_ended(view, before)[0]}"
    )
    report.ended = before
    report.advice += filter(None, (failure_advice(before),))


def _pending(report: TaskExplanation, nodes: Nodes) -> None:
    if away := nodes.waits_for(report.task):
        report.why.append(away)
        back = "its data" if away in (RESTORING, RETURNING, UPGRADING) else "a node that has the content"
        report.next.append(f"the task is scheduled as soon as {back} is available again")
        return
    report.nodes = nodes.verdicts(report.task)
    refusing = [verdict for verdict in report.nodes if verdict.filter]
    if len(refusing) < len(report.nodes):
        fits = next(verdict.hostname for verdict in report.nodes if not verdict.filter)
        report.why.append(f"the task is about to be scheduled: node {fits} can run it")
        return
    meant = nodes.meant_for(report.task, refusing)
    refusing = list(dict.fromkeys((*meant, *refusing)))
    report.why.append(f"no node can run the task ({many(len(report.nodes), 'node')} checked)")
    report.why += [f"node {verdict.hostname}: {verdict.reason}" for verdict in refusing[:_MAX_NODES]]
    if (more := len(refusing) - _MAX_NODES) > 0:
        report.why.append(f"and {more} more nodes (all of them with --json)")
    report.next.append("scheduling is retried as soon as a node changes or a task ends")
    after_renames = [_after_rename(report.task, each) for each in meant if each.former_name][:1]
    report.advice = list(dict.fromkeys((*after_renames, *advice(meant), *advice(report.nodes))))


def _after_rename(task: Task, verdict: NodeVerdict) -> str:
    return (
        f"{naming_back(verdict.hostname, verdict.former_name)}. Or change the constraint of service "
        f"{task.service_name} to the new name, or to `node.id=={verdict.node_id}`, which outlasts a rename."
    )


_MAX_NODES = 10


def _waits_in_group(report: TaskExplanation, view: View, hold: Hold | None, now: int) -> None:
    """Explain a sidecar's task that has no node. Only the node of its owner's task can take it."""
    task, owner = report.task, owner_service(view, report.task.service_labels)
    node_id, waits = owner_node(view, task)
    report.why.append(waits or task.status.error or "it is about to be assigned to its owner's node")
    report.next.append("the task starts on the node of the task whose network it uses")
    if owner is None:
        report.advice.append("deploy the service whose network it uses, or remove this service")
    elif owner.stopped:
        report.advice.append(f"start {owner.spec.name}, or stop this service too")
    elif hold is not None:
        _advise(report, view, hold, now)
    elif node_id:
        report.advice.append(f"constrain {owner.spec.name} to a node that can run both services")
    else:
        report.advice.append(f"see `shoal service explain {owner.spec.name}`")


def _held(report: TaskExplanation, view: View, snapshot: ServiceSnapshot | None) -> None:
    """Explain a task that waits for the dependencies of its service."""
    reasons = list(waits_for(view, snapshot.service)) if snapshot is not None else []
    report.why += [f"it waits for {reason}" for reason in reasons] or ["its dependencies are ready"]
    report.next.append("the task is then scheduled; later tasks of the service do not wait for dependencies")


def _waiting(report: TaskExplanation, view: View, snapshot: ServiceSnapshot | None, now: int) -> None:
    task = report.task
    if task.not_before > now:
        delay = span(task.not_before - task.created_at)
        grown = (
            ", increasing because the task keeps exiting soon after it starts"
            if task.restarts.streak > TIMEOUT
            else ""
        )
        report.why.append(
            f"it waits for the restart delay ({delay}{grown}), and is being prepared in the meantime"
        )
        report.next.append(f"it starts in {span(task.not_before - now)}")
        report.next_at = task.not_before
        return
    for other in siblings(view, task):
        holds = snapshot is None or not stopped(snapshot, other)
        if other.desired_state.stops and not other.status.state.terminal and other.node_id and holds:
            report.why.append(
                f"it waits until task {other.id} on node {host(view, other.node_id)} has stopped: two tasks "
                "of the same replica never run at once"
            )
            if not _node_awaited(report, view, snapshot, other):
                report.next.append(
                    "it starts when the previous task is reported as stopped; that task's "
                    f"{time_to_stop(other)}"
                )
            return
    report.why.append("it is ready, and about to be started")


def _starting(report: TaskExplanation, view: View) -> None:
    task = report.task
    if task.status.blocked:
        _lead_with(report, f"it is not ready: {task.status.error}")
    else:
        report.why.append(
            "its container is starting; the task counts as running once its hooks and checks have succeeded"
        )
    report.next.append("once it is ready, it gets its share of connections")
    if task.status.reason == TaskReason.NOT_LISTENING:
        report.advice.append(_listening_advice(view, task))


def _listening_advice(view: View, task: Task) -> str:
    cure = (
        f"the program listen on that port on all addresses (0.0.0.0), or list its ports in the label {PORTS}."
    )
    service = view.get(Service, task.service_id)
    has_data = any(data.written for data in data_of(task))
    if task.status.confined:
        return f"Make {cure}"
    if service is None or not service.updating or not has_data:
        return f"If the program is still starting, wait. Otherwise, make {cure}"
    before = service.previous_spec
    keeps_image = before is not None and image_id(before.task_template.image) == image_id(task.spec.image)
    return (
        f"The task may be {'working on' if keeps_image else 'upgrading'} its data, and stopping it could "
        f"damage the data. Check `shoal service logs {service.spec.name}`. If it is not, make {cure}"
    )


def _lead_with(report: TaskExplanation, why: str) -> None:
    """Give a first reason that is about this run, so that its check's output is shown beside it."""
    report.why.insert(0, why)
    report.ended = None


def _running(report: TaskExplanation, snapshot: ServiceSnapshot | None, now: int) -> None:
    task = report.task
    if task.status.reason == TaskReason.MACHINE_STOPS:
        report.why.append(
            "its machine is shutting down: the task receives no new connections and is being stopped"
        )
        report.next.append(
            "the task is replaced like any task on a node that is down, or when the machine is back"
        )
    elif task.status.stands_by:
        report.why.append("it is a standby: only the task that passes the readiness check gets connections")
        report.next.append("it gets connections when its program makes it the primary")
    elif task.status.healthy and not task.status.ready:
        _lead_with(
            report, "its readiness check fails: the task keeps running, but receives no new connections"
        )
        report.why += [f"it is {task.status.error}"] if task.status.error else []
        report.next.append("it gets connections again as soon as the check succeeds")
    elif task.status.healthy:
        again = f"it has been running again for {span(now - task.running_at)}"
        report.why.append(AS_IT_SHOULD if report.ended is None else again)
        if task.status.reason == TaskReason.CONNECTIONS_LOST:
            report.why.append(f"it {task.status.message}")
    else:
        _lead_with(report, "its health check fails: the task no longer receives connections")
        stays = STAYS_UNREADY.get(task.service_labels)
        report.next.append(
            "it receives connections again when the check passes" if stays else "it is stopped and replaced"
        )
        return
    if task.job_iteration is not None:
        report.next.append("when it ends with exit code 0, its completion counts and it is never run again")
    if snapshot is not None:
        report.next.append(f"if it fails, {_if_it_fails(task, now)}")


def _if_it_fails(task: Task, now: int) -> str:
    """Say what the restart policy would do if the task failed now."""
    failed = replace(task, status=TaskStatus(state=TaskState.FAILED), updated_at=now)
    verdict = judge(failed, now, NoChance())
    if not verdict.restart:
        return f"it is not replaced: {verdict.reason}"
    return f"a new task replaces it {f'after {span(verdict.delay)}' if verdict.delay else 'at once'}"


# --- tasks that ended or should end -----------------------------------------------------------------------


def _ended(report: TaskExplanation, view: View, snapshot: ServiceSnapshot | None) -> None:
    task, status = report.task, report.task.status
    if not status.state.terminal:
        report.why.append(f"it is being stopped: {task.stopped_because or 'its service no longer needs it'}")
        node = view.get(Node, task.node_id) if task.node_id else None
        if node is not None and node.status.state != NodeState.READY:
            report.next.append(
                f"node {report.node} is {node.status.state.value}; it is told to stop the task when it "
                "reconnects"
            )
        else:
            report.next.append(
                "the task is removed from the load balancers, then receives its stop signal and has its "
                "grace period to exit"
            )
    else:
        report.why += how_it_ended(view, task)
    _successor(report, view, snapshot)
    if status.state in ENDED_BY_ITSELF:
        report.ended = task
        report.advice += filter(None, (failure_advice(task),))


def _successor(report: TaskExplanation, view: View, snapshot: ServiceSnapshot | None) -> None:
    task = report.task
    if snapshot is None:
        report.next.append("its service was removed, so the task is removed too")
        return
    if task.desired_state >= TaskState.REMOVE:
        report.next.append("it is removed when it has stopped, and is not replaced")
        return
    newer = [other for other in siblings(view, task) if age(other) > age(task)]
    if newer:
        latest = newer[-1]
        where = f" on node {host(view, latest.node_id)}" if latest.node_id else ""
        report.next.append(
            f"task {newer[0].id} took its place"
            + (f"; now it is task {latest.id}" if len(newer) > 1 else "")
            + f", {latest.status.state.word}{where}"
        )
        return
    if task.job_iteration is not None and task.status.state == TaskState.COMPLETE:
        report.next.append("nothing: the task counts as completed until the job is run again")
        return
    verdict = judge(task, task.updated_at, NoChance(), service=snapshot.service)
    if verdict.restart and snapshot is not None and task.not_before > snapshot.now:
        report.next.append(f"it is replaced in {span(task.not_before - snapshot.now)} (restart delay)")
        report.next_at = task.not_before
    elif verdict.restart:
        report.next.append("it is about to be replaced")
    else:
        report.next.append(f"it is not replaced: {verdict.reason}")
        policy = effective.restart_policy(task.spec.restart_policy)
        if policy.condition == RestartCondition.NONE or policy.max_attempts:
            alive = task.node_id and not task.status.state.terminal
            caution = "It may still run on its node. When you are sure that it has stopped, " if alive else ""
            report.advice.append(f"{caution}`shoal service update --force {task.service_name}` runs it again")
