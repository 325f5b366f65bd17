"""A task's data is what it mounts, and what must outlive it. Pure.

That is its local and replicated volumes, its image's volumes once they have names, and the folders that it
binds writably. Sockets, devices, the system's own paths, file servers and a global service's binds are none.
"""

import posixpath
import re
from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from cluster import template
from cluster.extensions.options import Labels
from cluster.extensions.storage.data import SHARED
from cluster.objects import ContainerStatus, Task
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cluster.values.stack_label import ANY_PARTNER, SHARES, STACK
from cluster.volumes import replicated
from cluster.volumes.local_data import local_volumes

_OF_SYSTEM = re.compile(
    r"/(|etc|run|tmp|var|var/run|var/log|var/tmp|etc/(localtime|timezone|machine-id|hosts|hostname|resolv\.conf)"
    r"|(dev|proc|sys|bin|sbin|lib|lib64|boot|usr/(bin|sbin|lib|share/zoneinfo))(/.*)?|.*\.sock(et)?)",
    re.DOTALL,
)
_OF_NODE_OR_TASK = re.compile(r"\.Node\b|\.Task\.(ID|Name)\b")
"""A name with these fields means other data on each node, or for each task."""


class DataKind(StrEnum):
    """Messages call data by its kind."""

    VOLUME = "volume"
    FOLDER = "folder"
    REPLICATED = "replicated volume"


class Data(NamedTuple):
    """`source` is a volume's name or a folder's path, with templates filled in. An image's volume has no
    `mount`."""

    kind: DataKind
    source: str
    mount: Mount | None = None

    def __str__(self) -> str:
        return f"{self.kind} {self.source}"

    @property
    def written(self) -> bool:
        """Return whether the task may write the data."""
        return self.mount is None or not self.mount.read_only

    @property
    def is_local(self) -> bool:
        """Return whether only one node has the data."""
        return self.kind is not DataKind.REPLICATED

    @property
    def driver_options(self) -> dict[str, str]:
        """Return the options with which the mount creates its volume."""
        driver = self.mount.volume_options.driver_config if self.mount and self.mount.volume_options else None
        return (driver.options if driver is not None else None) or {}

    @property
    def is_unowned(self) -> bool:
        """Return whether a volume is mounted without a stack's label, as one that is declared `external`."""
        if self.mount is None or self.kind is DataKind.FOLDER:
            return False
        return STACK not in ((self.mount.volume_options and self.mount.volume_options.labels) or ())


def data_of(task: Task) -> list[Data]:
    """Return a task's data. Its node may have named more, or less, than its spec shows."""
    reported = task.status.container or ContainerStatus()
    if not task.spec.mounts and not reported.image_volumes:
        return []
    fields = template.Fields(
        service_id=task.service_id,
        service_name=task.service_name,
        service_labels=task.service_labels,
        slot=task.node_id if task.shown_slot is None else str(task.shown_slot),
    )
    mounted = _mounted(task.spec, fields, binds=bool(task.slot) or task.one_off is not None)
    return [
        *(each for each in mounted if each.source not in reported.foreign_mounts),
        *(Data(DataKind.VOLUME, name) for name in reported.image_volumes),
    ]


def data_of_spec(service_id: str, spec: ServiceSpec, slot: int = 1) -> list[Data]:
    """Return the data that a spec gives the tasks of one slot."""
    if not spec.task_template.mounts:
        return []
    shown = slot - 1 if spec.mode.replicated_job is not None else slot
    fields = template.Fields(
        service_id=service_id, service_name=spec.name, service_labels=spec.labels or {}, slot=str(shown)
    )
    everywhere = spec.mode.global_ is not None or spec.mode.global_job is not None
    return list(_mounted(spec.task_template, fields, binds=not everywhere))


def is_declared(labels: Labels, data: Data) -> bool:
    """Return whether a service lists this data as shared."""
    names = (data.source, data.mount.source, data.mount.target.rstrip("/")) if data.mount else (data.source,)
    return not (SHARED.get(labels) or frozenset()).isdisjoint(names)


def has_partner(labels: Labels, data: Data, partner: str) -> bool:
    """Return whether a service's file lets the service named `partner` write this data, too."""
    shares, mount = (labels or {}).get(SHARES, "").split("\t"), data.mount
    return mount is not None and any(f"{each}:{mount.source}" in shares for each in (partner, ANY_PARTNER))


def is_system_path(path: str) -> bool:
    """Return whether a path of the host belongs to its system, and so is no service's data."""
    return _OF_SYSTEM.fullmatch(posixpath.normpath(path)) is not None


def mount_key(mount: Mount) -> str:
    """Return the key under which the services are found that may mount the same data."""
    source = mount.source.partition("{{")[0]
    return "mount:" + (posixpath.normpath(source) if source.startswith("/") else source)


def _mounted(spec: TaskSpec, fields: template.Fields, *, binds: bool) -> Iterator[Data]:
    for mount in spec.mounts:
        alone = ContainerSpec(mounts=[mount])
        if not mount.source or ("{{" in mount.source and _OF_NODE_OR_TASK.search(mount.source)):
            continue
        try:
            source = template.expand(mount.source, fields)
        except template.TemplateError:  # the node rejects the task, and says why
            continue
        if source.startswith("/"):
            path = posixpath.normpath("/" + source.lstrip("/"))
            if binds and not mount.read_only and not _OF_SYSTEM.fullmatch(path):
                yield Data(DataKind.FOLDER, path, mount)
        elif any(replicated.mounts(alone)):
            yield Data(DataKind.REPLICATED, source, mount)
        elif any(local_volumes(alone)):
            yield Data(DataKind.VOLUME, source, mount)
