"""POST /shoal/plan says what a change would do, and writes nothing. Any manager answers."""

from functools import partial

from aiohttp import web

from cluster.api.documented import Query, documented
from cluster.api.request import body, strict_flag
from cluster.engine_json import Json
from cluster.errors import InvalidArgument
from cluster.objects import Service
from cluster.rbac import Caller, UserRole
from cluster.seams import SECOND
from cluster.system.turns import Pace
from manager.api.access import ACCESS, Access
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.pacing import computed, pace
from manager.api.reads import read
from manager.explain.addresses import stack_warnings
from manager.planning import Outcome, Proposal, Simulation, outcome
from manager.planning.proposal import Applied, proposing, verdicts
from manager.planning.sentences import plan_lines
from manager.planning.volumes import emptied, not_shared, paths_at_stake
from manager.rbac import Visible
from manager.rbac.changes import checking
from manager.rbac.scoped import scoped
from manager.rbac.visible import may_see
from manager.store import Transaction, View

TIMEOUT = 10 * SECOND
"""A plan that takes longer is returned as far as it has come."""

MAX_TASKS = 10_000
"""A plan with more tasks would take the manager too long."""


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
    who.require(UserRole.DEPLOYER)
    tx, applied, now, steps = Transaction(before), Applied(), access.clock.now(), pace(request)
    await steps.run(proposing(scoped(tx, who), proposal, applied, now, access.rng))
    if who.stacks:  # others may ask what a change would do that takes a higher role
        await steps.run(checking(tx, who))
    after = (await _committed(steps, tx, now)) if tx.changes() else before
    if paths := await steps.compute(partial(paths_at_stake, before, after, applied.services), after.effort):
        applied.vacant = await access.agents.vacant(paths)
    simulation = await simulation_of(request, after)
    check_tasks(simulation, applied)
    return answer(await simulated_outcome(access, before, simulation, applied, who.stacks))


async def _committed(steps: Pace, tx: Transaction, now: int) -> View:
    return (await steps.compute(partial(tx.commit, tx.index + 1, now), tx.touched))[0]


async def simulation_of(request: web.Request, view: View) -> Simulation:
    """Return a simulation that begins at a state."""
    access = request.app[ACCESS]
    return await computed(request, view, partial(Simulation, view, access.clock.now(), access.rng))


def check_tasks(simulation: Simulation, applied: Applied) -> None:
    """Raise InvalidArgument if a plan has too many tasks to simulate."""
    if (size := simulation.size(applied.services)) > MAX_TASKS:
        raise InvalidArgument(f"the services would have {size} tasks, and a plan takes {MAX_TASKS} at most")


async def _checked(access: Access, before: View, proposal: Proposal, who: Caller) -> Json:
    """Return what would be refused, in steps: a large stack must not hold up the manager's writes."""
    tx, now = Transaction(before), access.clock.now()
    steps = Pace(access.store.turns, access.clock)
    refused = [each async for each in steps.each(verdicts(tx, proposal, now, access.rng, who)) if each]
    after = await _committed(steps, tx, now)
    made = (after.by_name(Service, spec.name) for spec in proposal.services)
    ids = [service.id for service in made if service is not None and not refused]
    empty = await steps.compute(partial(emptied, before, after, ids), after.effort)
    return {"Refusals": refused, **({"EmptyVolumes": empty} if empty else {})}


async def simulated_outcome(
    access: Access, before: View, simulation: Simulation, applied: Applied, stacks: tuple[str, ...] = ()
) -> Outcome:
    """Run the simulation and return its outcome; with `stacks`, only for their services."""
    deadline = access.clock.monotonic() + TIMEOUT
    steps = Pace(access.store.turns, access.clock)
    await simulation.run(set(applied.services), lambda: access.clock.monotonic() < deadline, steps)
    return await steps.compute(
        partial(_described, before, simulation, applied, stacks), simulation.view.effort
    )


def _described(before: View, simulation: Simulation, applied: Applied, stacks: tuple[str, ...]) -> Outcome:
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
