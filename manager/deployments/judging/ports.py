"""A deployment names the ports that its new tasks no longer serve, as that may not be on purpose. Pure."""

from collections.abc import Iterator

from cluster.extensions.readiness import fixed_ports
from cluster.objects import Deployment, Task
from cluster.objects.deployment import StepState
from manager.store import View


def lost_ports(view: View, deployment: Deployment) -> Iterator[str]:
    """Yield a line for each service with a task that counted as ready without a port of its predecessor."""
    for step in view.steps_of(deployment.id):
        if step.service is None or not step.since or step.state is StepState.UNDONE:
            continue
        tasks = view.tasks_of_service(step.object_id)
        passed = (task for task in tasks if task.running_at and task.created_version > step.since_version)
        if change := max(map(_port_change, passed), default=""):
            yield f"service {step.name}: {change}"


def unopened_port(task: Task) -> str:
    """Describe the wait for a first task's port that its node has given up; or return ""."""
    if task.status.served is None or not (port := task.status.served.awaited_in_vain):
        return ""
    return (
        f"nothing listens on port {port}, which is no longer waited for. If it is still setting up its data, "
        "a drain or a release would interrupt that. If it is no server, give it "
        "`x-shoal: {ready: {ports: none}}`"
    )


def _port_change(task: Task) -> str:
    before, now = task.expectation.served if task.expectation else None, task.status.served
    if before is None or now is None:
        return unopened_port(task)
    listening = {*now.ports, *task.status.listening}
    if not (lost := fixed_ports(before.ports, before.declared) - listening):
        return ""
    instead = f"; it listens on {_listed(listening)}" if listening else ""
    return f"the new version does not listen on port {_listed(lost)}, which the previous one served{instead}"


def _listed(ports: set[int]) -> str:
    return ", ".join(map(str, sorted(ports)))
