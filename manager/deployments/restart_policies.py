"""Decides the restart policy of a service whose file names none. Pure.

To Compose, such a file means no restarts, and to Swarm it means restarts. So a running service keeps its
policy, unless `shoal deploy` took that policy from a file: then the user has removed it. The releases tell
which is the case, as each step has the objects that its service was sent with.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.api.deployments import WantedService
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.deployment import DeploymentStatus, StepKind
from cluster.objects.deployment_policy import Kind
from cluster.spec import RestartPolicy, ServiceSpec, TaskSpec
from cluster.states import RestartCondition
from manager.deployments.releases import applied_steps, history
from manager.store import View


def names_no_policy(wanted: WantedService) -> bool:
    """Return whether a service's file has no restart policy. A migration must end, so it keeps none."""
    written = wanted.written
    return written is not None and written.task_template.restart_policy is None and not wanted.migration


def sent_template(wanted: WantedService) -> TaskSpec:
    """Return the template whose objects a step records, so that it has a policy only if the file has one."""
    template = wanted.spec.task_template
    return replace(template, restart_policy=None) if names_no_policy(wanted) else template


def with_kept_policies(view: View, stack: str, services: Sequence[WantedService]) -> list[WantedService]:
    """Return the wanted services, with their running policies where their files name none."""
    stated = _stated_policies(view, stack) if any(map(names_no_policy, services)) else {}

    def kept(wanted: WantedService) -> WantedService:
        if not names_no_policy(wanted):
            return wanted
        if _restarts(wanted.spec):  # the policy is in a file that this checkout lacks
            return replace(wanted, written=None)
        old = view.by_name(Service, wanted.spec.name)
        if old is None or _restarts(old.spec) in (None, stated.get(old.id)):
            return wanted
        template = replace(wanted.spec.task_template, restart_policy=old.spec.task_template.restart_policy)
        return replace(wanted, spec=replace(wanted.spec, task_template=template), starts_again=False)

    return list(map(kept, services))


def restates(view: View, deployment: Deployment, steps: Sequence[DeploymentStep]) -> bool:
    """Return whether a deployment's files state other policies than the releases have recorded.

    It must then be stored even if it changes no service, as when a file gains the policy that already runs.
    """
    if deployment.policy.kind is not Kind.RELEASE:
        return False
    stated = _stated_policies(view, deployment.stack)
    own = (step for step in steps if step.service and not (step.recorded or step.follows or step.migration))
    return any(_stated_policy(step) != stated.get(step.object_id) for step in own)


def _stated_policies(view: View, stack: str) -> dict[str, RestartPolicy | None]:
    """Return the restarts that the files of `shoal deploy` last asked for, by service id."""
    steps = applied_steps(view, _from_files(history(view, stack)))
    return {
        step.object_id: _stated_policy(step) for (kind, _), step in steps.items() if kind is StepKind.SERVICE
    }


def _from_files(releases: Sequence[Deployment]) -> Iterator[Deployment]:
    """Yield the releases of `shoal deploy` that no rollback has gone back past, the newest first."""
    highest = releases[0].number if releases else 0
    for each in releases:
        if each.number > highest:
            continue
        if each.policy.kind is Kind.RELEASE:
            yield each
        elif each.policy.is_rollback and each.status is not DeploymentStatus.ROLLED_BACK:
            highest = each.restores


def _stated_policy(step: DeploymentStep) -> RestartPolicy | None:
    is_stated = step.sent_objects is None or "restart_policy" in step.sent_objects
    return _restarts(step.service) if step.service and is_stated else None


def _restarts(spec: ServiceSpec) -> RestartPolicy | None:
    """Return a spec's policy, or None if it restarts nothing. Swarm's default equals no file's policy."""
    policy = spec.task_template.restart_policy or RestartPolicy()
    return None if policy.condition == RestartCondition.NONE else policy
