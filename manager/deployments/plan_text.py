"""A plan's steps are put into lines for people."""

from collections.abc import Sequence

from cluster.objects import DeploymentStep
from cluster.objects.deployment import StepAction


def plan_lines(steps: Sequence[DeploymentStep]) -> list[str]:
    """Return a line for each step that changes something."""
    return [
        " ".join([step.action, step.object_kind, step.name, *(each.field for each in step.changes)])
        for step in steps
        if step.action is not StepAction.KEEP
    ]
