"""The client asks for the plan of what it would write for a stack."""

from collections.abc import Sequence

from shoal.cli.session import Session
from shoal.client.answers import PlannedJson, ProposalJson
from shoal.client.engine.requests import Engine
from shoal.client_side.deploy import Deployment, Options
from shoal.compose.stack import Stack
from shoal.earlier.new_reading import risks
from shoal.stack.images import NEVER
from shoal.stack.planning import plan_of, show


def show_stack(session: Session, stack: Stack, prune: bool, form: str, resolve: str = NEVER) -> None:
    """Print what deploying the stack would do."""
    options = Options(prune=prune, resolve=NEVER, tell=lambda line: None)
    proposal = stack_proposal(session.engine, stack, options, resolve)
    show(session, proposal, form, risks(session.engine, stack))


def stack_proposal(engine: Engine, stack: Stack, options: Options, resolve: str) -> ProposalJson:
    """Return the proposal of a stack's deployment, with the restarts that its changes would cause."""
    proposal = Deployment(engine, stack, options).proposal(resolve)
    if any(each.restart for service in stack.services for each in service.depends_on.values()):
        _add_restarts(stack, proposal, plan_of(engine, proposal)["Services"])
    return proposal


def _add_restarts(stack: Stack, proposal: ProposalJson, planned: Sequence[PlannedJson]) -> None:
    """Force an update of each service that has `restart: true` for a dependency that would change."""
    changed = {each["Name"] for each in planned if each["Changes"] or each["Action"] == "remove"}
    for service, spec in zip(stack.services, proposal["Services"], strict=True):
        restarting = (each.name for each in service.depends_on.values() if each.restart)
        if changed.intersection(map(stack.namespace.scope, restarting)):
            spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
            changed.add(spec["Name"])
