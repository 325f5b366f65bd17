"""GET /shoal/logs searches a service's logs on all nodes, with those of its removed tasks."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import cache, partial

import msgspec
from aiohttp import web

from cluster.api.documented import SINCE, UNTIL, Query, documented
from cluster.api.request import moment
from cluster.errors import InvalidArgument, ShoalError
from cluster.objects import Node, Service, Task
from cluster.protocol.log_merge import batched
from cluster.protocol.log_search import WINDOW, FoundLine, LogSearch, weight
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.rbac import Caller
from cluster.spec import TaskSpec
from cluster.states import NodeState
from manager.api.access import ACCESS
from manager.api.caller import caller
from manager.api.monitoring.logs import log_tail
from manager.api.reads import read, seen
from manager.explain.formatting import host
from manager.rbac.task_secrets import Way, listed, obstacles
from manager.store import View

_JSON = msgspec.json.Encoder()


@documented(
    Query("service", "The service's name; it may have been removed", required=True),
    Query("text", "Only lines with this text, in any case"),
    SINCE,
    UNTIL,
    Query("tail", "Only the last N lines of each task; no effect with `text` or `until`"),
    returns="application/x-ndjson",
)
async def search_logs(request: web.Request) -> web.StreamResponse:
    """Search the logs of a service's present and removed tasks, in order of time.

    Each line has `Time`, `Stream`, `Task`, `Node` and `Data` (base64), or a `Warning` or an `Error`.
    A warning of logs that the caller may not read has `Withheld`.
    """
    whole, who, name = (await read(request)).view, caller(request), request.query.get("service", "")
    view = seen(request, whole)
    if not name:
        raise InvalidArgument("the parameter service is missing")
    service = view.by_name(Service, name)
    present = view.tasks_of_service(service.id) if service else []
    tasks: dict[str, Task] = {task.id: task for task in present if view.get(Node, task.node_id)}
    text = request.query.get("text", "")
    search = LogSearch(name, text, tuple(who.stacks), announce=bool(who.stacks), patterns=who.patterns)
    barred = {id: listed(obstacles(whole, who, task, Way.READ)) for id, task in tasks.items()}
    since, until = moment(request, "since"), moment(request, "until")
    query = LogRequest(
        request=0,
        task_ids=tuple(id for id in tasks if not barred[id]),
        since=since,
        until=until,
        tail=-1 if search.text or until else log_tail(request.query.get("tail", "")),
        search=search,
        window=WINDOW,
    )
    origins = {id: (task.name, task.node_id) for id, task in tasks.items()}
    hostname = cache(partial(host, view))
    response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
    await response.prepare(request)

    async def write(*batch: FoundLine) -> None:
        await response.write(_JSON.encode_lines(batch))

    for node in view.all(Node):
        if node.status.state is not NodeState.READY:
            await write(
                FoundLine(warning=f"node {hostname(node.id)} is down: its removed tasks are left out")
            )
    if any(task.status.container and task.id not in tasks for task in present):
        await write(FoundLine(warning="the logs of tasks on removed nodes are left out"))
    for what in dict.fromkeys(filter(None, barred.values())):
        await write(_withheld(what))

    async def lines() -> AsyncGenerator[FoundLine, None]:
        async for chunk in request.app[ACCESS].logs(query):
            if chunk.task_id not in barred:
                what = _bars_removed(whole, who, service, chunk)
                if what and what not in barred.values():
                    yield _withheld(what)
                barred[chunk.task_id] = what
            if barred[chunk.task_id] or not chunk.stream:
                continue
            named, node_id = origins.get(chunk.task_id) or (chunk.task_name, chunk.node_id)
            if named:
                yield FoundLine(chunk.timestamp, chunk.stream, named, hostname(node_id), chunk.data)

    try:
        async with aclosing(batched(lines(), lambda line: weight(line.data))) as batches:
            async for batch in batches:
                await write(*batch)
    except ShoalError as error:
        await write(FoundLine(error=str(error)))
    return response


def _bars_removed(view: View, who: Caller, service: Service | None, first: LogChunk) -> str:
    """Return what bars the caller from a removed task's log. If an earlier release has kept the log without
    the task's secrets and configs, those of the service count."""
    if first.payloads is not None:
        spec = TaskSpec(container_spec=first.payloads)
    elif service is not None:
        spec = service.spec.task_template
    else:
        return "secrets that an older version of Shoal did not record" if who.stacks else ""
    return listed(obstacles(view, who, Task(id=first.task_id, spec=spec), Way.READ))


def _withheld(what: str) -> FoundLine:
    return FoundLine(
        warning=f"you may not read the log of a task that has {what}: such logs are left out", withheld=True
    )
