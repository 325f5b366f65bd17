"""Decides which data a backup includes, and which data it reports as left out. Pure.

A backup includes each named volume that is or was in use. The managers' *survey* says which volumes should
exist, and each node says which volumes it has. A volume that should exist but does not is a failed part.
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from posixpath import normpath

from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.extensions.storage.data import is_guarded
from cluster.values.stack_label import STACK
from cluster.volumes.backup import DATA_MISSING, Held, OtherData, Survey, VolumeSource
from cluster.volumes.replicated import DRIVER
from manager.backup.manifest import Missing
from manager.explain.formatting import many

UNUSED = "no service or container writes to it"
_NAMED_ONLY = "backups include only named volumes"
_NO_BINDS = "backups do not include bind mounts"
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
"""Matches the name of an anonymous volume.

Nodes never list such volumes, even if a service mounts one by name.
"""


def volumes_of(survey: Survey, held: Mapping[str, Held]) -> list[VolumeSource]:
    """Return all named volumes of the cluster, merging what the managers expect with what the nodes have.

    `survey` lists the volumes that the managers expect. `held` has each responding node's answer, by node id.
    """
    volumes = [each for each in survey.volumes if each.driver == DRIVER or not each.node_id]
    for host in survey.hosts:
        known = {e.name: e for e in survey.volumes if e.node_id == host.node_id and e.driver != DRIVER}
        if (answer := held.get(host.node_id)) is None:
            volumes += (replace(each, problem=host.problem) for each in known.values())
            continue
        unlisted = known.keys() - {each.name for each in answer.volumes}
        absent = (known[name] for name in unlisted if not _ANONYMOUS.fullmatch(name))
        volumes += (replace(each, problem=DATA_MISSING) for each in absent if each.expected or each.problem)
        for each in answer.volumes:
            source = replace(each, node_id=host.node_id, hostname=host.hostname)
            if (named := known.get(each.name)) is not None and named.left_behind:
                left_out = each.left_out or ("" if each.name in answer.of_containers else named.left_out)
                stack = (named.stack or each.stack) if left_out else ""
                source = replace(source, stack=stack, left_out=left_out, left_behind=True)
            elif named is not None:
                device = answer.devices.get(each.name, {})
                stack, left_out = (
                    named.stack or each.stack,
                    named.left_out or ("" if device else each.left_out),
                )
                source = replace(
                    named,
                    stack=stack,
                    left_out=left_out,
                    labels=each.labels,
                    options=device or each.options,
                    seeded=each.seeded,
                )
            elif each.name not in answer.used:
                source = replace(source, left_out=UNUSED)
            volumes.append(source)
    return sorted(_without_repeats(volumes, held), key=lambda each: (each.name, each.hostname))


def _without_repeats(volumes: Sequence[VolumeSource], answering: Collection[str]) -> list[VolumeSource]:
    """Return `volumes` without duplicates, which arise when a new node takes over a down node's hostname.

    Duplicates have the same driver, name and hostname. An entry is dropped only if the backup leaves its
    volume out and its node is unreachable. `answering` has the ids of the reachable nodes.
    """
    kept = [each for each in volumes if not each.left_out or each.node_id in answering]
    left_out = {(each.driver, each.name, each.hostname): each for each in volumes}
    for each in kept:
        left_out.pop((each.driver, each.name, each.hostname), None)
    return [*kept, *left_out.values()]


def others_left_out(survey: Survey, held: Mapping[str, Held]) -> list[Missing]:
    """Return a "left out" entry for each bind mount and anonymous volume that the nodes report.

    A node that is unreachable gets one general entry.
    """
    missing = []
    for host in survey.hosts:
        answer = held.get(host.node_id)
        if answer is None:
            missing.append(
                Missing(f"node:{host.node_id}", f"any other data on {host.hostname}", host.problem)
            )
        else:
            missing += (_missing(each, host.hostname) for each in answer.others)
    return list({each.key: each for each in missing}.values())  # a service's tasks have the same mounts


def _missing(data: OtherData, hostname: str) -> Missing:
    if not data.target:
        what = f"{many(data.count, 'anonymous volume')} without a container on {hostname}"
        return Missing(f"anonymous:{hostname}", what, _NAMED_ONLY, stack="")
    if data.source:
        what, reason = f"bind mount {data.source}", _NO_BINDS
    else:
        what, reason = "anonymous volume" + ("" if data.service else f" {data.volume[:12]}"), _NAMED_ONLY
    return _of_mount(
        what, data.service or f"container {data.container} on {hostname}", data.target, reason, data.stack
    )


def mounts_left_out(service: Json) -> Iterator[Missing]:
    """Yield a "left out" entry for each of a service's bind mounts, anonymous volumes and cluster volumes."""
    spec = service["Spec"]
    for mount in (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Mounts") or ():
        kind, source = (mount.get("Type") or "volume").lower(), mount.get("Source")
        if kind == "bind":
            what, reason = f"bind mount {source}", _NO_BINDS
        elif kind == "cluster":
            what, reason = f"cluster volume {source}", "backups do not include cluster volumes"
        elif kind == "volume" and not source and not is_guarded(spec.get("Labels")):  # else nodes name it
            what, reason = "anonymous volume", _NAMED_ONLY
        else:
            continue
        stack = (spec.get("Labels") or {}).get(STACK, "")
        yield _of_mount(what, spec["Name"], mount.get("Target") or "", reason, stack)


def _of_mount(what: str, owner: str, target: str, reason: str, stack: str) -> Missing:
    return Missing(f"mount:{owner}:{normpath(target)}", f"{what} of {owner} at {target}", reason, stack=stack)
