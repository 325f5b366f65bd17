"""GET /shoal/overview sums up the cluster. The leader answers, and asks the nodes for their usage."""

from aiohttp import web

from manager.admission.lookup import find_service
from manager.api.access import ACCESS, OVERVIEWS
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.monitoring.problems import observe
from manager.api.networking.floating import shown
from manager.api.reads import paced_seen, read


async def overview(request: web.Request) -> web.Response:
    """Return the overview, with the tasks of `service`."""
    access = request.app[ACCESS]
    observed = await observe(access, request.app[OVERVIEWS].monitor)
    state = await read(request)
    visible, name = await paced_seen(request, state.view), request.query.get("service", "")
    return answer(
        await request.app[OVERVIEWS].make(
            state.view,
            visible,
            observed,
            state.managers.leader,
            access.clock.now(),
            access.logs,
            caller(request).stacks,
            find_service(visible, name).id if name else "",
            access.board,
            shown(request, state.view),
        )
    )
