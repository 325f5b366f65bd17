"""Asks a manager for the plan of a change, and prints it."""

from collections.abc import Iterable, Sequence
from functools import partial

import click

from cluster import earlier_messages
from cluster.errors import Conflict
from cluster.volumes.empty_volumes import FLAG
from shoal.cli.forms import one
from shoal.cli.output import print_json, print_line
from shoal.cli.session import Session
from shoal.client.answers import LineJson, PlanJson, ProposalJson
from shoal.client.engine.requests import Engine
from shoal.client.task_ends import is_job
from shoal.earlier.compose.risks import FLAG as NEW_READING
from shoal.earlier.new_reading import CAUSE
from shoal.stack.images import RESOLVE

resolve_option = partial(
    one,
    "--resolve-image resolve",
    "When to ask the registry for an image's digest",
    click.Choice(RESOLVE),
    show_default=True,
)


def plan_of(engine: Engine, proposal: ProposalJson) -> PlanJson:
    """Return the managers' plan of a proposal."""
    answer: PlanJson = engine.post("/shoal/plan", proposal)
    jobs = (spec["Name"] for spec in proposal.get("Services", ()) if is_job({"Spec": spec}))
    return with_reruns(answer, jobs)


def with_reruns(plan: PlanJson, jobs: Iterable[str]) -> PlanJson:
    """Return the plan with a line for each of these wanted jobs whose service it removes first."""
    removed = {each["Name"] for each in plan.get("Services", ()) if each["Action"] == "remove"}
    for name in filter(removed.__contains__, jobs) if removed else ():
        again = f"{name} is recreated as a job, so it runs again even if it has completed."
        plan = with_lines(plan, [*plan_lines(plan), line_of(again)])
    return plan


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
    show_plan(session, plan_of(session.engine, proposal), form, asked)


def show_plan(session: Session, answer: PlanJson, form: str, asked: Sequence[str]) -> None:
    """Print a plan as `show` does."""
    if asked:
        last = f"The deployment requires confirmation or {NEW_READING}: {CAUSE}."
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
        raise Conflict(f"{names} would start without the data of a volume").unless(FLAG)
