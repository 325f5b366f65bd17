"""A service whose file names no restart policy keeps the one that it runs with. Pure.

The managers decide that (`manager.deployments.restart_policies`). This module tells of the services that end
up without restarts.
"""

from collections.abc import Collection, Iterator, Sequence

from cluster.api.deployments import StepReport
from cluster.states import RestartCondition
from cluster.validation.specs import mode_word
from shoal.client.answers import ServiceJson
from shoal.client.stacks.state import name_of
from shoal.client.typed import spec_of
from shoal.compose.project.translation import shared_note
from shoal.compose.stack import Stack
from shoal.compose.steps import awaited_names


def kept_restarts(stack: Stack, deployed: Sequence[ServiceJson], steps: Sequence[StepReport]) -> set[str]:
    """Return the full names of the services that keep their restarts in the managers' plan."""
    return _restarting(stack, deployed) & {
        step.name
        for step in steps
        if step.kind == "service" and step.action in ("keep", "update")
        if not any(change.field.startswith("deploy.restart_policy") for change in step.changes)
    }


def restart_notes(stack: Stack, kept: Collection[str], *, safe: bool) -> Iterator[str]:
    """Yield a note if services get no restarts because their files name no policy. Jobs need none."""
    awaited = awaited_names(stack.services)
    places = {
        each.name: each.node
        for each in sorted(stack.services, key=lambda each: (each.node.file, each.node.line))
        if each.restart_unset and each.spec.name not in kept
        if each.name not in awaited and not mode_word(each.spec).endswith("job")
    }
    if places:
        yield shared_note(
            f"`restart` is not set, so a task that {'exits' if safe else 'exits or whose node fails'} is not "
            "replaced until the next deployment: write `restart: unless-stopped` for a server",
            places,
        )


def _restarting(stack: Stack, deployed: Sequence[ServiceJson]) -> set[str]:
    """Return the names of the deployed services that have restarts although their files name none."""
    unset = {each.spec.name for each in stack.services if each.restart_unset and not each.is_step}
    policies = {
        name_of(each): spec_of(each).task_template.restart_policy
        for each in deployed
        if name_of(each) in unset
    }
    return {
        name
        for name, policy in policies.items()
        if policy is None or policy.condition != RestartCondition.NONE
    }
