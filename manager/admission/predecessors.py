"""A service that is created under a name that its stack has had is judged against its predecessor. Pure."""

from cluster.objects import Service
from cluster.objects.deployment import StepState
from cluster.spec import ContainerSpec, ServiceSpec
from manager.data.writers import stack_in
from manager.store import View
from manager.store.tables import stack_of


def predecessor(view: View, spec: ServiceSpec) -> Service | None:
    """Return the service that a new one replaces, or the removed one as the stack's releases last had it."""
    if not (stack := stack_in(spec.labels)):
        return None
    if (present := view.by_name(Service, spec.name)) is not None:
        return present if stack_of(present) == stack else None
    steps = [step for step in view.steps_about(spec.name) if step.stack == stack]
    for step in sorted(steps, key=lambda each: (each.created_version, each.position), reverse=True):
        if step.state is StepState.APPLIED or (step.state is StepState.FAILED and step.since):
            return Service(id=step.object_id, spec=step.service) if step.service else step.before
    return None


def is_copy(new: ServiceSpec, other: ServiceSpec) -> bool:
    """Return whether a service with an anonymous volume has another's command, variables and mount points."""

    def outline(spec: ServiceSpec) -> tuple[object, ...]:
        container = spec.task_template.container_spec or ContainerSpec()
        targets = {mount.target for mount in spec.task_template.mounts}
        return container.command or [], container.args or [], set(container.env or ()), targets

    has_anonymous = any(each.type in ("volume", "") and not each.source for each in new.task_template.mounts)
    return has_anonymous and outline(new) == outline(other)
