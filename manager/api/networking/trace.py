"""GET /shoal/network/trace shows a packet's path, as its sender's node sees it."""

from aiohttp import web

from cluster.api.request import flag
from cluster.errors import InvalidArgument, NotFound, Unavailable
from cluster.objects import Task
from cluster.protocol.diagnosis import TraceQuery
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.reads import read
from manager.explain.formatting import host, place
from manager.store import View


async def network_trace(request: web.Request) -> web.Response:
    """Trace from a task, or from a service's first task, for a node that does not run it."""
    view, asked = (await read(request)).view, request.query
    query = TraceQuery(
        source=asked.get("from", ""),
        destination=asked.get("to", ""),
        protocol=asked.get("protocol", "tcp"),
        probe=flag(request, "probe"),
    )
    node = _node_of(view, query.source)
    report = await request.app[ACCESS].agents.trace(node, query)
    if report is None or not (report.trace or report.refused):
        why = "it has no connection to the managers" if report is None else "its version of Shoal is older"
        raise Unavailable(f"node {host(view, node)}, where {query.source} runs, can't be asked: {why}")
    if report.refused:
        raise InvalidArgument(report.refused)
    return answer(report.trace)


def _node_of(view: View, name: str) -> str:
    """The id of the node that runs a task or service of this name or id. Raises NotFound."""
    for task in view.all(Task):
        known = (task.id, place(task), task.service_name, task.service_id)
        if task.running and name in known:
            return task.node_id
    raise NotFound(f"no task or service {name} runs")
