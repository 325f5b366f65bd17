"""Give the volumes that only an image declares a name, so that their data outlives a task. Pure.

A service gets them when it is created, or when its tasks are replaced anyway: a new mount must not be what
costs a running task its data.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

import msgspec

from cluster.extensions.storage.data import gets_guard
from cluster.spec import ContainerSpec, Mount, ServiceSpec, VolumeOptions
from cluster.volumes.image_volumes import MARK, anonymous_name, mount_above
from shoal.client.answers import MountJson, ServiceJson
from shoal.client.stacks.namespace import IMAGE
from shoal.client.stacks.state import name_of
from shoal.compose.sections.services import Service
from shoal.compose.stack import Stack
from shoal.compose.syntax.notes import Reminder

Declared = Callable[[Service], Collection[str] | None]
"""This returns the paths of the volumes of a service's image, or None if they are not known."""


def with_image_volumes(
    stack: Stack, deployed: Sequence[ServiceJson], declared: Declared, *, safe: bool = False
) -> Stack:
    """Return the stack with a named volume for each replica at the paths that only an image declares."""
    present = {name_of(each): each["Spec"] for each in deployed}
    labels = stack.namespace.labels({MARK: "true"})
    services, notes, unknown = [], [], []
    for service in stack.services:
        old, name = present.get(service.spec.name), service.spec.name
        guarded = gets_guard(service.spec.labels, safe=safe)  # its nodes name what is not named here
        own = paths(each.target for each in _container(service.spec).mounts or ())
        mounts = (old["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or ()) if old else ()
        wanted, had = marked(mounts), paths(each["Target"] for each in mounts)
        if old is None or (old.get("Labels") or {}).get(IMAGE) != service.image or had - wanted - own:
            if (of_image := declared(service)) is None:
                unknown += [] if guarded else [service.name]
            else:
                wanted = {path for path in paths(of_image) if "{{" not in path} - {"/"}
        added = [
            Mount(
                type="volume",
                source=anonymous_name(name, path),
                target=path,
                volume_options=VolumeOptions(labels=labels),
            )
            for path in sorted(wanted - own)
        ]
        notes += [
            (
                f"the image of {service.name} declares a volume at {each.target}, which becomes a named "
                "volume for each replica"
            )
            for each in added
            if not (
                guarded
                and each.target not in had
                and mount_above(service.spec.task_template.mounts, each.target)
            )
        ]
        written = service.written and _with(service.written, added)
        services.append(replace(service, spec=_with(service.spec, added), written=written))
    if unknown:
        notes.append(
            Reminder(
                f"the images of {', '.join(unknown)} can't be inspected now. A volume that is declared only "
                "in one of these images starts empty in each new task, unless it already has a name or you "
                "list its path under `volumes`"
            )
        )
    return replace(stack, services=tuple(services), warnings=(*stack.warnings, *notes))


def marked(mounts: Iterable[MountJson]) -> set[str]:
    """Return the paths of those of these mounts that an image asked for."""
    return paths(m["Target"] for m in mounts if MARK in ((m.get("VolumeOptions") or {}).get("Labels") or ()))


def paths(written: Iterable[str]) -> set[str]:
    """Return a container's paths in one spelling."""
    return {str(PurePosixPath("/", path)) for path in written}


def _container(spec: ServiceSpec) -> ContainerSpec:
    return spec.task_template.container_spec or ContainerSpec()


def _with(spec: ServiceSpec, added: Sequence[Mount]) -> ServiceSpec:
    if not added:
        return spec
    container = msgspec.structs.replace(_container(spec), mounts=[*(_container(spec).mounts or ()), *added])
    task = msgspec.structs.replace(spec.task_template, container_spec=container)
    return msgspec.structs.replace(spec, task_template=task)
