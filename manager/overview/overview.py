"""The overview lists nodes and services, with the reason wherever something is not as it should be."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from cluster.api.problems import problem_rows
from cluster.extensions.http import routed_names
from cluster.objects import Network, Node, Service, Task
from cluster.protocol.usage import Rate
from cluster.quotas.task_limits import task_limits
from cluster.rbac import Caller, UserRole
from cluster.states import NodeState, TaskState
from cluster.validation.specs import mode_word
from cluster.values.problem import Problem
from cluster.values.stack_label import STACK
from cluster.values.task_output import with_quote
from manager.controller.board import AUTOSCALER, Board
from manager.dispatcher.queries.observed import Observed
from manager.explain.addresses import ingress_ports, route_urls
from manager.explain.formatting import host, place, sentence
from manager.explain.service import ServiceExplanation, explain_service
from manager.failover.awaited import on_down_node
from manager.floating import standing as floating
from manager.orchestrator.jobs.job import never_ran
from manager.orchestrator.jobs.job_outcome import problems
from manager.overview.reasons import Reasons, service_reasons, with_job_reasons
from manager.overview.rows import JobState, NodeRow, Overview, ServiceRow, StackRow, TaskRow
from manager.overview.stacks import in_maintenance, stack_rows
from manager.problems import explainer
from manager.problems.backups import backup_notes
from manager.problems.last_lines import Logs
from manager.problems.monitor import Monitor
from manager.problems.nodes import acting_role, why_down
from manager.problems.shares import within_shares
from manager.problems.snapshot import Snapshot
from manager.problems.standing import Standing
from manager.rbac.task_secrets import shown_to
from manager.scheduler.why import Nodes
from manager.store import View
from manager.store.format import reminders

MAX_EXPLAINED = 20
"""The rows of so many services have all their reasons; further ones have their first."""


class Overviews:
    """This class makes overviews. What follows from the state alone is made once for each state."""

    def __init__(self, monitor: Monitor | None = None) -> None:
        self.monitor = monitor or Monitor()
        self._of: tuple[int, tuple[str, ...]] = (-1, ())
        self._stacks: tuple[StackRow, ...] = ()
        self._explained_at = 0
        self._explained: dict[str, ServiceExplanation] = {}
        self.problems: Sequence[Problem] = ()
        """These are the problems of the latest overview."""

    async def make(
        self,
        view: View,
        seen: View,
        observed: Observed,
        leader: str,
        now: int,
        logs: Logs,
        who: tuple[str, ...] = (),
        service: str = "",
        board: Board | None = None,
        addresses: Sequence[floating.Standing] = (),
    ) -> Overview:
        """Make an overview. `seen`: the view as the caller sees it, who has the stacks `who`. `now`: Unix
        time, ns. `service`: the id of the one whose tasks are told. `board`: the leader's."""
        board = board or Board()
        look = await self.monitor.look(Snapshot(view, seen, observed, board, now, who, addresses), logs)
        reasons = await self._reasons(look.snapshot, logs)
        services, pace = [], self.monitor.pace()
        rates = {id: rate for node in observed.used.values() for id, rate in node.tasks.items()}
        measured = {id for node in observed.used.values() for id in node.measured()}
        ports = ingress_ports(view)
        async for each in pace.each(look.snapshot.standings):
            why = reasons.get(each.service.id, Reasons())
            services.append(_service(look.snapshot, each, rates, measured, why, ports))
        nodes = [_node(view, node, observed, leader) async for node in pace.each(view.all(Node))]
        rows = _tasks(view, who, service, rates, measured) if seen.get(Service, service) else ()
        tasks = [each async for each in pace.each(rows)]
        if self._of != (view.index, who):
            self._of, self._stacks = (view.index, who), stack_rows(view, who)
        self.problems = within_shares(look.problems)
        for_admins = () if who else (*backup_notes(view, now), *(board.held_deletions() if board else ()))
        notes = (*reminders(view), *for_admins)
        return Overview(
            index=view.index,
            problems=tuple(map(str, self.problems)),
            nodes=tuple(nodes),
            services=tuple(services),
            tasks=tuple(tasks),
            note=" ".join(map(sentence, notes)),
            floating_addresses=tuple(addresses),
            problem_details=problem_rows(self.problems),
            stacks=self._stacks,
            in_maintenance=in_maintenance(view, who),
        )

    async def _reasons(self, snapshot: Snapshot, logs: Logs) -> dict[str, Reasons]:
        """Return the reasons of the services that have problems, by id."""
        view, now = snapshot.view, snapshot.now
        explained = await self._explain(snapshot)
        ended = {task.ended.id for report in explained.values() for task in report.tasks if task.ended}
        jobs = [
            (each.service, each.run, faults)
            for each in snapshot.standings
            if each.run is not None and any(faults := problems(each.service, each.run, now))
        ]
        failed = (view.get(Task, faults.failure.task_id) for _, _, faults in jobs if faults.failure)
        ended |= {task.id for task in failed if task is not None and task.status.state.terminal}
        lines = await self.monitor.explainer.last_lines.for_team(view, snapshot.who, logs, ended, now)
        reasons = {
            id: Reasons((e.text,), (e.advice,) if e.advice else ()) for id, e in snapshot.reasons.items()
        }
        reasons |= {id: service_reasons(report, lines) for id, report in explained.items()}
        for job, run, faults in jobs:
            rest = reasons[job.id] if job.id in explained else Reasons()
            reasons[job.id] = with_job_reasons(rest, view, job, run, faults, lines)
        return reasons

    async def _explain(self, snapshot: Snapshot) -> dict[str, ServiceExplanation]:
        """Explain the first services that are in trouble, by id."""
        view, now, nodes = snapshot.view, snapshot.now, None
        if abs(now - self._explained_at) > explainer.EXPLAIN_AGAIN:
            self._explained_at, self._explained = now, {}
        known, pace = self._explained, self.monitor.pace()
        degraded = [each.service async for each in pace.each(snapshot.standings) if each.degraded(view, now)]
        async for service in pace.each(degraded[:MAX_EXPLAINED]):
            if service.id not in known:
                nodes = nodes or Nodes(view)
                known[service.id] = explain_service(view, service, now, nodes, snapshot.board)
        return {service.id: known[service.id] for service in degraded[:MAX_EXPLAINED]}


def _service(
    snapshot: Snapshot,
    standing: Standing,
    rates: Mapping[str, Rate],
    measured: Collection[str],
    reasons: Reasons,
    http_ports: tuple[int, int],
) -> ServiceRow:
    service, total = standing.service, sum((rates.get(task.id, Rate()) for task in standing.running), Rate())
    ports = (service.endpoint.ports if service.endpoint else None) or ()
    attachments = service.spec.task_template.networks or service.spec.networks or ()
    networks = (snapshot.view.get(Network, each.target) for each in attachments)
    limits = [_memory_limit(task) for task in standing.running]
    load = snapshot.board.reasons[AUTOSCALER].get(service.id, "")
    wanted_ids = {task.id for task in standing.wanted}  # a waiting successor has the old task's count
    return ServiceRow(
        id=service.id,
        name=service.spec.name,
        stack=(service.spec.labels or {}).get(STACK, ""),
        image=service.spec.task_template.image.partition("@")[0],
        mode=mode_word(service.spec),
        running=len(standing.running),
        desired=standing.desired,
        restarts=sum(task.restarts.count for task in standing.wanted if task.relieves not in wanted_ids),
        ports=tuple(f"{port.published_port}:{port.target_port}/{port.protocol}" for port in ports),
        hosts=routed_names(service.spec),
        networks=tuple(network.spec.name for network in networks if network is not None),
        update=service.update_status.state.value if service.update_status is not None else "",
        cpu=round(total.cpu, 3),
        memory=total.memory,
        memory_limit=sum(limits) if all(limits) else 0,
        received=round(total.received),
        sent=round(total.sent),
        read=round(total.read),
        written=round(total.written),
        pids=total.pids,
        why=reasons.why,
        advice=reasons.advice,
        load=sentence(load) if load else "",
        measured=any(task.id in measured for task in standing.running),
        stopped=service.stopped,
        job=_job_state(standing),
        urls=tuple(route_urls(service, http_ports)),
    )


def _job_state(standing: Standing) -> JobState:
    run = standing.run
    if run is None:
        return JobState.NO_JOB
    if never_ran(standing.service):
        return JobState.SCHEDULED
    if run.succeeded:
        return JobState.DONE
    if run.failure is not None:
        return JobState.FAILED
    return JobState.RUNNING if standing.running else JobState.PENDING


def _tasks(
    view: View, who: tuple[str, ...], service_id: str, rates: Mapping[str, Rate], measured: Collection[str]
) -> Iterator[TaskRow]:
    """The latest task of each slot first, and the ended ones behind."""
    tasks = sorted(
        view.tasks_of_service(service_id), key=lambda task: (task.desired_state.stops, place(task))
    )
    reader = Caller(role=UserRole.VIEWER, stacks=who)
    for task in (shown_to(view, reader, each) for each in tasks):
        rate, node = rates.get(task.id, Rate()), view.get(Node, task.node_id)
        yield TaskRow(
            id=task.id,
            name=place(task),
            node=host(view, task.node_id) if task.node_id else "",
            state=task.status.state.word,
            since=task.status.timestamp,
            error=with_quote(task.status.error, task.status.quote),
            cpu=round(rate.cpu, 3),
            memory=rate.memory,
            memory_limit=_memory_limit(task) or (node.description.resources.memory_bytes if node else 0),
            received=round(rate.received),
            sent=round(rate.sent),
            read=round(rate.read),
            written=round(rate.written),
            pids=rate.pids,
            measured=task.id in measured,
        )


def _memory_limit(task: Task) -> int:
    """In bytes; 0 for none."""
    return task_limits(task).memory_bytes


def _node(view: View, node: Node, observed: Observed, leader: str) -> NodeRow:
    used = observed.used.get(node.id)
    usage, resources = used.usage if used else None, node.description.resources
    running = (task for task in view.tasks_on_node(node.id) if task.status.state is TaskState.RUNNING)
    return NodeRow(
        id=node.id,
        hostname=node.display_name,
        role=acting_role(node).value,
        leader=node.id == leader,
        state=node.status.state.value,
        connected=node.id in observed.connected,
        message="" if node.status.state is NodeState.READY else why_down(view, node, observed),
        availability=node.spec.availability.value,
        tasks=sum(not task.desired_state.stops and not on_down_node(view, task) for task in running),
        cpu=round(used.cpu, 2) if used is not None and used.cpu is not None else None,
        cpus=usage.cpus if usage else resources.nano_cpus // 10**9,
        memory=usage.memory if usage else 0,
        memory_total=usage.memory_total if usage else resources.memory_bytes,
        disk=usage.disk if usage else 0,
        disk_total=usage.disk_total if usage else 0,
    )
