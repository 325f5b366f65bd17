"""A paused update stays paused until its service changes, though a plan would let it go on. Pure."""

from collections.abc import Collection

from shoal.client.answers import PlanJson, PlannedJson
from shoal.stack.planning import line_of, plan_lines, with_lines

_KEPT: PlannedJson = {"Action": "keep", "Starts": [], "Stops": [], "Replaced": [], "Moves": [], "Runs": False}


def with_paused_kept(plan: PlanJson, paused: Collection[str]) -> PlanJson:
    """Return the plan without the steps of those `paused` services whose spec it does not change."""
    if not paused or plan["Objects"]:  # a secret's new version may be what mends them
        return plan
    kept = [
        each["Name"]
        for each in plan["Services"]
        if each["Name"] in paused and each["Action"] == "update" and not each["Changes"]
    ]
    if not kept:
        return plan
    lines = [line for line in plan_lines(plan) if line["Service"] not in kept]
    lines += [line_of(f"Service {name} has a paused update, and stays so until it changes.") for name in kept]
    services = [each | _KEPT if each["Name"] in kept else each for each in plan["Services"]]
    return with_lines(plan | {"Services": services}, lines)
