"""A survey lists the volumes that a backup takes, as far as the managers know them. Pure."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from functools import cache, partial

from msgspec.structs import replace

from cluster.databases.recognition import engine_of
from cluster.databases.table import REDIS
from cluster.extensions.backup import EXCLUDE, excludes
from cluster.extensions.database import KIND, NONE
from cluster.objects import DataClaim, Deployment, Node, ReplicatedVolume, Service, Task
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from cluster.volumes import replicated
from cluster.volumes.backup import DATA_MISSING, NODE_DOWN, Host, Survey, VolumeSource
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import local_names, local_volumes
from cluster.volumes.task_data import data_of
from manager.data.copies import Copies, awaited_data
from manager.data.node_names import Named, names, nodes_in, successor
from manager.data.upgrades import data_of_step
from manager.replicated_volumes.nodes import owner_host, reached
from manager.replicated_volumes.operations import exists
from manager.replicated_volumes.users import volume_names
from manager.store import View


def survey(view: View) -> Survey:
    """Return all nodes, and the volumes that services use or have used, or that the last backup has."""
    named = _node_names(view)
    hosts = {each.id: Host(each.id, named[each.id], _problem(view, each.id)) for each in view.all(Node)}
    excluded, why = _excluded(view), f"its services have {EXCLUDE.label}"
    volumes = (
        replace(each, left_out=why) if _all(each, excluded) else each for each in _volumes(view, hosts, named)
    )
    rejoined = {old.id: (old, new) for old in view.all(Node) if (new := successor(view, old))}
    sources = tuple(
        replace(each, redis_tasks=_redis_tasks(view, each))
        for each in volumes
        if each.node_id not in rejoined or _may_be_lost(each, *rejoined[each.node_id])
    )
    obsolete = rejoined.keys() - {each.node_id for each in sources}
    machines = tuple(host for id, host in hosts.items() if id not in obsolete)
    return Survey(machines, sources, tuple(awaited_data(view)), True)


def _may_be_lost(volume: VolumeSource, old: Node, new: Node) -> bool:
    """Return whether a volume still counts under the `old` record of a machine that has joined again.

    A reinstalled machine has the same hostname and address too. Only a mark proves that the disk is the same.
    """
    if volume.driver == replicated.DRIVER or volume.claimed:
        return True
    marks = ((holdings(old)[name].mark, holdings(new)[name].mark) for name in holdings(old).filled)
    is_same_disk = any(before and now and before.identity == now.identity for before, now in marks)
    return not volume.left_out and not (is_same_disk and volume.name in holdings(new).filled)


def _node_names(view: View) -> dict[str, str]:
    """Return the names of the nodes, and of removed ones with claims. Namesakes that the last backup has
    called by their ids stay so, also while only one of them is ready."""
    nodes = {e.node_id: Named(e.node_id, e.hostname, False) for e in view.all(DataClaim) if e.node_id}
    nodes |= {each.id: each for each in nodes_in(view)}
    backups = cluster.backups if (cluster := view.cluster()) else None
    saved = {each.node for each in (backups.volumes if backups else ())}
    counts = Counter(each.hostname for each in nodes.values())
    by_id = {id for id, each in nodes.items() if id in saved and counts[each.hostname] > 1}
    return {id: name or id for id, name in names(nodes.values(), by_id).items()}


def _redis_tasks(view: View, volume: VolumeSource) -> tuple[str, ...]:
    """Return the ids of the running tasks in which Redis or Valkey has its data in this volume."""
    services = filter(None, (view.by_name(Service, name) for name in volume.services))
    tasks = [
        task
        for service in services
        for task in view.tasks_of_service(service.id)
        if task.node_id == volume.node_id and task.status.state is TaskState.RUNNING and not task.one_off
    ]
    tasks = [task for task in tasks if KIND.get(task.service_labels) != NONE]
    reported = tuple(task.id for task in tasks if task.status.databases.get(volume.name) == REDIS.name)
    return reported or tuple(task.id for task in tasks if _seems_redis(task, volume.name))


def _seems_redis(task: Task, volume: str) -> bool:
    """Nodes look only into guarded volumes and those that replicas share. For others, the spec tells."""
    recognised = None if task.status.databases else engine_of(task.spec, task.service_labels)
    if recognised is None or recognised.engine is not REDIS:
        return False
    written = {data.source for data in data_of(task) if data.written}
    return volume in written or volume in replicated.volumes_of(task)


def _excluded(view: View) -> set[tuple[str, str]]:
    """Return the names of services, each with a volume that it leaves out."""
    return {
        (service.spec.name, name)
        for service in view.all(Service)
        for name, mount in volume_names(service.id, service.spec).items()
        if excludes(service.spec, mount)
    }


def _all(volume: VolumeSource, excluded: set[tuple[str, str]]) -> bool:
    return bool(volume.services) and all((each, volume.name) in excluded for each in volume.services)


def _problem(view: View, node_id: str) -> str:
    return "" if reached(view.by_id(Node), node_id) else NODE_DOWN


def _volumes(view: View, hosts: dict[str, Host], named: dict[str, str]) -> Iterator[VolumeSource]:
    users: dict[str, dict[str, Service]] = defaultdict(dict)
    placed: dict[str, set[str]] = defaultdict(set)
    remote: set[str] = set()
    for service in view.all(Service):
        container = service.spec.task_template.container_spec
        on_nodes = [*local_volumes(container), *replicated.mounts(container)]
        for name, mount in volume_names(service.id, service.spec).items():
            users[name][service.id] = service
            if mount not in on_nodes:
                remote.add(name)
        for task in view.tasks_of_service(service.id):
            for name in (*local_names(task, view.get(Node, task.node_id)), *_unclaimed_image_volumes(task)):
                users[name][service.id] = service
                placed[task.node_id].add(name)

    copies = Copies(view)
    for claim in (claim for claims in copies.claims.values() for claim in claims if claim.of_image):
        if (owner := view.by_name(Service, claim.service_name)) is not None:
            users[claim.source][owner.id] = owner

    stacks_of_unclaimed = cache(partial(_stacks_of_global_data, view))

    def local(name: str, at: Host) -> VolumeSource:
        stack, services = _owners(users[name].values())
        if not services:  # a removed service's data is still its stack's
            stack = min((claim.stack for claim in copies.claims.get((name, at.node_id), ())), default="")
            stack = stack or stacks_of_unclaimed().get(name, "")
        return VolumeSource(
            name=name,
            node_id=at.node_id,
            hostname=at.hostname,
            stack=stack,
            services=services,
            problem=at.problem or (DATA_MISSING if (name, at.node_id) in copies.missing else ""),
            slots=tuple(sorted(copies.slots.get((name, at.node_id), ()))),
            claimed=(name, at.node_id) in copies.claims,
            expected=copies.is_expected(name, at.node_id),
        )

    backups = cluster.backups if (cluster := view.cluster()) else None
    backed_up = {(each.name, each.node) for each in (backups.volumes if backups else ())}
    for name, node_id in copies.claims:
        placed[node_id].add(name)
    for node in view.all(Node):
        held, at = holdings(node), hosts[node.id]
        for name in sorted(placed[node.id].union(held.filled)):
            source = local(name, at)
            is_saved = (name, node.description.hostname) in backed_up or (name, node.id) in backed_up
            known = users[name] or held[name].used_at or is_saved
            if why := copies.left_behind(name, node, set(source.services)):
                yield replace(source, services=(), slots=(), problem="", left_out=why, left_behind=True)
            elif known and (name in held.filled or not at.problem or source.claimed):
                yield source
    for (name, node_id), (claim, *_) in copies.claims.items():
        if node_id not in hosts and users[name]:
            why = "its node was removed: restore the volume, or abandon it with `shoal volume abandon`"
            yield replace(local(name, Host(node_id, named.get(node_id, claim.hostname), why)), node_id="")
    for volume in filter(exists, view.all(ReplicatedVolume)):
        stack, services = _owners(users[volume.id].values())
        yield VolumeSource(
            name=volume.id,
            driver=replicated.DRIVER,
            node_id=volume.node_id,
            hostname=owner_host(view.by_id(Node), volume),
            stack=stack or dict(volume.labels).get(STACK, ""),
            services=services,
            options=replicated.options_of(volume),
            labels=dict(volume.labels),
            problem=_problem(view, volume.node_id),
        )
    for name in sorted(remote):
        stack, services = _owners(users[name].values())
        yield VolumeSource(name=name, stack=stack, services=services, left_out="it is on no node's disk")


def _unclaimed_image_volumes(task: Task) -> Collection[str]:
    """A global service has no claims, so only its tasks name the volumes of its image."""
    container = task.status.container
    return container.image_volumes if container and not task.slot and not task.one_off else ()


def _stacks_of_global_data(view: View) -> dict[str, str]:
    """Map the data that global services have written to its stack. Only their releases remember that."""
    return {
        source: release.stack
        for release in view.all(Deployment)
        for step in view.steps_of(release.id)
        if step.since and step.service and step.service.mode.global_ is not None
        for source in data_of_step(view, step, with_shared=True)
    }


def _owners(services: Collection[Service]) -> tuple[str, tuple[str, ...]]:
    stacks = filter(None, ((each.spec.labels or {}).get(STACK, "") for each in services))
    return min(stacks, default=""), tuple(sorted(each.spec.name for each in services))
