"""Answers a worker's request to diagnose its connectivity with the other nodes.

The worker learns only of itself and its own paths: no more than its packets would tell it.
"""

from collections.abc import Callable

from aiohttp import web

from cluster.api.request import flag
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.app import Handler, on_the_leader


def routes(app: web.Application, own_node: Callable[[Handler], Handler], forwarded: str) -> None:
    """Add the handler, for nodes and, under the prefix `forwarded`, for managers that pass it on."""
    there = on_the_leader(diagnose)
    app.router.add_post("/diagnosis/{node_id}", own_node(there))
    app.router.add_post(f"{forwarded}/diagnosis/{{node_id}}", there)


async def diagnose(request: web.Request) -> web.Response:
    """Diagnose the asking node and its paths (POST /diagnosis/{node_id})."""
    agents, node_id = request.app[ACCESS].agents, request.match_info["node_id"]
    return answer(await agents.diagnose(node_id, brief=flag(request, "brief")))
