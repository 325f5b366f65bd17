"""Finds *inner volumes*: volumes that an image declares at a path inside one of the service's mounts. Pure.

An inner volume hides a part of the mount, and receives the data that was meant for the mount.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.objects import Node, Service
from cluster.spec import ContainerSpec, Mount, ServiceSpec
from cluster.volumes.holdings import holdings
from cluster.volumes.image_volumes import inner_volume_warning, is_marked, mount_above
from cluster.volumes.local_data import local_volumes
from manager.store import View


def inner_volumes(view: View, service: Service) -> Iterator[tuple[str, str]]:
    """Yield (problem, advice) for each volume that a service's image declares inside one of its mounts.

    Shoal may have added a named mount for such a volume, in place of an anonymous volume. Nothing is yielded
    for that volume if the enclosing mount is a local volume, because both volumes then outlive the task and
    are backed up.
    """
    mounts = service.spec.task_template.mounts
    tasks = view.tasks_of_service(service.id) if mounts else ()
    statuses = (task.status.container for task in tasks if task.running and task.status.container)
    anonymous = {path for each in statuses for path in each.anonymous_volumes}
    anonymous -= {each.target for each in mounts}
    for path in sorted(anonymous | {each.target for each in mounts if is_marked(each)}):
        outer = mount_above(mounts, path)
        if outer and (path in anonymous or not any(local_volumes(ContainerSpec(mounts=[outer])))):
            yield inner_volume_warning(service.spec.name, path, outer)


def without_inner_volumes(view: View, spec: ServiceSpec, old: Service | None) -> ServiceSpec:
    """Return `spec` without Shoal's mounts for image-declared volumes that lie inside another mount.

    Shoal adds a named mount for each volume that an image declares. Inside another mount, that volume would
    hide part of the enclosing mount. The named mount is kept all the same if the `old` service has it, or if
    its volume contains data.
    """
    container, mounts = spec.task_template.container_spec, spec.task_template.mounts
    had = {each.source for each in old.spec.task_template.mounts} if old else set()
    inner = [m for m in mounts if is_marked(m) and m.source not in had and mount_above(mounts, m.target)]
    if container is None or not inner:
        return spec
    kept = [each for each in mounts if each not in inner or _has_data(view, each)]
    template = replace(spec.task_template, container_spec=replace(container, mounts=kept))
    return replace(spec, task_template=template)


def _has_data(view: View, mount: Mount) -> bool:
    start = mount.source.partition("{{")[0]
    names = (name for node in view.all(Node) for name in holdings(node).filled)
    return any(f"{name.rpartition('.')[0]}." == start for name in names)
