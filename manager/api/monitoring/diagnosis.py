"""GET /shoal/cluster/diagnosis reports the nodes' state and whether they reach each other."""

from aiohttp import web

from manager.api.access import ACCESS
from manager.api.answer import answer


async def cluster_diagnosis(request: web.Request) -> web.Response:
    """Ask all nodes for their diagnosis, which takes some seconds."""
    return answer(await request.app[ACCESS].agents.diagnose())
