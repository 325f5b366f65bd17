"""The first service of an affinity group chooses its node, perhaps before the others exist. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import msgspec

from cluster.extensions.affinity import CONSTRAINTS, VOLUMES, affinity
from cluster.extensions.failover import AFTER
from cluster.spec import Placement, ServiceSpec
from cluster.volumes.local_data import local_volumes
from shoal.compose.sections.services import Service
from shoal.compose.syntax.notes import ForSeveralNodes


def with_group_needs(services: Sequence[Service]) -> list[Service]:
    """Return the services, each with labels for what the others in its group need and it does not.

    Only groups with `depends_on` get them: the services of others are created together.
    """
    groups: dict[str, list[Service]] = {}
    for each in services:
        if _group(each.spec):
            groups.setdefault(_group(each.spec), []).append(each)
    kinds = ((VOLUMES, _volumes), (CONSTRAINTS, _constraints))
    of_groups = {
        (group, label): {need for each in members for need in needs(each.spec)}
        for group, members in groups.items()
        if any(each.depends_on for each in members)
        for label, needs in kinds
    }
    labelled = []
    for service in services:
        labels = {}
        for label, needs in kinds:
            if others := of_groups.get((_group(service.spec), label), set()) - needs(service.spec):
                labels[label] = ",".join(sorted(others))
        spec = msgspec.structs.replace(service.spec, labels=labels | (service.spec.labels or {}))
        labelled.append(replace(service, spec=spec) if labels else service)
    return labelled


def one_node_note(replicas: Mapping[str, int]) -> str:
    """Return the note for services that their volumes keep together, from their numbers of replicas."""
    names = ", ".join(f"{name} ({count} replicas)" if count > 1 else name for name, count in replicas.items())
    return ForSeveralNodes(
        f"all tasks of {names} run on one node, because they share a volume on its disk. "
        "To spread them, keep those files on NFS or in object storage"
    )


def _group(spec: ServiceSpec) -> str:
    return affinity(spec.labels) if spec.mode.global_ is None and spec.mode.global_job is None else ""


def _volumes(spec: ServiceSpec) -> set[str]:
    mounts = local_volumes(spec.task_template.container_spec) if AFTER.get(spec.labels) != 0 else ()
    names = (mount.source.replace("{{.Task.Slot}}", "1") for mount in mounts)
    return {name for name in names if "{{" not in name}


def _constraints(spec: ServiceSpec) -> set[str]:
    return set((spec.task_template.placement or Placement()).constraints or ())
