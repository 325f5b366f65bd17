"""A dump's load is rehearsed in a one-off: the service's server, empty and without a network. Pure."""

from pathlib import PurePosixPath

from msgspec.structs import replace

from cluster.extensions import sidecar
from cluster.networks.drivers import NONE
from cluster.objects import Network, Task
from cluster.spec import ContainerSpec, NetworkAttachmentConfig
from manager.store import View

_SETTINGS = ("/etc", "/docker-entrypoint-initdb.d", "/run/secrets")
"""A mount below these folders has settings, even if its user has left it writable."""


def for_rehearsal(view: View, task: Task) -> Task:
    """Return a one-off from which no load can reach the service's own server.

    A writable mount is left out, not made read-only: besides data it may have that server's socket.
    """
    container = task.spec.container_spec or ContainerSpec()
    mounts = [
        each if each.type == "tmpfs" else replace(each, read_only=True)
        for each in task.spec.mounts
        if each.read_only
        or each.type == "tmpfs"
        or any(map(PurePosixPath(each.target).is_relative_to, _SETTINGS))
    ]
    nowhere = [each.id for each in view.all(Network) if each.predefined and each.driver == NONE]
    spec = replace(
        task.spec,
        container_spec=replace(container, mounts=mounts),
        networks=[NetworkAttachmentConfig(target=each) for each in nowhere],
        resources=task.spec.resources and replace(task.spec.resources, reservations=None),  # two run at once
    )
    labels = {name: value for name, value in task.service_labels.items() if name != sidecar.LABEL}
    return replace(task, spec=spec, service_labels=labels)
