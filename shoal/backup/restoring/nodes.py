"""Chooses the node for each restored local volume, and warns of services that can't use it there. Pure.

Parameters that the functions share:

- `hosts`: the user's `--node OLD=NEW` options, as {OLD: NEW}. A plain `--node NEW` is {"": NEW}, and applies
  to all unavailable nodes.
- `up`: the names of the nodes that are up.
- `present`: the cluster's current volumes.
- `local`: the restore steps that write local volumes.
"""

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from cluster.api.request_body import converted
from cluster.engine_json import Json
from cluster.errors import NO_NODE, Conflict, InvalidArgument, NotFound, ShoalError
from cluster.extensions.failover import AFTER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, NodeStatus
from cluster.objects.data_claim import slot_name
from cluster.objects.node import EngineDescription, NodeDescription
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.spec import NodeSpec, Platform, ServiceSpec, TaskSpec
from cluster.states import Role
from cluster.system.wall_clock import is_doubtful, is_future
from cluster.volumes.backup import NODE_DOWN, VolumeSource
from cluster.volumes.local_data import local_volumes, time_of_move
from cluster.volumes.task_data import DataKind, data_of_spec
from manager.backup.manifest import VolumePart
from manager.constraint.enforcer import unfit
from manager.restores.destinations import check_apart, destination, destination_of, node_flags, with_choice


def with_node_names(volumes: Iterable[VolumeSource], names: Mapping[str, str]) -> list[VolumeSource]:
    """Return the volumes with each `hostname` replaced by the node's name in `names` (keyed by node id)."""
    return [replace(each, hostname=names.get(each.node_id, each.hostname)) for each in volumes]


def hosts_without_data(
    local: Sequence[RestoreStep],
    present: Sequence[VolumeSource],
    hosts: Mapping[str, str],
    up: Collection[str],
) -> set[str]:
    """Return the hostnames of the nodes that have lost the volumes to restore, even if they still appear up.

    Such a node has died a moment ago, or is a new machine with the old name. `--node NEW` normally replaces
    only nodes that are down, but should replace these nodes too. Without that option, the result is empty.
    """
    if "" not in hosts:
        return set()
    names = {step.name for step in local}
    copies = [each for each in present if each.name in names and not each.left_behind]
    intact = [each for each in copies if not each.problem]
    gone = {each.hostname for each in copies if each.problem}
    if not gone and all(step.host in up for step in local):
        moved = {each.name for each in intact if each.claimed}
        gone = {step.host for step in local if step.name not in moved}
    return gone - {each.hostname for each in intact} - set(hosts.values())


def follow_moved_volumes(
    steps: Sequence[RestoreStep],
    present: Sequence[VolumeSource],
    hosts: Mapping[str, str],
    up: Collection[str],
) -> tuple[RestoreStep, ...]:
    """Return `steps`, changed so that a volume that has moved since the backup is restored on its new node.

    This applies only to claimed volumes: local volumes that the managers have tied to a service's replica. A
    node that the user has chosen with `--node` takes precedence. Raises Conflict if the volume's new node is
    down and no `--node` option replaces that node.
    """
    volumes = [step for step in steps if step.kind is StepKind.VOLUME and not step.target]

    def follow(step: RestoreStep) -> RestoreStep:
        copies = [each for each in present if each.name == step.name and each.claimed]
        slots = {slot_name(each.service_name, each.slot) for each in step.claims}
        alone = sum(each.name == step.name for each in volumes) == 1
        copies = [each for each in copies if slots.intersection(each.slots)] or (copies if alone else [])
        if step.host in hosts or len(copies) != 1 or (now := copies[0].hostname) == step.host:
            return step
        there = hosts[""] if "" in hosts and step.host not in up else destination(now, hosts, up)
        if there == now and now not in up:
            raise _needs_node([f"volume {step.name} is now on {now}"], hosts, up)
        return replace(step, destination=there)

    return tuple(follow(step) if step in volumes else step for step in steps)


def _needs_node(volumes: Sequence[str], hosts: Mapping[str, str], up: Collection[str]) -> ShoalError:
    """Return the error for volumes whose nodes are not up.

    Each item of `volumes` is a phrase naming a volume and its node.
    """
    lines = (
        f"{each}, which is unavailable. Start that node again, or choose another node with --node"
        for each in volumes
    )
    refusal = Conflict("\n".join(lines))
    return with_choice(refusal, {**hosts, "": min(up)}) if up else refusal


def check_used(hosts: Mapping[str, str], known: Collection[str], up: Collection[str]) -> None:
    """Raise InvalidArgument if a `--node` option would have no effect.

    `--node OLD=NEW` has no effect if OLD is not in `known`. A plain `--node NEW` has no effect if every node
    in `known` is either up or the OLD of another option.
    """
    why = (
        f"the node before = must be {' or '.join(sorted(known))}"
        if known
        else "this restore includes no local volume"
    )
    for old, new in sorted(hosts.items()):
        if old and old not in known:
            raise InvalidArgument(f"--node {old}={new} has no effect: {why}")
        if not old and all(host in up or host in hosts for host in known):
            moves = {host: new for host in known if host != new and host not in hosts}
            refusal = InvalidArgument(
                f"--node {new} has no effect, because it applies only to local volumes whose node is "
                "unavailable. Omit the option"
                + (f", unless you want to move the data to {new}" if moves else "")
            )
            named = {host: there for host, there in hosts.items() if host}
            refusal.overrides = tuple(node_flags(named)) or (NO_NODE,)
            raise with_choice(refusal, named | moves) if moves else refusal


def check_up(hosts: Mapping[str, str], up: Collection[str]) -> None:
    """Raise NotFound if a `--node` option names a target node that is not up."""
    if absent := sorted(set(hosts.values()).difference(up)):
        raise NotFound(
            f"no available node has the hostname or ID {', '.join(absent)}. List the nodes with "
            "`docker node ls`"
        )


def settled(
    local: Sequence[RestoreStep], hosts: Mapping[str, str], up: Mapping[str, Json], also: Collection[str] = ()
) -> dict[str, str]:
    """Validate the `--node` options, and return {node in the backup: node that gets its local volumes}.

    The targets are chosen before the restore begins, so that a node's volumes stay together even if that node
    goes down meanwhile. Steps that already have their own `destination` add nothing to the result.

    `also` names the nodes to which volumes have moved since the backup. These nodes are also valid as OLD in
    `--node OLD=NEW`. Raises InvalidArgument, NotFound, Conflict.
    """
    is_obeyed = {destination_of(step, hosts, up) for step in local} == {hosts.get("")}
    doubtful = {old: new for old, new in hosts.items() if old or not is_obeyed}
    check_used(doubtful, {step.host for step in local}.union(also), up)
    check_up(hosts, up)
    if stranded := [step for step in local if destination_of(step, hosts, up) not in up]:
        raise _needs_node([f"volume {step.name} was on {step.host}" for step in stranded], hosts, up)
    check_apart(local, hosts, up)
    return {step.host: destination(step.host, hosts, up) for step in local if not step.destination}


def maybe_cut_off(local: Iterable[RestoreStep], present: Sequence[VolumeSource]) -> Iterator[str]:
    """Yield a warning for each volume to restore whose node is unreachable, but may still write to it."""
    down = [each for each in present if each.problem == NODE_DOWN and each.services]
    for step in (each for each in local if not each.target):
        slots = {slot_name(each.service_name, each.slot) for each in step.claims}
        for copy in (each for each in down if each.name == step.name):
            if copy.hostname == step.host or slots.intersection(copy.slots):
                yield (
                    f"node {copy.hostname} is unreachable, but may still be running and writing to volume "
                    f"{step.name}. Make sure that the machine is off, because its writes will not be in the "
                    "restored volume"
                )


def further_lost_volumes(
    restore: Restore,
    saved: Sequence[VolumePart],
    present: Sequence[VolumeSource],
    up: Collection[str],
    now: int,
    later_dates: Sequence[int] = (),
) -> Iterator[tuple[VolumePart, str]]:
    """Yield (volume, advice on restoring it) for each lost volume that `restore` does not bring back.

    A volume is lost if its data is missing or its node is unavailable. Only volumes that share a stack or a
    service with a restored volume count.

    `saved` and `later_dates` are the `volumes` and `later_dates` of the backup's manifest. `later_dates` is
    empty unless a clock was wrong.
    """
    written = {(step.name, step.host) for step in restore.steps}
    restored = [part for part in saved if (part.name, part.node) in written]
    stacks = {part.stack for part in restored} - {""}
    services = {name for part in restored for name in part.services}
    lost = {each.name for each in present if each.problem and each.services}
    intact = {(each.name, each.hostname) for each in present if not each.problem}
    targets = sorted({*restore.hosts.values(), *(step.destination for step in restore.steps)} - {""})
    for part in saved:
        is_related = part.stack in stacks or not services.isdisjoint(part.services)
        if is_related and part.name in lost and (part.name, part.node) not in written | intact:
            words = [part.name, "--backup", restore.backup]
            if sum(each.name == part.name for each in saved) > 1:  # each needs a node of its own
                words += ["--from-node", part.node]
            elif part.kind == "local" and targets:
                words += ["--node", targets[0]]
            advice = f"run `shoal restore volume {shlex.join(words)}`"
            copies, doubtful = _moved_since(
                part, [each for each in present if each.hostname in up], now, later_dates
            )
            age = (
                "may be newer than the backup (a clock was wrong, so the dates are unreliable)"
                if doubtful
                else "is newer than the backup"
            )
            if ways := [
                f"an earlier move of the volume left a copy on {copy.hostname} that {age}. To use that "
                f"copy, run `shoal volume export {copy.name} --node {copy.hostname} | shoal volume import "
                f"{part.name} --node {targets[0] if targets else copy.hostname} --force`"
                for copy in copies
            ]:
                advice = f"{'. Also, '.join(ways)}. To use the backup instead, {advice}"
            yield part, f"volume {part.name} still needs to be restored: {advice}"


def _moved_since(
    part: VolumePart, volumes: Sequence[VolumeSource], now: int, later_dates: Sequence[int]
) -> tuple[list[VolumeSource], bool]:
    """Find the leftover copies of a local volume that may be newer than its backup `part`.

    Each move of a volume to another node leaves a copy on the old node. Return `(copies, doubtful)`.
    `doubtful` is True if a wrong clock makes the dates unreliable, and `copies` then has all leftover copies.
    Otherwise `copies` has just the newest copy, or is empty if no copy is newer than the backup.
    """
    dates = {each.name: time_of_move(part.name, each.name) for each in volumes if part.kind == "local"}
    copies = sorted((each for each in volumes if dates.get(each.name)), key=lambda each: each.name)
    if is_doubtful(part.time, later_dates, now) or any(is_future(at, now) for at in dates.values()):
        return copies, True
    return [each for each in copies[-1:] if dates[each.name] > part.time], False


def unused_copies(restore: Restore) -> Iterator[str]:
    """Yield a warning for each restored local volume that its service will not use.

    That happens if the service's replicas use a volume of the same name on another node.
    """
    written = [step for step in restore.steps if step.node_id]
    for step in written:
        homes = {host for slot, host in restore.homes.items() if slot.rpartition(".")[0] in step.services}
        used = sorted(each.host for each in written if each.name == step.name and each.host in homes)
        if used and step.host not in used:
            yield (
                f"volume {step.name} of node {step.host} is restored but will not be used. The service's "
                f"replicas use the volume of the same name from {' and '.join(used)}, as they did at the "
                "time of the backup"
            )


def warnings(steps: Sequence[RestoreStep], nodes: Iterable[Json], services: Iterable[Json]) -> Iterator[str]:
    """Yield a warning for each service that can't run on the node to which its local volume is restored.

    Also warn if the volume is restored to a new node without the service's other local volumes.
    """
    by_id = {node["ID"]: node for node in nodes}
    volumes = [step for step in steps if step.kind is StepKind.VOLUME]
    written = [step for step in volumes if step.node_id in by_id and not step.target]
    pending = {step.host: step.labels for step in steps if step.kind is StepKind.NODE and not step.done}
    for service in services:
        name, spec = service["Spec"]["Name"], converted(service["Spec"]["TaskTemplate"], TaskSpec)
        mounted = {mount.source for mount in local_volumes(spec.container_spec)}
        plain = {source for source in mounted if "{{" not in source}
        for step in written:
            if step.name not in plain and not (name in step.services and mounted != plain):
                continue
            node = by_id[step.node_id]
            labels = pending.get(step.host, {}) | (node["Spec"].get("Labels") or {})
            node = node | {"Spec": node["Spec"] | {"Labels": labels}}
            hostname = node["Description"]["Hostname"]
            where = f"volume {step.name} is restored on {hostname}"
            if (why := _why_unfit(spec, node)) and (
                result := _placement_outcome(service, node, by_id.values())
            ):
                yield f"{where}, where service {name} can't run: {why}. {result}"
            along = {each.name for each in volumes if each.node_id in ("", step.node_id)}
            if step.host not in (hostname, step.node_id) and (behind := sorted(plain - along)):
                yield (
                    f"{where}, but service {name} also mounts {', '.join(behind)}, which this restore does "
                    "not put on that node"
                )


def _placement_outcome(service: Json, node: Json, nodes: Iterable[Json]) -> str:
    """Return a sentence on what happens to a service that can't run on its volume's node.

    Return "" if Shoal can move the volume to a suitable node by itself.
    """
    spec = converted(service["Spec"], ServiceSpec)
    everywhere = spec.mode.global_ is not None or spec.mode.global_job is not None
    if everywhere or not is_guarded(spec.labels) or AFTER.get(spec.labels) == 0:
        return (
            "On another node, the service would start with an empty or older volume. Change the service's "
            "placement or the node's settings, and restore the volume again"
        )
    template = spec.task_template
    folder = any(each.kind is DataKind.FOLDER and each.written for each in data_of_spec("", spec))
    volumes = (each.volume_options for each in local_volumes(template.container_spec))
    options = any(each and each.driver_config and each.driver_config.options for each in volumes)
    others = (each for each in nodes if each["ID"] != node["ID"] and each["Status"]["State"] == "ready")
    has_target = any(not _why_unfit(template, each) for each in others)
    if has_target and not (folder or options or node["Spec"]["Availability"] == "pause"):
        return ""
    return (
        "The service may stay pending, because its data is on that node. See `shoal service explain "
        f"{spec.name}`"
    )


def of_managers(local: Iterable[RestoreStep], nodes: Iterable[Node]) -> Iterator[str]:
    """Yield a "volume is not restored" warning for each step in `local` whose volume was on a manager.

    `nodes` are the nodes in the backup. This is for a cluster restore with `--state-only`, which restores no
    volumes. The workers keep their volumes, but the former managers are replaced, so their volumes are gone.
    """
    managers = {name for e in nodes if e.role is Role.MANAGER for name in (e.description.hostname, e.id)}
    for step in local:
        if step.host in managers:
            result = (
                "will wait for it, unless another node has the volume"
                if step.claims
                else "may start with an empty volume"
            )
            yield (
                f"volume {step.name} of the former manager {step.host} is not restored, so its services "
                f"{result}. To restore it, use `shoal restore volume {step.name}`"
            )


def _why_unfit(spec: TaskSpec, node: Json) -> str:
    """Return why a task with this spec can't be scheduled on `node` (the API's JSON), or "" if it can."""
    if (availability := node["Spec"]["Availability"]) != "active":
        return f"its availability is {availability}"
    described = node["Description"]
    description = NodeDescription(
        hostname=described["Hostname"],
        platform=converted(described.get("Platform") or {}, Platform),
        engine=EngineDescription(labels=(described.get("Engine") or {}).get("Labels") or {}),
    )
    return unfit(
        spec,
        Node(
            id=node["ID"],
            spec=NodeSpec(labels=node["Spec"].get("Labels") or {}),
            role=Role(node["Spec"]["Role"]),
            description=description,
            status=NodeStatus(address=node["Status"].get("Addr", "")),
        ),
    )
