"""/shoal/stacks shows what the cluster remembers of its stacks."""

from aiohttp import web

from cluster.api.documented import documented
from cluster.api.stacks.stored import StoredStack
from cluster.objects import Stack
from cluster.rbac import UserRole
from manager.api.answer import answer
from manager.api.reads import read
from manager.api.workloads.deployments import stack_in
from manager.stacks.records import read_stack


@documented(returns=StoredStack)
async def inspect_stack(request: web.Request) -> web.Response:
    """Inspect what the cluster remembers of a stack, without the values of its variables."""
    name = stack_in(request, UserRole.VIEWER)
    return answer(_shown(read_stack((await read(request)).view, name)))


def _shown(stack: Stack) -> StoredStack:
    return StoredStack(
        name=stack.id,
        defaults=stack.defaults.value,
        origin=stack.project.origin,
        environment=stack.environment,
        variables=sorted(stack.variables),
    )
