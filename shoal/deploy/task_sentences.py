"""The plan names the failed tasks that a deployment starts again, and the runs that it stops."""

from collections.abc import Iterator, Sequence

from shoal.client.answers import PlannedJson, ServiceJson
from shoal.client.engine.requests import Engine
from shoal.client.stacks.state import name_of
from shoal.compose.stack import Stack
from shoal.stack.live_runs import is_in_progress, live_tasks
from shoal.stack.reruns import lacks_tasks


def task_sentences(
    engine: Engine, stack: Stack, deployed: Sequence[ServiceJson], planned: Sequence[PlannedJson]
) -> Iterator[str]:
    """Yield these sentences for the `planned` services of the managers' plan."""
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
            yield f"Service {name}: its tasks that have ended for good would start again{others}."
