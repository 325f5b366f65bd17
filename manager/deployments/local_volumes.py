"""Lets a deployment change the driver options and labels of an existing local volume. Pure.

A node normally keeps the settings with which a volume was first mounted. The label `AS_MOUNTED` on a mount,
called its mark, tells the node to use the mount's settings instead. A deployment adds the mark only to a new
or changed mount, so that a mere restart never gives a service a different device.
"""

from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects import Node, Service
from cluster.spec import Mount, ServiceSpec
from cluster.values.stack_label import AS_MOUNTED, STACK
from cluster.volumes.empty_volumes import FLAG
from cluster.volumes.holdings import holdings
from cluster.volumes.local_options import local_settings, with_mark
from manager.constraint.enforcer import unfit
from manager.replicated_volumes.users import volume_names
from manager.store import View


def with_volume_marks(view: View, spec: ServiceSpec, old: Service | None) -> ServiceSpec:
    """Return the spec with the label `AS_MOUNTED` on each volume mount whose settings are new or changed.

    The label makes the node apply the mount's driver options and labels to an existing volume. An unchanged
    mount keeps the label if it had it in the stored service `old`. Raises ShoalError if the new settings
    would hide existing data.
    """
    container = spec.task_template.container_spec
    if container is None or not container.mounts:
        return spec
    had = {each.source: each for each in old.spec.task_template.mounts} if old else {}
    mounts = [_marked(view, spec, each, had.get(each.source)) for each in container.mounts]
    template = replace(spec.task_template, container_spec=replace(container, mounts=mounts))
    return replace(spec, task_template=template)


def _marked(view: View, spec: ServiceSpec, mount: Mount, old: Mount | None) -> Mount:
    mount = with_mark(mount, marked=False)
    new, had = local_settings(mount), local_settings(old) if old else None
    if new is None or STACK not in new.labels:  # an external volume has no settings
        return mount
    if had is not None and (had.options, {**had.labels, AS_MOUNTED: ""}) == (
        new.options,
        {**new.labels, AS_MOUNTED: ""},
    ):
        return with_mark(mount, marked=AS_MOUNTED in had.labels)
    if had is None and not new.options:
        return mount
    if had is not None and STACK in had.labels and bool(had.options) != bool(new.options):
        where = "on the old device" if had.options else "in the node's folder"
        raise Conflict(_hidden(mount.source, where))
    names = {name for name, each in volume_names("", spec).items() if each.source == mount.source}
    for node in view.all(Node):
        if new.options and not unfit(spec.task_template, node) and (filled := names & holdings(node).filled):
            raise Conflict(_hidden(min(filled), f"in its folder on {node.display_name}"))
    return with_mark(mount, marked=True)


def _hidden(name: str, where: str) -> str:
    return (
        f"the driver_opts of volume {name} have changed, which would hide its existing data {where}. Give "
        f"the volume another name in the file, copy the data if the service needs it, and deploy with {FLAG}"
    )
