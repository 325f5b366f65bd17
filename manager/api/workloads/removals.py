"""A stack is removed at /shoal/stacks/{stack}/removal. /shoal/expiries lists those that go by themselves."""

from functools import partial

from aiohttp import web

from cluster.api.deployments import Expiry, Removal, RemovedObject, WantedRemoval
from cluster.api.documented import Query, documented
from cluster.api.request import body, strict_flag
from cluster.errors import InvalidArgument, NotFound
from cluster.objects import Node, Service, StackRemoval, Variables
from cluster.objects.deployment import Fate, RemovalPhase
from cluster.rbac import UserRole
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.pacing import computed
from manager.api.reads import confirm, read, state
from manager.api.workloads.deployments import stack_in
from manager.deployments import expiry
from manager.rbac.quotas import check_stored
from manager.removals import named, nodes, start
from manager.removals.steps import stopping
from manager.stacks.records import all_expiries, read_stack
from manager.store import Transaction, View


@documented(
    Query("dry-run", "Only list the objects that would go", bool), body=WantedRemoval, returns=Removal
)
async def remove_stack(request: web.Request) -> web.Response:
    """Remove a stack. The response comes at once, and the leader carries the removal out.

    It cancels a running deployment, and ends the stack's expiry.
    """
    stack, wanted = stack_in(request, UserRole.DEPLOYER), await body(request, WantedRemoval)
    if wanted.variables and not wanted.volumes:
        raise InvalidArgument("a stack's variables are deleted only with its volumes, which may need them")
    access, who, view = request.app[ACCESS], caller(request), (await confirm(request)).view
    if strict_flag(request, "dry-run"):
        removal = start.planned(view, stack, who, wanted, access.clock.now())
        return answer(await computed(request, view, partial(_preview, view, removal)))

    def write(tx: Transaction) -> None:
        start.begin(tx, start.planned(tx, stack, who, wanted, access.clock.now()), who, access.rng)
        if not tx.of_stack(Service, stack):  # a pattern has no end of names; what runs can always go
            check_stored(tx, who)

    await access.store.batch([write])  # in turn with the write that begins a deployment
    return answer(_report(access.store.view(), stack))


def _preview(view: View, removal: StackRemoval) -> Removal:
    left, names = {each.id: each for each in start.services(view, removal)}, list[tuple[str, str]]()
    while group := start.first_to_go(list(left.values())):
        names += sorted((each.kind, left.pop(each.id).spec.name) for each in group)
    others = [(each.kind, start.name(each)) for each in start.other_objects(view, removal)]
    names += [each for kind in ("secret", "config", "network") for each in sorted(others) if each[0] == kind]
    if removal.variables and read_stack(view, removal.id).variables:
        names.append((Variables.kind, removal.id))
    if removal.volumes:
        volumes = [(each.kind, start.name(each)) for each in start.volumes(view, removal)]
        names += [(kind, name) for kind, name in volumes if named.agreement(removal, name)]
        names += [("release", str(each.number)) for each in start.releases(view, removal)]
        names += [("image", each.id) for each in start.images(view, removal)]
    doomed = [RemovedObject(kind=kind, name=name, fate=Fate.DOOMED) for kind, name in names]
    return Removal(stack=removal.id, objects=doomed, takes_only_volumes=True)


@documented(returns=Removal)
async def inspect_removal(request: web.Request) -> web.Response:
    """Inspect a stack's removal. It is kept until all nodes have done their part, and ten minutes more."""
    stack = stack_in(request, UserRole.VIEWER)
    return answer(_report((await read(request)).view, stack))


def _report(view: View, stack: str) -> Removal:
    if (removal := view.get(StackRemoval, stack)) is None:
        raise NotFound(f"stack {stack} is not being removed")
    return Removal(
        stack=stack,
        ended=removal.phase is RemovalPhase.ENDED,
        tasks=len(stopping(view, removal)),
        objects=[
            RemovedObject(kind=each.kind, name=each.name, fate=each.fate, node=each.node, why=each.why)
            for each in removal.remnants
        ],
        nodes={
            node.display_name: nodes.hindrance(view, removal, id) or "it has not answered yet"
            for id in removal.nodes
            if (node := view.get(Node, id)) is not None
        },
    )


@documented(returns=list[Expiry])
async def list_expiries(request: web.Request) -> web.Response:
    """List the stacks that expire."""
    expiries = all_expiries(await state(request))
    return answer([expiry.report(stack, each) for stack, each in expiries.items()])
