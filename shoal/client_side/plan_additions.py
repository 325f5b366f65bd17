"""A deployment adds to the managers' plan what only it knows: paused updates, restarts, new bases."""

from collections.abc import Collection, Iterator, Sequence

from shoal.client.answers import PlanJson, PlannedJson, ServiceJson
from shoal.client.engine.requests import Engine
from shoal.client.stacks.state import name_of
from shoal.client_side.reruns import lacks_tasks
from shoal.compose.stack import Stack
from shoal.stack.live_runs import is_in_progress, live_tasks
from shoal.stack.planning import line_of, plan_lines, with_lines

_KEPT: PlannedJson = {"Action": "keep", "Starts": [], "Stops": [], "Replaced": [], "Moves": [], "Runs": False}


def with_paused_kept(plan: PlanJson, paused: Collection[str]) -> PlanJson:
    """Return the plan without the steps of those `paused` services whose spec it does not change.

    A paused update stays paused until its service changes, though a plan would let it go on.
    """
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
    lines += [
        line_of(f"Service {name} has a paused update, which stays paused until the service changes.")
        for name in kept
    ]
    services = [each | _KEPT if each["Name"] in kept else each for each in plan["Services"]]
    return with_lines(plan | {"Services": services}, lines)


def task_sentences(
    engine: Engine, stack: Stack, deployed: Sequence[ServiceJson], planned: Sequence[PlannedJson]
) -> Iterator[str]:
    """Yield sentences on the failed tasks that a deployment starts again, and on the runs that it stops."""
    present = {name_of(each): each for each in deployed}
    own = {each.spec.name: each for each in stack.services}
    for each in planned:
        name = each["Name"]
        if name not in present or each["Action"] == "keep":
            continue
        stops = each["Stops"] or each["Replaced"] or each["Moves"]
        if stops and is_in_progress(live_tasks(engine, present[name])):
            yield (
                f"Service {name}: its run in progress would be stopped, unless it ends within its stop "
                "grace period."
            )
        if name in own and lacks_tasks(engine, own[name], present[name]):
            others = "; that replaces its running tasks, too" if stops else ""
            yield (
                f"Service {name}: its tasks that have exited and are no longer restarted would start "
                f"again{others}."
            )
