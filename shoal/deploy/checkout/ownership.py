"""Report a checkout to the managers, who judge whether a stack is its project's."""

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from cluster.api.stacks.checkout import Checkout, Purpose, Verdict
from cluster.errors import Conflict
from shoal.client.engine.requests import Engine
from shoal.client.stacks import stored
from shoal.compose.project.environments import Environment
from shoal.deploy.identity import origin_of


def checkout_of(folder: Path, stack: str, environment: Environment | None) -> Checkout:
    """Return what is known of a checkout without reading its files or its history."""
    origin = origin_of(folder)
    return Checkout(
        marks=origin.marks,
        origin=origin.name,
        former_marks=origin.former_marks,
        project=environment.project if environment else stack,
        environment=environment.name if environment else "",
        shared=environment.shared if environment else "",
    )


def judged(
    engine: Engine,
    stack: str,
    folder: Path,
    checkout: Checkout,
    purpose: Purpose,
    completed: Callable[[Checkout], Checkout] = lambda checkout: checkout,
) -> tuple[Checkout, Verdict]:
    """Return the checkout as it was last reported, and the verdict on it.

    Searching Git's history takes time, as may `completed`, which adds facts. Both are left out if the
    present marks settle the question.
    """
    verdict = stored.verdict(engine, stack, checkout, purpose)
    if verdict.settled:
        return checkout, verdict
    whole = replace(completed(checkout), former_marks=origin_of(folder, history=True).former_marks)
    return whole, verdict if whole == checkout else stored.verdict(engine, stack, whole, purpose)


def check(verdict: Verdict) -> None:
    """Raise Conflict if a verdict has objections."""
    if verdict.objections:
        refusal = Conflict("\n".join(verdict.objections))
        raise refusal.unless(verdict.flag) if verdict.flag else refusal
