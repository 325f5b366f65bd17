"""A node tells a backup of all that its containers keep: each volume, and each writable bind. Pure."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from posixpath import normpath

from cluster.extensions.backup import EXCLUDE
from cluster.values.stack_label import STACK
from cluster.volumes.backup import Held, OtherData, VolumeSource
from worker.model.container import ContainerConfig, MountKind
from worker.volumes.store import Volume

_SERVICE = "com.docker.swarm.service.name"
_NO_DATA = re.compile(r"^/(dev|proc|sys|run|var/run)(/|$)|\.sock(et)?$")
"""Devices and sockets are told by their paths, as a look at a file server's may hang."""


def held(volumes: Sequence[Volume], containers: Sequence[ContainerConfig]) -> Held:
    """Return the data that is in no replicated volume."""
    local = [each for each in volumes if each.driver == "local"]
    wanted: dict[str, list[bool]] = defaultdict(list)  # by each plain container that may write to a volume
    for container in (each for each in containers if _SERVICE not in each.labels):
        excluded = EXCLUDE.get(container.labels) or ()
        for mount in (each for each in container.mounts if not each.read_only):
            wanted[mount.volume_name].append(normpath(mount.target) not in excluded)

    def source(volume: Volume) -> VolumeSource:
        left_out = ""
        if volume.mount_options:
            left_out = "it mounts a device, a folder of the host or a file server"
        elif volume.unusable:
            left_out = volume.damage
        elif volume.name in wanted and not (any(wanted[volume.name]) or volume.used_at):
            left_out = f"its containers have {EXCLUDE.label}"
        stack = volume.labels.get(STACK, "")
        return VolumeSource(name=volume.name, stack=stack, labels=volume.labels, left_out=left_out)

    named = [each for each in local if not each.anonymous]
    used = frozenset(each.name for each in named if each.used_at or each.name in wanted)
    anonymous = {each.name for each in local if each.anonymous}
    of_containers = frozenset(each.name for each in named if any(wanted.get(each.name, ())))
    return Held(tuple(map(source, named)), used, tuple(_others(anonymous, containers)), of_containers)


def _others(anonymous: set[str], containers: Sequence[ContainerConfig]) -> Iterator[OtherData]:
    unmounted = set(anonymous)
    for container in containers:
        service, stack = container.labels.get(_SERVICE, ""), container.labels.get(STACK, "")
        name = "" if service else container.name.lstrip("/") or container.id[:12]
        for mount in container.mounts:
            if mount.volume_name in anonymous:
                unmounted.discard(mount.volume_name)
                yield OtherData(mount.target, "", mount.volume_name, service, name, stack)
            elif (
                mount.kind is MountKind.BIND
                and not mount.read_only
                and not _NO_DATA.search(str(mount.source))
            ):
                yield OtherData(mount.target, str(mount.source), "", service, name, stack)
    if unmounted:
        yield OtherData(count=len(unmounted))
