"""Finds the digest that a service's tasks run, and pins the service to it without restarting them."""

from msgspec.structs import replace

from cluster.objects import DeploymentStep, Service
from cluster.objects.deployment import StepKind
from cluster.spec import ContainerSpec, ServiceSpec, TaskSpec
from cluster.spec.image_names import digest_in
from cluster.values.reference import is_digest
from cluster.volumes.local_data import started
from manager.deployments.releases import released_steps
from manager.orchestrator.rollout import ended
from manager.store import Transaction, View


def with_image(template: TaskSpec, image: str) -> TaskSpec:
    """Return a task spec with another image."""
    return replace(template, container_spec=replace(template.container_spec or ContainerSpec(), image=image))


def started_digests(view: View, service: Service) -> set[str]:
    """Return the image digests of a service's live tasks, or of its last started task if none is alive.

    Only tasks with the service's current image count. "" stands for an image that was loaded rather than
    pulled.
    """
    image = service.spec.task_template.image
    tasks = [task for task in view.tasks_of_service(service.id) if task.spec.image == image and started(task)]
    alive = [task for task in tasks if not task.status.state.terminal]
    telling = alive or sorted(tasks, key=lambda task: task.created_version)[-1:]
    reported = {task.status.container.image_digest if task.status.container else "" for task in telling}
    return {digest if is_digest(digest) else "" for digest in reported}


def digest_of(view: View, service: Service) -> str:
    """Return the digest in a service's spec, or else the single digest that its tasks run, or else ""."""
    if digest := digest_in(service.spec.task_template.image):
        return digest
    digests = started_digests(view, service)
    return digests.pop() if len(digests) == 1 else ""


def digest_to_pin(view: View, service: Service, of_stack: str) -> str:
    """Return the digest to which an unpinned service can be pinned without restarting its tasks.

    Normally this is the digest that the tasks run. If all tasks have ended and their digest is unknown, as
    for a migration that ran long ago, the result is `of_stack`: the digest that the stack's other services
    use for the same image name.

    Return "" if no digest is known, or if the service is already pinned, is being updated or has a canary.
    """
    if digest_in(service.spec.task_template.image) or service.updating or service.last_good:
        return ""
    has_ended = all(task.status.state.terminal for task in view.tasks_of_service(service.id))
    return digest_of(view, service) or (of_stack if has_ended else "")


def pin(tx: Transaction, stack: str, service: Service, digest: str) -> None:
    """Add `digest` to the image of a service, of its tasks, and of the step that last deployed the service.

    The tasks then still match the service's spec, so none is restarted.
    """
    name = service.spec.task_template.image
    image = f"{name}@{digest}"

    def pinned(spec: ServiceSpec) -> ServiceSpec:
        return replace(spec, task_template=with_image(spec.task_template, image))

    for task in list(tx.tasks_of_service(service.id)):
        if task.spec.image == name:
            tx.update(replace(task, spec=with_image(task.spec, image)))
    spec = pinned(service.spec)
    tx.update(replace(service, spec=spec, rollout=ended(spec)))
    released = released_steps(tx, stack).get((StepKind.SERVICE, spec.name))
    step = tx.get(DeploymentStep, released.id) if released else None
    if step is not None and step.service is not None and step.service.task_template.image == name:
        tx.update(replace(step, service=pinned(step.service)))
