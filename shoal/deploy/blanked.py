"""A variable that is not set must not blank a value that runs, unless the user allows that. Pure."""

from collections.abc import Iterator, Sequence

from cluster.api.deployments import StepReport
from shoal.compose.project.unset import Gap
from shoal.compose.stack import Stack

FLAG = "--allow-unset-variables"
ADVICE = "Set the variable, also to nothing if you mean that"


def blanked(gaps: Sequence[Gap], stack: Stack, steps: Sequence[StepReport]) -> Iterator[str]:
    """Yield a sentence for each gap at which the steps change what is there."""
    updates = {(step.kind, step.name): step for step in steps if step.action == "update"}
    payloads = {each.node.path: each.name for each in (*stack.secrets, *stack.configs)}
    for gap in gaps:
        kind = gap.part.removesuffix("s")
        name = payloads.get(f"{gap.part}.{gap.name}") or stack.namespace.scope(gap.name)
        if (step := updates.get((kind, name))) and (kind != "service" or _changes(step, gap.key)):
            yield (
                f"{gap.node.file}:{gap.node.line}: the variable {gap.variable} is not set, which blanks what "
                f"{kind} {name} has in {gap.key}"
            )


def _changes(step: StepReport, key: str) -> bool:
    for change in step.changes:
        if change.how == "added" or change.field == "image":  # the plan shows both images
            continue
        entry = f"{change.field}.{change.key}" if change.key else change.field
        if key in (entry, change.field) or change.field.startswith(f"{key}."):
            return True
        if not change.key and key.startswith(f"{entry}."):
            return True
    return False
