"""A stack's viewers see its maintenance, and its deployers switch it."""

from aiohttp import web

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.api.stacks.maintenance import MaintenanceState, WantedMaintenance
from cluster.objects.stacks.stack import Maintenance
from cluster.rbac import UserRole
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read
from manager.api.workloads.deployments import stack_in
from manager.stacks.maintenance import state_of, switch


@documented(returns=MaintenanceState)
async def inspect_maintenance(request: web.Request) -> web.Response:
    """Get whether a stack is in maintenance."""
    stack = stack_in(request, UserRole.VIEWER)
    return answer(state_of((await read(request)).view, stack))


@documented(body=WantedMaintenance, returns=MaintenanceState)
async def switch_maintenance(request: web.Request) -> web.Response:
    """Have a stack's routes answer with a 503 page and a message, or end that."""
    stack, asked = stack_in(request, UserRole.DEPLOYER), await body(request, WantedMaintenance)
    access, who = request.app[ACCESS], caller(request)
    message = asked.message.replace("\r\n", "\n").strip()
    wanted = Maintenance(message=message, user=who.name, since=access.clock.now()) if asked.enabled else None
    await writes(request).update_retrying(lambda tx: switch(tx, stack, wanted))
    return answer(state_of(access.store.view(), stack))
