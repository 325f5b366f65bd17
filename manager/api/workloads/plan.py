"""POST /shoal/plan says what a change would do, and writes nothing. Any manager answers."""

from aiohttp import web

from cluster.api.documented import Query, documented
from cluster.api.request import body, strict_flag
from cluster.engine_json import Json
from cluster.errors import InvalidArgument
from cluster.objects import Service
from cluster.rbac import Caller, UserRole
from cluster.seams import SECOND
from manager.api.access import ACCESS, Access
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.reads import read
from manager.explain.addresses import stack_warnings
from manager.planning import Outcome, Proposal, Simulation, outcome, propose
from manager.planning.proposal import Applied, verdicts
from manager.planning.sentences import plan_lines
from manager.planning.volumes import emptied, not_shared
from manager.rbac import Visible, check_changes
from manager.rbac.scoped import scoped
from manager.rbac.visible import may_see
from manager.store import Transaction, View

TIMEOUT = 10 * SECOND
"""A plan that takes longer is returned as far as it has come."""

MAX_TASKS = 10_000
"""A plan with more tasks would block the manager's event loop for too long."""


@documented(Query("check", "Only validate the proposal", bool), body=Proposal, returns=Outcome)
async def make_plan(request: web.Request) -> web.Response:
    """Preview a change (dry run).

    With `check=true` the response has `Refusals` (`Kind`, `Name`, `Message`, `Code`) instead, and
    `EmptyVolumes` if a service would start on one.
    """
    access = request.app[ACCESS]
    proposal = await body(request, Proposal)
    before = (await read(request)).view  # others' tasks need room, too
    who = caller(request)
    if strict_flag(request, "check"):
        return answer(await _checked(access, before, proposal, who))
    simulation = Simulation(before, access.clock.now(), access.rng)
    who.require(UserRole.DEPLOYER)
    applied: list[Applied] = []

    def write(tx: Transaction) -> None:
        applied.append(propose(scoped(tx, who), proposal, simulation.now, access.rng))
        if who.stacks:  # others may ask what a change would do that takes a higher role
            check_changes(tx, who)

    simulation.write([write])
    size = simulation.size(applied[0].services)
    if size > MAX_TASKS:
        raise InvalidArgument(f"the services would have {size} tasks, and a plan takes {MAX_TASKS} at most")
    return answer(await simulated_outcome(access, before, simulation, applied[0], who.stacks))


async def _checked(access: Access, before: View, proposal: Proposal, who: Caller) -> Json:
    """Return what would be refused, in steps: a large stack must not hold up the manager's writes."""
    tx, now = Transaction(before), access.clock.now()
    steps = access.store.turns.paced(verdicts(tx, proposal, now, access.rng, who), access.clock)
    refused = [each async for each in steps if each]
    after, _ = tx.commit(before.index + 1, now)
    made = (after.by_name(Service, spec.name) for spec in proposal.services)
    empty = emptied(before, after, [service.id for service in made if service is not None and not refused])
    return {"Refusals": refused, **({"EmptyVolumes": empty} if empty else {})}


async def simulated_outcome(
    access: Access, before: View, simulation: Simulation, applied: Applied, stacks: tuple[str, ...] = ()
) -> Outcome:
    """Run the simulation and return its outcome; with `stacks`, only for their services."""
    deadline = access.clock.monotonic() + TIMEOUT
    await simulation.run(set(applied.services), lambda: access.clock.monotonic() < deadline)
    result = outcome(before, simulation, applied)
    if stacks:
        own = {
            each.spec.name
            for view in (before, simulation.view)
            for each in view.all(Service)
            if may_see(each, stacks)
        }
        result.services = [each for each in result.services if each.name in own]
        visible = Visible().of(simulation.view, stacks)
        result.warnings = [*applied.warnings, *not_shared(visible, applied.services)]
    proposed = [each for id in applied.services if (each := simulation.view.get(Service, id))]
    proposed.sort(key=lambda each: each.spec.name)
    result.stack_warnings = list(stack_warnings(simulation.view, proposed))
    result.lines = plan_lines(result)
    result.sentences = [line.text for line in result.lines]
    return result
