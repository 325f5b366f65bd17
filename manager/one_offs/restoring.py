"""A restore sets a database's login in a one-off, while the service's own tasks wait for that step. Pure."""

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import Node, Task
from cluster.objects.data_claim import slot_name
from cluster.objects.restore import Restore
from cluster.spec import ContainerSpec, Mount
from cluster.volumes.image_volumes import slug
from cluster.volumes.local_data import local_names
from manager.store import View


def for_restore(view: View, task: Task, slot: int) -> Task:
    """Return a one-off without networks, and with its image's volume. Raises FailedPrecondition."""
    name, steps = task.service_name, _restore(view).steps
    own = (step for step in steps if step.name == name and not (step.done or step.needs_services))
    if (login := next((step.login for step in own if step.login), None)) is None:
        raise FailedPrecondition(f"no restore has to set a login of service {name}: leave out ForRestore")
    container = task.spec.container_spec or ContainerSpec()
    of_image = f"{name}.{slug(login.folder.lstrip('/'))}.{slot}"
    is_mounted = any(mount.target.rstrip("/") == login.folder for mount in task.spec.mounts)
    if not is_mounted and any(step.name == of_image for step in steps):
        mount = Mount(type="volume", source=of_image, target=login.folder)
        container = replace(container, mounts=[*task.spec.mounts, mount])
    return replace(task, spec=replace(task.spec, container_spec=container, networks=None))


def restored_node(view: View, model: Task) -> Node | None:
    """Return the node to which the restore has written a slot's local volumes."""
    restore = _restore(view)
    home = restore.homes.get(slot_name(model.service_name, model.slot))
    for step in sorted(restore.steps, key=lambda step: step.host != home):
        node = view.get(Node, step.node_id)
        if node is not None and step.name in local_names(replace(model, node_id=node.id), node):
            return node
    return None


def _restore(view: View) -> Restore:
    cluster = view.cluster()
    return cluster.restore if cluster and cluster.restore else Restore(subject="", backup="")
