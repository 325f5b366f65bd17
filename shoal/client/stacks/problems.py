"""A report on a stack shows its own problems, and those that the managers say affect it."""

from cluster.errors import ShoalError
from cluster.values.problem import Level
from shoal.client.answers import OverviewJson, ProblemJson
from shoal.client.engine.requests import Engine

CONTROLLER_FAILS = "controller-fails"
_TOLD_OTHERWISE = ("no-ingress", "node-ingress-fails")
"""A deployment warns of these kinds with the stack's addresses."""


def of_stack(problems: list[ProblemJson], stack: str) -> list[ProblemJson]:
    """Return the stack's problems and those that affect it, in their order."""
    return [each for each in problems if each["Stack"] == stack or stack in each["Affects"]]


def node_warnings(engine: Engine, stack: str) -> dict[str, str]:
    """Return by key a warning for each problem of the nodes and managers that the stack depends on.

    There are none if the managers don't tell, as that must not change how a deployment ends.
    """
    try:
        overview: OverviewJson = engine.get("/shoal/overview")
    except ShoalError:
        return {}
    return {
        each["Key"]: f"{each['Text']} {each['Advice']}".strip()
        for each in of_stack(overview.get("ProblemDetails", []), stack)
        if not each["Stack"] and each["Severity"] != Level.INFO and each["Kind"] not in _TOLD_OTHERWISE
    }
