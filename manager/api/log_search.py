"""GET /shoal/logs searches a service's logs on all nodes, with those of its removed tasks."""

import msgspec
from aiohttp import web

from cluster.api.documented import SINCE, UNTIL, Query, documented
from cluster.api.request import moment
from cluster.errors import InvalidArgument, ShoalError
from cluster.objects import Node, Service, Task
from cluster.protocol.log_search import LOG_SEARCH, FoundLine, LogSearch
from cluster.protocol.messages import LogRequest
from cluster.states import NodeState
from manager.api.access import ACCESS
from manager.api.caller import caller
from manager.api.reads import state
from manager.explain.words import host


@documented(
    Query("service", "The service's name; it may have been removed", required=True),
    Query("text", "Only lines with this text, in any case"),
    SINCE,
    UNTIL,
    returns="application/x-ndjson",
)
async def search_logs(request: web.Request) -> web.StreamResponse:
    """Search the logs of a service's present and removed tasks.

    Each line has `Time`, `Stream`, `Task`, `Node` and `Data` (base64), or a `Warning` or an `Error`.
    """
    view, name = await state(request), request.query.get("service", "")
    if not name:
        raise InvalidArgument("the parameter service is missing")
    service = view.by_name(Service, name)
    listed = view.tasks_of_service(service.id) if service else []
    tasks: dict[str, Task] = {task.id: task for task in listed if view.get(Node, task.node_id)}
    search = LogSearch(name, request.query.get("text", ""), caller(request).stacks)
    since, until = moment(request, "since"), moment(request, "until")
    query = LogRequest(request=0, task_ids=tuple(tasks), since=since, until=until, search=search)
    response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
    await response.prepare(request)

    async def write(line: FoundLine) -> None:
        await response.write(msgspec.json.encode(line) + b"\n")

    for node in view.all(Node):
        down = node.status.state is not NodeState.READY
        if down or LOG_SEARCH not in node.description.engine.knows:
            why = "is down" if down else "runs an older release"
            await write(
                FoundLine(warning=f"node {host(view, node.id)} {why}: its removed tasks are left out")
            )
    if any(task.status.container and task.id not in tasks for task in listed):
        await write(FoundLine(warning="the logs of tasks on removed nodes are left out"))
    try:
        async for chunk in request.app[ACCESS].logs(query):
            task = tasks.get(chunk.task_id)
            named, node_id = (task.name, task.node_id) if task else (chunk.task_name, chunk.node_id)
            if named and search.matches(chunk.data):  # older nodes send every line
                await write(FoundLine(chunk.timestamp, chunk.stream, named, host(view, node_id), chunk.data))
    except ShoalError as error:
        await write(FoundLine(error=str(error)))
    return response
