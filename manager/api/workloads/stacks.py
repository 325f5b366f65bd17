"""/shoal/stacks shows what the cluster remembers of its stacks."""

from functools import partial

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.api.stacks.checkout import Question, Verdict
from cluster.api.stacks.stored import StoredStack
from cluster.objects import Stack
from cluster.rbac import UserRole
from manager.admission.predecessors import keepable_specs
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.pacing import computed
from manager.api.reads import read
from manager.api.workloads.deployments import stack_in
from manager.stacks import ownership
from manager.stacks.inputs import outline, shown_inputs, untracked_inputs
from manager.stacks.records import all_stacks, read_stack


@documented(returns=StoredStack)
async def inspect_stack(request: web.Request) -> web.Response:
    """Inspect what the cluster remembers of a stack, without the values of its variables."""
    name = stack_in(request, UserRole.VIEWER)
    view = (await read(request)).view
    stack = read_stack(view, name)
    removed = {service: outline(spec) for service, spec in keepable_specs(view, stack).items()}
    inputs, untracked = shown_inputs(stack), untracked_inputs(stack)
    return answer(replace(_shown(stack), inputs=inputs, untracked_inputs=untracked, removed=removed))


@documented(returns=list[StoredStack])
async def list_stacks(request: web.Request) -> web.Response:
    """List the stacks that have services, kept values or left data."""
    view, who = (await read(request)).view, caller(request)
    stacks = await computed(request, view, partial(all_stacks, view))
    return answer([_shown(each) for each in stacks if who.may_use(each.id)])


@documented(body=Question, returns=Verdict)
async def judge_checkout(request: web.Request) -> web.Response:
    """Ask whether a stack belongs to the project of a checkout. This changes nothing."""
    name, asked = stack_in(request, UserRole.VIEWER), await body(request, Question)
    view = (await read(request)).view
    judge = partial(ownership.verdict, view, name, caller(request), asked.checkout, asked.purpose)
    return answer(await computed(request, view, judge))


def _shown(stack: Stack) -> StoredStack:
    return StoredStack(
        name=stack.id,
        defaults=stack.defaults.value,
        origin=stack.project.origin,
        environment=stack.environment,
        variables=sorted(stack.variables),
    )
