"""Tells a machine whether another one is connected with its node's identity."""

from collections.abc import Callable

from aiohttp import web

from cluster.api.request import body
from cluster.errors import InvalidArgument
from cluster.protocol.clones import Claim
from cluster.values.addresses import is_ip
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.app import Handler, on_the_leader


def routes(app: web.Application, own_node: Callable[[Handler], Handler], forwarded: str) -> None:
    """Add the handler, for nodes and, under the prefix `forwarded`, for managers that pass it on."""
    there = on_the_leader(judge)
    app.router.add_post("/machines/{node_id}", own_node(there))
    app.router.add_post(f"{forwarded}/machines/{{node_id}}", there)


async def judge(request: web.Request) -> web.Response:
    """Judge a machine's claim (POST /machines/{node_id})."""
    claim = await body(request, Claim)
    if not is_ip(claim.address):
        raise InvalidArgument("a claim needs the machine's IP address")
    return answer(await request.app[ACCESS].agents.judge(request.match_info["node_id"], claim))
