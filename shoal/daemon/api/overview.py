"""Serves a worker's overview: the node and its own tasks, in the format of the managers' overview."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import Query, documented
from cluster.api.problems import problem_rows
from cluster.api.rules import VIEWER
from cluster.extensions import cron
from cluster.objects import Endpoint, JobStatus, Node, NodeStatus, Service, Task, TaskStatus
from cluster.protocol.membership import Membership
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.rbac import UserRole
from cluster.seams import Clock
from cluster.spec import GlobalJobMode, GlobalMode, ServiceMode, ServiceSpec
from cluster.states import NodeState, Role
from cluster.values.ports import host_and_port
from manager.overview.rows import Overview
from manager.store.transaction import Transaction
from manager.store.view import View
from shoal.daemon.agent.runner import AgentRunner
from shoal.daemon.agent.task_logs import TaskLogs
from shoal.daemon.manager.proxy import ManagerProxy
from worker.api.caller import ASKS
from worker.api.http import add_route
from worker.engine import Engine
from worker.usage import count

if TYPE_CHECKING:
    from manager.controller.board import Board
    from manager.dispatcher.queries.usages import Usages


class OwnOverview:
    """This class builds the overview of one worker."""

    def __init__(self, engine: Engine, agents: AgentRunner, clock: Clock) -> None:
        self._engine = engine
        self._agents = agents
        self._clock = clock
        self._silent_since = 0
        self._board: Board | None = None
        """It keeps when each problem was first seen."""

    @cached_property
    def _usages(self) -> "Usages":
        from manager.dispatcher.queries.usages import Usages

        return Usages(self._clock)

    async def make(self, membership: Membership, service: str) -> bytes:
        """Return the overview as JSON, with the tasks of `service` (a name or id). Raises NotFound."""
        from manager.admission.lookup import find_service
        from manager.controller.board import Board
        from manager.dispatcher.queries.observed import Observed
        from manager.overview import Overviews

        usage = await asyncio.to_thread(count, self._engine, self._clock)
        self._usages.answered(membership.node_id, usage)
        node = Node(id=membership.node_id, description=self._engine.machine.describe({}, []))
        tasks, silence = self._agents.tasks, self._agents.error
        view = own_view(node, tasks)
        observed = Observed(connected=() if silence else (node.id,), used=self._usages.look({}))
        chosen = find_service(view, service).id if service else ""
        self._board = self._board or Board(lambda failure, error: None)
        now = self._clock.now()
        overview = await Overviews().make(view, view, observed, "", now, self._logs, (), chosen, self._board)
        self._silent_since = (self._silent_since or now) if silence else 0
        return _as_told_here(with_managers(overview, membership, silence, self._silent_since), tasks)

    async def _logs(self, request: LogRequest) -> AsyncIterator[LogChunk]:
        logs = TaskLogs(self._engine.logs)
        for task_id in request.task_ids:
            async for chunk in logs.read(task_id, request):
                yield chunk


def own_view(node: Node, tasks: Sequence[tuple[Task, TaskStatus]]) -> View:
    """Return a view of a cluster with this node alone, whose services want just the node's tasks.

    The last tasks of a removed service may still end here when there is a new one of its name: they are left
    out.
    """
    view = Transaction(View.empty())
    view.create(replace(node, status=NodeStatus(state=NodeState.READY)))
    newest = {task.service_name.lower(): task for task, _ in tasks if task.service_id}
    services = {task.service_id: task for task in newest.values()}
    for task, _ in sorted(tasks, key=lambda each: each[0].job_iteration or 0):
        if task.job_iteration and task.service_id in services:
            services[task.service_id] = task
    for task in services.values():
        view.create(_service_of(task))
    for task, status in tasks:
        if task.service_id in services:
            view.create(replace(task, status=status))
    return view


def _service_of(task: Task) -> Service:
    """A job has no schedule here: its other runs may have been on other nodes."""
    mode, job = ServiceMode(global_=GlobalMode()), None
    if task.job_iteration is not None:
        mode = ServiceMode(global_job=GlobalJobMode())
        job = JobStatus(job_iteration=task.job_iteration, last_execution=task.created_at)
    labels = {key: value for key, value in (task.service_labels or {}).items() if key != cron.LABEL}
    return Service(
        id=task.service_id,
        spec=ServiceSpec(name=task.service_name, labels=labels, task_template=task.spec, mode=mode),
        spec_version=task.spec_version,
        endpoint=task.endpoint or Endpoint(),
        job_status=job,
    )


def with_managers(overview: Overview, membership: Membership, silence: str, since: int = 0) -> Overview:
    """Add to an overview how to reach the managers. `silence` says why none is connected, or is "".
    `since`: when that was first seen."""
    places = ", ".join(host_and_port(each.address)[0] for each in membership.managers)
    note = f"This node is a worker: it shows its own tasks. Its managers show the whole cluster: {places}."
    if not silence:
        return replace(overview, note=note)
    from manager.problems.managers import lost_connection

    node = next((each.hostname for each in overview.nodes), membership.node_id)
    rows = problem_rows([lost_connection(node, silence, since)])
    return replace(
        overview,
        note=note,
        problems=(*map(str, rows), *overview.problems),
        problem_details=rows + overview.problem_details,
    )


def _as_told_here(overview: Overview, tasks: Sequence[tuple[Task, TaskStatus]]) -> bytes:
    """A worker's docker knows the containers of tasks, and not their services."""
    from manager.explain.runs import logs_command

    text = msgspec.json.encode(overview).decode()
    for task, _ in tasks:
        text = text.replace(logs_command(task), f"`docker logs {task.name}`")
    return text.encode()


def routes(
    app: web.Application, proxy: ManagerProxy, membership: Callable[[], Membership | None], own: OwnOverview
) -> None:
    """Register the overview's route."""

    @documented(Query("service", "Also list the tasks of this service"), returns=Overview)
    async def overview(request: web.Request) -> web.StreamResponse:
        """Show nodes, services, resource usage and problems, as `shoal top` does.

        A worker shows its own tasks.
        """
        node = membership()
        if proxy.attached or node is None or node.role is not Role.WORKER:
            return await proxy.forward(request)
        ASKS.get().require(UserRole.VIEWER, everywhere=True)
        body = await own.make(node, request.query.get("service", ""))
        return web.Response(body=body, content_type="application/json")

    add_route(app, "GET", "/shoal/overview", overview, VIEWER)
