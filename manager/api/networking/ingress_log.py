"""GET /shoal/ingress/logs collects the last lines of the nodes' access logs."""

from collections.abc import Iterable, Iterator

import msgspec
from aiohttp import web

from cluster.api.documented import Query, documented
from cluster.api.request import integer
from cluster.engine_json import Json
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Node
from cluster.objects.ingress import INGRESS_SETTINGS
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.reads import read

MAX_TAIL = 1000


@documented(
    Query("tail", "The number of requests (default 100)", int),
    Query("node", "Only the requests of this node"),
    returns=Json,
)
async def access_log(request: web.Request) -> web.Response:
    """Collect the latest lines of the nodes' access logs.

    The response has `Entries`, and in `Unread` the nodes that could not be read.
    """
    view, name = (await read(request)).view, request.query.get("node", "")
    tail = integer(request, "tail", 100)
    if not 1 <= tail <= MAX_TAIL:
        raise InvalidArgument(f"tail is {tail}: give 1 to {MAX_TAIL}; the nodes' files have the rest")
    nodes = [node for node in view.all(Node) if _is_meant(node, name)]
    if name and not nodes:
        raise NotFound(f"node {name} not found")
    able = [node.id for node in nodes if INGRESS_SETTINGS in node.description.engine.knows]
    reports = await request.app[ACCESS].agents.access_logs(able, tail)
    entries: list[Json] = []
    unread = {}
    for node in nodes:
        host, report = node.display_name, reports.get(node.id)
        if report is None:
            unread[host] = "it does not answer" if node.id in able else "its release keeps no access log"
        elif report.refused:
            unread[host] = report.refused
        else:
            entries += _entries(report.access_log, host)
    entries.sort(key=lambda entry: str(entry["time"]))
    return answer({"Entries": entries[-tail:], "Unread": unread})


def _is_meant(node: Node, name: str) -> bool:
    own = node.description
    return name in (node.id, own.hostname) if name else bool(own.http_port or own.https_port)


def _entries(lines: Iterable[str], host: str) -> Iterator[Json]:
    """A line without a time takes that of the one before; one that a power loss tore counts as lost."""
    time = ""
    for line in lines:
        try:
            entry = msgspec.json.decode(line, type=Json)
        except msgspec.MsgspecError:
            entry = {"lost": 1}
        time = entry.get("time", time)
        yield {"time": time, **entry, "node": host}
