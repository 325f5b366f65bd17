"""Finds the local data that keeps a service with replicated volumes from failing over. Pure.

A guarded task waits for the node of its local data, even if its other volumes have copies elsewhere.
"""

import json
import re
from typing import NamedTuple

from cluster.extensions.failover import AFTER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, Service
from cluster.spec import Mount, ServiceSpec
from cluster.volumes.holdings import holdings
from cluster.volumes.image_volumes import anonymous_name, is_marked
from cluster.volumes.replicated import DRIVER
from cluster.volumes.task_data import Data, DataKind, data_of, data_of_spec, mount_key
from manager.data.location import is_replicated
from manager.data.writers import stack_in
from manager.store import View


class Pinning(NamedTuple):
    """A warning that local data keeps a service from failing over: the cause `why`, and the `advice`."""

    why: str
    advice: str

    def __str__(self) -> str:
        return f"{self.why}. {self.advice}"


def pinning(view: View, service: Service, *, planned: bool = False) -> Pinning | None:
    """Return a warning if local data keeps a service with replicated volumes from failing over, or None.

    With `planned`, also warn of image-declared volumes that would prevent a failover once they contain files.
    """
    spec = service.spec
    if not is_guarded(spec.labels) or AFTER.get(spec.labels) is not None or spec.mode.replicated is None:
        return None
    mounted = data_of_spec(service.id, spec)
    replicated = [each.source for each in mounted if not each.is_local]
    if not replicated:
        return None
    holding, unknown = _local_data(view, service, mounted)
    unknown = unknown if planned else []
    if not holding and not unknown:
        return None
    reasons = [
        f"because it mounts the replicated {each} without the driver"
        if is_replicated(view, each.source)
        else f"because its {each} is not replicated"
        for each in holding
    ]
    reasons += [
        f"once files are written to {each}, which the image declares and which is not replicated"
        for each in unknown
    ]
    steps = "; ".join(dict.fromkeys(_how_to_replicate(view, spec, each) for each in (*holding, *unknown)))
    return Pinning(
        f"service {spec.name} can't fail over with volume {', '.join(replicated)} {', or '.join(reasons)}",
        f"To replicate that data too, {steps}. If you accept losing that data in a failover, "
        f"{_how_to_give_up(spec)}",
    )


def _local_data(view: View, service: Service, mounted: list[Data]) -> tuple[list[Data], list[Data]]:
    """Return (local data that ties a service to a node, image-declared volumes that may come to do so).

    The second list has the volumes that no running task mounts yet, so nobody knows whether they will get
    files.
    """
    holding = {each.source: each for each in mounted if each.is_local and not _is_of_image(each)}
    unknown = {each.source: each for each in mounted if each.is_local and _is_of_image(each)}
    for task in view.tasks_of_service(service.id):
        node = view.get(Node, task.node_id)
        if node is None or not task.running:
            continue
        for source in task.status.container.foreign_mounts if task.status.container else ():
            holding.pop(source, None)
        for data in filter(_is_of_image, data_of(task)):
            unknown.pop(data.source, None)
            stays_mounted = data.mount is None or data.mount in service.spec.task_template.mounts
            held = holdings(node)[data.source]
            if stays_mounted and held.used_at and held.fileless is None:
                holding.setdefault(data.source.rpartition(".")[0], data)  # one replica stands for all
    return list(holding.values()), list(unknown.values())


def _is_of_image(data: Data) -> bool:
    return data.mount is None or is_marked(data.mount)


def _how_to_replicate(view: View, spec: ServiceSpec, data: Data) -> str:
    mount, place = data.mount, _place_in_file(spec)
    if mount is not None and data.kind is DataKind.VOLUME:
        others = (each for each in view.services_using(mount_key(mount)) if each.spec.name != spec.name)
        if any(one.source == data.source for each in others for one in data_of_spec(each.id, each.spec)):
            return f"first let only one service mount {data}"
    if mount is None or not place or data.kind is DataKind.FOLDER or data.driver_options:
        return f"mount a volume of the driver {DRIVER} in place of {data}"
    if mount.source == anonymous_name(spec.name, mount.target):
        return _how_to_declare(mount, place)
    return (
        f"change its driver (write `driver: {DRIVER}` under the top-level volume that `{place}` mounts at "
        f"{mount.target})"
    )


def _how_to_declare(mount: Mount, place: str) -> str:
    """Return the Compose lines that make an anonymous volume replicated, keeping its name and its data."""
    key = re.sub(r"[^a-zA-Z0-9]+", "-", place.removeprefix("services.") + mount.target).strip("-")
    entry, name = json.dumps(f"{key}:{mount.target}"), json.dumps(mount.source)
    instead = "" if is_marked(mount) else f" in place of {mount.target}"
    return (
        f"add `volumes: [{entry}]` under `{place}`{instead}, and "
        f"`{key}: {{driver: {DRIVER}, name: {name}}}` under `volumes`"
    )


def _how_to_give_up(spec: ServiceSpec) -> str:
    if place := _place_in_file(spec):
        return f"write `x-shoal: {{failover.after: 5m}}` under `{place}`"
    return f"run `shoal service update --failover-after 5m {spec.name}`"


def _place_in_file(spec: ServiceSpec) -> str:
    stack = stack_in(spec.labels)
    return f"services.{spec.name.removeprefix(f'{stack}_')}" if stack else ""
