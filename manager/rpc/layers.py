"""Tells nodes where to download image layers from (`manager.layer_sources`)."""

from collections.abc import Callable

from aiohttp import web

from cluster.api.request import body
from cluster.objects import Node
from cluster.protocol.layers import ClaimAnswer, LayerClaim, LayerEnd, LayerRequest
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.app import Handler, on_the_leader
from manager.layer_sources import LayerSources

_SOURCES: web.AppKey[LayerSources] = web.AppKey("layer_sources", LayerSources)


def routes(app: web.Application, own_node: Callable[[Handler], Handler], forwarded: str) -> None:
    """Add the handlers, for nodes and, under the prefix `forwarded`, for managers that pass them on."""
    app[_SOURCES] = LayerSources()
    for path, handler in (("", find), ("/end", end), ("/claim", claim)):
        there = on_the_leader(handler)
        app.router.add_post(f"/layers/{{node_id}}{path}", own_node(there))
        app.router.add_post(f"{forwarded}/layers/{{node_id}}{path}", there)


async def find(request: web.Request) -> web.Response:
    """Tell a node where to download a layer from (POST /layers/{node_id})."""
    wanted, node_id = await body(request, LayerRequest), request.match_info["node_id"]
    node = request.app[ACCESS].store.view().get(Node, node_id)
    host = node.status.address if node is not None else ""
    address = f"[{host}]:{wanted.port}" if ":" in host else f"{host}:{wanted.port}"
    gives = address if host and wanted.port else ""
    return answer(request.app[_SOURCES].find(wanted.digest, node_id, gives, wanted.failed))


async def end(request: web.Request) -> web.Response:
    """Record that a node's download of a layer ended, complete or not (POST …/end)."""
    said = await body(request, LayerEnd)
    request.app[_SOURCES].end(said.digest, request.match_info["node_id"], whole=said.whole)
    return answer({})


async def claim(request: web.Request) -> web.Response:
    """Answer whether the leader sent a node to the asking one for a layer (POST …/claim)."""
    asked = await body(request, LayerClaim)
    sources = request.app[_SOURCES]
    return answer(ClaimAnswer(sources.sent(asked.digest, asked.node_id, request.match_info["node_id"])))
