"""These sentences tell a user how a service keeps its data when a volume or the service is renamed. Pure."""

from cluster.extensions.autoscaling import replicas
from cluster.objects import Service
from cluster.spec import Mount, ServiceSpec
from cluster.volumes.task_data import mount_key
from manager.data.naming_advice import owner_of
from manager.data.writers import stack_in
from manager.orchestrator.jobs.job import is_job
from manager.store import View


def copy_command(source: str, target: str, mount: Mount, hostname: str, *, is_replicated: bool) -> str:
    """Return the command that fills the volume `target` of a new mount from `source` on this node.

    A local source always gets its node: others may have empty volumes of its name, which they don't report.
    """
    node = f" --node {hostname}"
    export = f"shoal volume export {source}{'' if is_replicated else node}"
    stack = f" --stack {owner_of(mount)}" if owner_of(mount) else ""
    return f"`{export} | shoal volume import {target}{node}{stack}`"


def while_stopped(view: View, spec: ServiceSpec, mount: Mount, command: str) -> str:
    """Say how to run a command while the writers of a service's volume are stopped."""
    if stack := stack_in(spec.labels):
        users = [*view.each_service_using(mount_key(mount))]
        writers = {
            each.spec.name for each in users if stack_in(each.spec.labels) == stack and _writes(each, mount)
        }
        writers |= {spec.name} if view.by_name(Service, spec.name) else set()
        names = " ".join(sorted(name.removeprefix(f"{stack}_") for name in writers))
        stop = f"`shoal compose -p {stack} stop {names}` and " if names else ""
        return f"run {stop}{command}, and repeat this command"
    if spec.mode.replicated is None or not replicas(spec):
        return f"run {command} while no task writes to the volume, and repeat this command"
    stop, start = (f"`shoal service scale {spec.name}={count}`" for count in (0, replicas(spec)))
    return f"run {stop} and {command}, repeat this command, and run {start}"


def how_to_keep_name(view: View, stack: str, former: str) -> str:
    """Say how a renamed service gets its volume. Docker's `--prune` has removed the `former` one already."""
    if view.by_name(Service, former) is not None:
        return "Keep the service's previous name, or mount the volume by its name"
    return (
        f"Service {former} has been removed, but its data still exists. To use the data, name the service "
        f"`{former.removeprefix(f'{stack}_')}` again and deploy, or mount the volume by its name"
    )


def _writes(service: Service, volume: Mount) -> bool:
    mounts = service.spec.task_template.mounts
    return not is_job(service) and any(each.source == volume.source and not each.read_only for each in mounts)
