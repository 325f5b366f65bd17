"""A plan warns of data and bind sources that a service would lack, and of volumes that are not shared."""

import re
from collections.abc import Collection, Iterator
from itertools import filterfalse

from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, ReplicatedVolume, Service, Task, Volume
from cluster.protocol.diagnosis import DataPath
from cluster.spec import TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import SET_ASIDE, local_volumes
from manager.admission.data_loss import Level, at_stake, losses, shown
from manager.data.location import is_bound
from manager.orchestrator.orchestrator import runs_everywhere
from manager.orchestrator.snapshot import age
from manager.planning.proposal import Refused
from manager.replicated_volumes.problems import hostname
from manager.replicated_volumes.users import volume_names
from manager.store import View

_SHOWN = 5
_EVERYWHERE = frozenset(("/", "/dev", "/etc", "/proc", "/run", "/sys", "/tmp", "/var", "/var/run"))  # noqa: S108


def planned_losses(
    before: View,
    after: View,
    ids: Collection[str],
    left_out: Collection[Service] = (),
    vacant: Collection[DataPath] = (),
    refused: Collection[Service] = (),
) -> list[tuple[Level, Refused]]:
    """Return the data that these services would go without. `left_out` are no longer in the files.

    The `refused` services are judged too, although `after` lacks their new specs.
    """
    planned = []
    for new in (*filter(None, (after.get(Service, id) for id in ids)), *refused):
        placed = [task.node_id for task in after.tasks_of_service(new.id) if not task.desired_state.stops]
        for each in losses(before, before.get(Service, new.id), new, placed, left_out, vacant):
            planned.append((each.level, Refused("service", new.spec.name, each.message)))
    return planned


def paths_at_stake(
    before: View,
    after: View,
    ids: Collection[str],
    left_out: Collection[Service] = (),
    refused: Collection[Service] = (),
) -> frozenset[DataPath]:
    """Return the paths that decide whether these services would go without any data."""
    services = (*filter(None, (after.get(Service, id) for id in ids)), *refused)
    return at_stake(
        [each for new in services for each in losses(before, before.get(Service, new.id), new, (), left_out)]
    )


def emptied(
    before: View, after: View, ids: Collection[str], vacant: Collection[DataPath] = ()
) -> list[Refused]:
    """Return where these services would start on an empty volume in place of their data."""
    return [each for level, each in planned_losses(before, after, ids, (), vacant) if level is Level.EMPTY]


def unmounted(after: View, left_out: Collection[Service]) -> Iterator[str]:
    """Yield a warning for each volume of the services that are no longer in the files, if no other has it."""
    ids = {each.id for each in left_out}
    others = (each for each in after.all(Service) if each.id not in ids) if ids else ()
    kept = {name for each in others for name in volume_names(each.id, each.spec)}
    for old in left_out:
        unused = [mount for name, mount in volume_names(old.id, old.spec).items() if name not in kept]
        for mount in old.spec.task_template.mounts:
            if mount in unused:
                yield (
                    f"{old.spec.name} mounts the {shown(mount)} at {mount.target}, but no service in the "
                    "Compose files does. Its data is kept, and is not copied to any other mount"
                )


def unknown(before: View, after: View, ids: Collection[str]) -> list[str]:
    """Return the local volumes of these services that no node reports and no service has mounted yet."""
    names = {name for id in ids if (new := after.get(Service, id)) is not None for name in _sources(new)}
    for service in before.all(Service) if names else ():
        names -= _sources(service)
    for node in before.all(Node) if names else ():
        held = holdings(node)
        names -= {*held.filled, *held.devices, *held.labelled}
    names -= {volume.id for volume in before.all(ReplicatedVolume) if not volume.removed}
    return sorted(name for name in names if "{{" not in name and before.by_name(Volume, name) is None)


def _sources(service: Service) -> set[str]:
    return {mount.source for mount in local_volumes(service.spec.task_template.container_spec)}


def left_over(before: View, after: View, ids: Collection[str]) -> Iterator[str]:
    """Yield a warning for each stack that gains a service or volume, and has data that no service mounts."""
    stacks = set()
    for id in ids:
        old, new = before.get(Service, id), after.get(Service, id)
        if new is not None and (old is None or _sources(new) - _sources(old)):
            stacks.add((new.spec.labels or {}).get(STACK, ""))
    by_node: dict[str, dict[str, str]] = {}
    for node in before.all(Node) if stacks - {""} else ():
        for name in filterfalse(SET_ASIDE.fullmatch, holdings(node).filled):
            by_name = name.partition("_")[0] if name.count("_") == 1 else ""
            if (stack := holdings(node)[name].stack or by_name) and stack in stacks:
                by_node.setdefault(stack, {})[name] = hostname(before, node.id)
    services = (*before.all(Service), *after.all(Service)) if by_node else ()
    mounted = {each for service in services for each in _patterns(before, service)}
    for stack, places in sorted(by_node.items()):
        left = [name for name in sorted(places) if not any(re.fullmatch(each, name) for each in mounted)]
        if left:
            named = ", ".join(f"{name} on {places[name]}" for name in left[:_SHOWN])
            more = f" and {len(left) - _SHOWN} more" if len(left) > _SHOWN else ""
            yield (
                f"stack {stack} has data in volumes that no service would mount ({named}{more}): it is kept, "
                "and is not copied to any other mount"
            )


def _patterns(view: View, service: Service) -> Iterator[str]:
    """Yield regular expressions for the names of a service's volumes, also those that its nodes name."""
    if is_guarded(service.spec.labels):
        own = (claim.source for claim in view.claims_of(service.spec.name))
        yield from (re.escape(name) for name in own if name.startswith(f"{service.spec.name}."))
    for task in view.tasks_of_service(service.id):
        yield from map(re.escape, task.status.container.image_volumes if task.status.container else ())
    for mount in service.spec.task_template.mounts:
        parts = re.split(r"\{\{[^{}]*\}\}", mount.source)
        yield re.escape(parts[0]) + (f".*{re.escape(parts[-1])}" if len(parts) > 1 else "")


def not_shared(after: View, ids: Collection[str]) -> Iterator[str]:
    """Yield a warning for each local volume of these services that another one has on another node."""
    users: dict[str, list[Service]] = {}
    for service in after.all(Service):
        for name in _sources(service):
            users.setdefault(name, []).append(service)
    for name, services in sorted(users.items()):
        if "{{" in name or len(services) < 2 or all(service.id not in ids for service in services):
            continue
        places = {each.spec.name: nodes for each in services if (nodes := _nodes(after, each))}
        spread = len(places) > 1 and len({node for nodes in places.values() for node in nodes}) > 1
        # Global services that run side by side share each node's volume on purpose.
        paired = len(set(places.values())) == 1 and all(map(runs_everywhere, services))
        if spread and not paired:
            where = "; ".join(
                f"{service} on {', '.join(nodes[:_SHOWN])}"
                for service, nodes in sorted(places.items())[:_SHOWN]
            )
            yield (
                f"volume {name} is local, so each node has a separate volume with that name. The services "
                f"that mount it would not see the same files ({where}). Keep these services on one node "
                "with a placement constraint"
            )


def _nodes(view: View, service: Service) -> tuple[str, ...]:
    tasks = (task for task in view.tasks_of_service(service.id) if not task.desired_state.stops)
    tasks = (task for task in tasks if not (task.status.state.terminal and is_bound(view, task)))
    return tuple(sorted({hostname(view, task.node_id) for task in tasks if task.node_id}))


def doubtful_binds(
    before: View, after: View, ids: Collection[str], checked: Collection[str] = ()
) -> Iterator[str]:
    """Yield a warning for each bind source of these services that is not known to exist where their new
    tasks would run. Of a path that is not `checked`, the managers know only what tasks have shown."""
    for service in filter(None, (after.get(Service, id) for id in ids)):
        tasks = (task for task in after.tasks_of_service(service.id) if not task.desired_state.stops)
        nodes = {task.node_id for task in tasks if task.node_id and not _placed(before, task)}
        if nodes <= service.new_folders.keys():  # the deployment has asked these nodes
            continue
        for source in sorted(_bind_sources(service.spec.task_template) - _EVERYWHERE - set(checked)):
            exists = {node: _exists(before, node, source) for node in nodes}
            start = f"service {service.spec.name} binds {source}"
            if missing := _names(after, [node for node in nodes if exists[node] is False]):
                yield (
                    f"{start}, which was missing on {missing} when a task last tried to mount it. Create "
                    "the path there first"
                )
            if unknown := _names(after, [node for node in nodes if exists[node] is None]):
                yield (
                    f"{start}, but the managers cannot check whether that path exists on {unknown}. Tasks "
                    "are rejected on nodes where it is missing"
                )


def _placed(view: View, task: Task) -> bool:
    known = view.get(Task, task.id)
    return known is not None and known.status.state >= TaskState.ASSIGNED


def _bind_sources(spec: TaskSpec) -> set[str]:
    """Return the paths of the node that must exist."""
    return {
        mount.source.rstrip("/") or "/"
        for mount in spec.mounts
        if mount.type in ("", "bind") and not (mount.bind_options and mount.bind_options.create_mountpoint)
    }


def _exists(view: View, node_id: str, source: str) -> bool | None:
    """Return whether the node's latest task that tried to bind a path found it; None if none has tried."""
    for task in sorted(view.tasks_on_node(node_id), key=age, reverse=True):
        if task.status.missing_path.rstrip("/") == source:
            return False
        ran = task.running_at or task.status.state in (TaskState.RUNNING, TaskState.COMPLETE)
        if ran and source in _bind_sources(task.spec):
            return True
    return None


def _names(view: View, node_ids: Collection[str]) -> str:
    names = sorted(hostname(view, id) for id in node_ids)
    return ", ".join(names[:_SHOWN]) + (f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else "")
