"""A service's explanation says how far it is from its spec, why, and what its orchestrator does next."""

from dataclasses import dataclass, field
from itertools import islice

from cluster.extensions.autoscaling import scaling
from cluster.extensions.cron import schedule
from cluster.extensions.registry import label_warnings
from cluster.objects import AuditRecord, Node, Service, Task, UpdateStatus
from cluster.spec import ServiceSpec, effective
from cluster.states import NodeState, TaskState, UpdateState
from cluster.validation.specs import mode_word
from cluster.values.quantities import span
from manager.controller.board import AUTOSCALER, WHOLE, Board
from manager.data.moving import describe, moves_of
from manager.explain.certificates import certificate_next, certificate_problems
from manager.explain.failover import left_data
from manager.explain.formatting import host, many
from manager.explain.http import mistaken, unreached
from manager.explain.jobs import job_advice, job_reasons
from manager.explain.leaving import stays
from manager.explain.left_files import left_files
from manager.explain.ports import (
    FLOATING_ADVICE,
    closed_port_advice,
    closed_ports,
    refused_at_floating,
    taken_ports,
)
from manager.explain.runs import ended_before
from manager.explain.snapshot import snapshot_of
from manager.explain.task import TaskExplanation, explain_task
from manager.explain.volumes import add_problems
from manager.failover.awaited import on_down_node
from manager.images.problems import image_problems
from manager.orchestrator.global_ import is_global
from manager.orchestrator.jobs.global_job import NO_NODE, matches_no_node
from manager.orchestrator.jobs.job import completed, is_job, never_ran, of_iteration, present
from manager.orchestrator.jobs.job_outcome import present_run, problems
from manager.orchestrator.jobs.replicated_job import is_replicated_job, max_concurrent, total_completions
from manager.orchestrator.orchestrator import reconcile
from manager.orchestrator.readiness import is_well
from manager.orchestrator.replicated import replicas
from manager.orchestrator.snapshot import Slot, age, update_paused
from manager.profile import profile
from manager.replicated_volumes.problems import volume_problems
from manager.replicated_volumes.status import sentences
from manager.replicated_volumes.visible import volumes_of_services
from manager.scheduler.why import Nodes
from manager.store import View

_MAX_SHOWN = 20
AS_ITS_SPEC_ASKS = "nothing: the service matches its spec"
_MAX_DIFFERENCES = 3


@dataclass
class ServiceExplanation:
    """An explanation holds sentences, and the tasks that are not as they should be. `next_at` as in a task's
    explanation."""

    service: Service
    mode: str
    summary: str
    why: list[str] = field(default_factory=list)
    next: list[str] = field(default_factory=list)
    next_at: int = 0
    advice: list[str] = field(default_factory=list)
    tasks: list[TaskExplanation] = field(default_factory=list)
    no_node: bool = False
    """The service is a global job that no node may run."""
    background: set[str] = field(default_factory=set)
    """These sentences of `why` are not the reason why tasks are missing or unwell now."""

    def mention(self, *sentences: str) -> None:
        """Add sentences to `why` as background."""
        self.why += sentences
        self.background.update(sentences)


def explain_service(
    view: View, service: Service, now: int, nodes: Nodes | None = None, board: Board | None = None
) -> ServiceExplanation:
    """Explain a service; `now` is by the wall clock, in ns. `nodes` are those of the view, and `board` is the
    leader's."""
    board = board or Board()
    tasks = (task.id for task in view.tasks_of_service(service.id))
    failures = board.failures_of({service.id, *tasks}) if board.failures else []
    try:
        report = _explain(view, service, now, nodes, board)
    except Exception:
        if not failures:
            raise
        # The controllers' decisions are made again here, and fail as they did there.
        report = ServiceExplanation(service, mode_word(service.spec), f"service {service.spec.name}")
    why = [each.about("it") for each in failures] + [each.about("") for each in board.failures_of({WHOLE})]
    report.why[:0] = dict.fromkeys(why)
    report.why += [reason for name, reason in board.reasons_for(service.id).items() if name != AUTOSCALER]
    report.mention(*label_warnings(service.spec))
    if failures:
        report.next[:] = [step for step in report.next if step != AS_ITS_SPEC_ASKS]
    return report


def _explain(view: View, service: Service, now: int, nodes: Nodes | None, board: Board) -> ServiceExplanation:
    report = ServiceExplanation(service, mode_word(service.spec), _standing(view, service))
    if service.stopped:
        report.next.append("nothing, until it is started")
        report.advice.append("`shoal compose start` starts it, as does a deployment or any update.")
        return report
    snapshot = snapshot_of(view, service, now)
    plan = reconcile(snapshot)
    if is_job(service):
        _earlier_runs(report, view, now)
    if service.endpoint is None:
        report.why.append("its ports and virtual addresses are not allocated yet")
    if service.update_status is not None:
        _update(report, service.update_status, now)
    if service.rollout is not None and (good := service.rollout.good) is not None:
        promoted = "it was promoted to" if service.rollout.promoted else "its share is"
        report.why.append(
            f"a new revision is running as a canary, and {promoted} {service.rollout.share}; the other "
            f"tasks use the last good revision{_image_of(good.spec)}, which an abort also returns to"
        )
    if closed := closed_ports(service, taken_ports(view)):
        report.why += closed
        report.advice.append(closed_port_advice(view, service))
    wrong_port = mistaken(view, service)
    for why, advice in (
        unreached(view, service, board),
        wrong_port,
        certificate_problems(view, [service], now, board),
    ):
        report.why += why
        report.advice += advice
    report.why += sentences(view, snapshot.tasks, now)
    report.mention(*(describe(view, move) for move in moves_of(view, service)[:_MAX_SHOWN]))
    wanted = [task for task in snapshot.tasks if not task.desired_state.stops]
    report.mention(*(stay.why for stay in islice(stays(view, service, wanted), _MAX_SHOWN)))
    left = list(islice(left_data(view, service), _MAX_SHOWN))
    report.why[:0] = [each.why for each in left]
    report.advice[:0] = [each.advice for each in left]
    for files in islice(left_files(view, service), _MAX_SHOWN):
        report.mention(files.why(view))
        report.advice.append(files.advice(view))
    if matches_no_node(view, service):
        report.no_node = True
        report.mention(NO_NODE)
    for subject, note in plan.notes.items():
        if subject == "update" and not update_paused(service):
            report.why.append(f"the update: {note}")
        elif subject in ("release", "backlog"):
            report.why.append(note)
    report.mention(*(f"node {host(view, id)}: no task: {reason}" for id, reason in plan.unserved.items()))
    nodes, tasks = nodes or Nodes(view), unhealthy_tasks(view, service, now)
    report.tasks += [explain_task(view, task, now, nodes) for task in tasks[:_MAX_SHOWN]]
    if (more := len(tasks) - _MAX_SHOWN) > 0:
        report.why.append(f"not shown: {many(more, 'more task')} with problems")
    told = " ".join(report.advice)
    report.advice += dict.fromkeys(text for task in report.tasks for text in task.advice if text not in told)
    of_volumes = volume_problems(view, volumes_of_services(view, [service]), now)
    add_problems(of_volumes[:_MAX_SHOWN], report.why, report.advice)
    of_images = list(image_problems(view, [service]))
    for each in of_images:
        report.mention(each.text)
        report.advice.append(each.advice)
    if refused := list(refused_at_floating(view, service)):
        report.mention(*refused)
        report.advice.append(FLOATING_ADVICE)
    report.next_at = plan.wake_at or 0
    if plan.wake_at is not None and service.updating:
        report.next.append(f"the update's next step is due in {span(plan.wake_at - now)}")
    times = schedule(service.spec.labels)
    if times and is_replicated_job(service) and not (total_completions(service) and max_concurrent(service)):
        report.next.append("its schedule starts no task while it is scaled to 0")
    elif times is not None:
        report.next_at = report.next_at or times.following(now)
        report.next.append(f"it runs next in {span(times.following(now) - now)}")
    if (load := scaling(service.spec)) is not None:
        reason = board.reasons[AUTOSCALER].get(service.id)
        because = f": {reason}" if reason else ""
        report.next.append(
            f"it is scaled between {load.least} and {load.most} tasks, depending on its load{because}"
        )
    if is_job(service) and any(task.running for task in present(snapshot)):
        report.next.append("when a task completes, the next task starts if more completions are required")
    elif not (report.tasks or left or plan.steps or service.updating) and times is None and load is None:
        idle = "its tasks keep running, but HTTP requests fail" if wrong_port[0] else AS_ITS_SPEC_ASKS
        idle = "its tasks keep running; its image needs attention" if of_images else idle
        idle = certificate_next(view, service, now) or idle
        report.next.append("its tasks keep running; its volumes need attention" if of_volumes else idle)
    return report


def _earlier_runs(report: ServiceExplanation, view: View, now: int) -> None:
    """Tell of the failed and missed runs that the present tasks don't explain."""
    run = present_run(view, report.service)
    trouble = problems(report.service, run, now)
    if run.failure is not None:
        trouble = trouble._replace(failure=None)
    report.mention(*job_reasons(view, report.service, trouble))
    if run.failure is None:
        report.advice += job_advice(view, report.service, trouble, runs=run.active is not None)


def _image_of(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    return f" ({container.image.partition('@')[0]})" if container else ""


def _standing(view: View, service: Service) -> str:
    name = f"service {service.spec.name}"
    tasks = view.tasks_of_service(service.id)
    if service.stopped:
        return f"{name}: it is stopped"
    if never_ran(service):
        return f"{name}: it has not run yet"
    if is_job(service):
        of_now = [task for task in tasks if of_iteration(service, task)]
        wanted = [task for task in of_now if not task.desired_state.stops]
        running = sum(
            task.status.state == TaskState.RUNNING and not on_down_node(view, task) for task in wanted
        )
        done = len({task.slot or task.node_id for task in of_now if task.status.state == TaskState.COMPLETE})
        if is_replicated_job(service):
            total, at_once = total_completions(service), max_concurrent(service)
            return f"{name}: {done} of {total} completed, {running} running, at most {at_once} at a time"
        return f"{name}: completed on {many(done, 'node')}, running on {running}"
    wanted = [task for task in tasks if not task.desired_state.stops and not on_down_node(view, task)]
    running = sum(task.status.state == TaskState.RUNNING for task in wanted)
    serving = sum(task.status.state == TaskState.RUNNING and task.status.fit for task in wanted)
    sick = f", {running - serving} of them not receiving connections" if serving < running else ""
    if standbys := sum(task.status.stands_by for task in wanted):
        sick += f" ({standbys} on standby{'' if serving else ', and no primary'})"
    if done := len(profile(view, service).completed_slots):
        return f"{name}: {many(done, 'task')} completed, {running} running"
    if is_global(service):
        return f"{name}: {running} of {len(wanted)} tasks run{sick}, one on each node that may run it"
    return f"{name}: {running} of {replicas(service)} replicas run{sick}"


def unhealthy_tasks(view: View, service: Service, now: int) -> list[Task]:
    """Return the newest task of each slot that is not as it should be, slot by slot."""
    slots: dict[tuple[int, str], list[Task]] = {}
    for task in view.tasks_of_service(service.id):
        if task.desired_state < TaskState.REMOVE and (not is_job(service) or of_iteration(service, task)):
            slots.setdefault(task.slot_key, []).append(task)
    unhealthy, done = [], profile(view, service).completed_slots
    for (number, node_id), tasks in sorted(slots.items()):
        slot = Slot(number, node_id, tuple(sorted(tasks, key=age)))
        if (number, node_id) in done or (is_job(service) and completed(slot)):
            continue
        newest = slot.newest
        node = view.get(Node, newest.node_id)
        fine = newest.status.state == TaskState.RUNNING and is_well(view, newest)
        fine = fine and node is not None and node.status.state == NodeState.READY
        fine = fine and ended_before(view, newest, now) is None
        if not fine or newest.desired_state.stops:
            unhealthy.append(newest)
    return unhealthy


def _update(report: ServiceExplanation, status: UpdateStatus, now: int) -> None:
    spec = report.service.spec
    since = span(now - status.started_at)
    config = effective.update_config(spec.update_config)
    match status.state:
        case UpdateState.UPDATING:
            report.why.append(
                f"an update has been in progress for {since}, {_pace(config.parallelism, config.order)}"
            )
        case UpdateState.ROLLBACK_STARTED:
            config = effective.update_config(spec.rollback_config)
            pace = _pace(config.parallelism, config.order)
            report.why.append(f"it is being rolled back, {pace}: {status.message}")
        case UpdateState.PAUSED | UpdateState.ROLLBACK_PAUSED:
            report.why.append(status.message)
            report.next.append("tasks that fail are still replaced, but no more tasks are updated")
            report.advice.append(
                f"Fix the cause and resume the update with `shoal service update {spec.name}`, or run "
                f"`shoal service rollback {spec.name}`."
            )
        case _:
            cause = f": {status.cause}" if status.cause else ""
            report.mention(f"{status.message} {span(now - status.completed_at)} ago{cause}")


def _pace(parallelism: int, order: str) -> str:
    many = f"{parallelism} at a time" if parallelism else "all at once"
    return f"{many}, {'new tasks first' if order == 'start-first' else 'old tasks stop first'}"


def last_change(view: View, service: Service, now: int, earliest: int = 0) -> list[str]:
    """Return who updated the service, when and how; nothing if it was never updated. `now` in ns.

    No rollback can go to a version before the `earliest`.
    """
    records = [
        each
        for each in view.all(AuditRecord)
        if each.object_id == service.id and each.action == "update" and each.before
    ]
    if not records:
        return []
    last = records[-1]
    more = len(last.differences) - _MAX_DIFFERENCES
    what = "; ".join(last.differences[:_MAX_DIFFERENCES]) + (f"; and {more} more" if more > 0 else "")
    text = f"{last.user or 'somebody'} changed it {span(now - last.created_at)} ago: {what}"
    if (before := last.created_version - 1) >= earliest:
        text += f". `shoal rollback {service.spec.name} --to {before}` undoes that change"
    return [text]
