"""Asks a manager for the plan of a change, and prints it."""

from collections.abc import Iterable
from functools import partial

import click

from cluster.errors import Conflict
from cluster.volumes.empty_volumes import FLAG
from shoal.cli.forms import one
from shoal.cli.output import print_json, print_line
from shoal.cli.session import Session
from shoal.client.answers import LineJson, PlanJson, ProposalJson
from shoal.client.task_ends import is_job
from shoal.stack.images import RESOLVE

resolve_option = partial(
    one,
    "--resolve-image resolve",
    "When to ask the registry for an image's digest",
    click.Choice(RESOLVE),
    show_default=True,
)


def with_reruns(plan: PlanJson, jobs: Iterable[str]) -> PlanJson:
    """Return the plan with a line for each of these wanted jobs whose service it removes first."""
    removed = {each["Name"] for each in plan.get("Services", ()) if each["Action"] == "remove"}
    for name in filter(removed.__contains__, jobs) if removed else ():
        again = f"{name} is recreated as a job, so it runs again even if it has completed."
        line: LineJson = {"Text": again, "Topic": "other", "Service": ""}
        plan = {**plan, "Lines": [*plan["Lines"], line], "Sentences": [*plan["Sentences"], again]}
    return plan


def show(session: Session, proposal: ProposalJson) -> None:
    """Print what a proposal would do. Raises Conflict if it would be refused."""
    jobs = (spec["Name"] for spec in proposal.get("Services", ()) if is_job({"Spec": spec}))
    show_plan(session, with_reruns(session.engine.post("/shoal/plan", proposal), jobs))


def show_plan(session: Session, answer: PlanJson, form: str = "table") -> None:
    """Print a plan, in sentences or as JSON. Raises Conflict if it would be refused."""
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
