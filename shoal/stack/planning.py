"""Asks a manager for the plan of a change, and prints it."""

from collections.abc import Sequence
from functools import partial

import click

from cluster import earlier_messages
from cluster.errors import Conflict
from cluster.volumes.empty_volumes import FLAG
from shoal.cli.forms import one
from shoal.cli.output import print_json, print_line
from shoal.cli.session import Session
from shoal.client.answers import LineJson, PlanJson, PlannedJson, ProposalJson
from shoal.client.engine.requests import Engine
from shoal.client.task_ends import is_job
from shoal.client_side.deploy import NEVER, RESOLVE, Deployment, Options
from shoal.compose.stack import Stack
from shoal.earlier.compose.risks import FLAG as NEW_READING
from shoal.earlier.new_reading import CAUSE, risks

resolve_option = partial(
    one,
    "--resolve-image resolve",
    "When to ask the registry for an image's digest",
    click.Choice(RESOLVE),
    show_default=True,
)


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


def plan_of(engine: Engine, proposal: ProposalJson) -> PlanJson:
    """Return the managers' plan of a proposal."""
    answer: PlanJson = engine.post("/shoal/plan", proposal)
    removed = {each["Name"] for each in answer.get("Services", ()) if each["Action"] == "remove"}
    for spec in proposal.get("Services", ()) if removed else ():
        if spec["Name"] in removed and is_job({"Spec": spec}):
            again = f"{spec['Name']} is created anew as a job, so it runs again even if it has completed."
            answer = with_lines(answer, [*plan_lines(answer), line_of(again)])
    return answer


def plan_lines(plan: PlanJson) -> list[LineJson]:
    """Return a plan's lines. An older manager sends only their texts."""
    return plan.get("Lines") or [line_of(text, *earlier_messages.topic(text)) for text in plan["Sentences"]]


def line_of(text: str, topic: str = "other", service: str = "") -> LineJson:
    """Return a line of a plan."""
    return {"Text": text, "Topic": topic, "Service": service}


def with_lines(plan: PlanJson, lines: list[LineJson]) -> PlanJson:
    """Return the plan with these lines in place of its own."""
    return {**plan, "Lines": lines, "Sentences": [line["Text"] for line in lines]}


def show(session: Session, proposal: ProposalJson, form: str = "table", asked: Sequence[str] = ()) -> None:
    """Print what a proposal would do, in sentences or as JSON. Raises Conflict if it would be refused.

    Args:
        asked: what a deployment would ask about first.
    """
    answer = plan_of(session.engine, proposal)
    if asked:
        last = f"The deployment asks first, or needs {NEW_READING}: {CAUSE}."
        answer = with_lines(answer, [*plan_lines(answer), *map(line_of, (*asked, last))])
        answer["NewReading"] = list(asked)
    if form == "json":
        print_json(answer)
    else:
        print_line(*answer["Sentences"])
    check_volumes(answer, allowed=session.allow_empty_volumes)


def check_volumes(answer: PlanJson, *, allowed: bool) -> None:
    """Raise Conflict if a plan starts a service on an empty volume, unless that is `allowed`."""
    if answer.get("EmptyVolumes") and not allowed:
        names = ", ".join(dict.fromkeys(each["Name"] for each in answer["EmptyVolumes"]))
        raise Conflict(f"this is refused without {FLAG}: {names} would start without the data of a volume")
