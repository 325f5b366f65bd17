"""Groups a node's claimed data into bundles, and tells whether a bundle must move and can move. Pure.

Volumes and folders are in one bundle if they are used by the same slot, affinity group or task group (a task
with its sidecars), or by slots that share a replicated volume. A move always takes a whole bundle.
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field

from cluster.extensions.affinity import affinity
from cluster.extensions.failover import AFTER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataClaim, Node, ReplicatedVolume, Service, Task
from cluster.spec import Mount
from cluster.states import Availability, UpdateState
from cluster.volumes.holdings import holdings
from cluster.volumes.replicated import DRIVER
from cluster.volumes.task_data import data_of, data_of_spec, mount_key
from manager.constraint.enforcer import unfit
from manager.data.claims import is_used
from manager.data.location import holds, is_bound, is_replicated, next_locations
from manager.data.writers import stack_in, writes
from manager.sidecars.groups import group_name
from manager.store import View


@dataclass
class Bundle:
    """Data on one node that can only move together.

    `claims` are the claims on the data, and `slots` are the (service name, slot) pairs that use the data.
    `services` has, by name, the services whose placement rules a new node must satisfy.
    """

    claims: list[DataClaim] = field(default_factory=list)
    slots: set[tuple[str, int]] = field(default_factory=set)
    services: dict[str, Service] = field(default_factory=dict)

    @property
    def sources(self) -> tuple[str, ...]:
        """Return the volumes' names and the folders' paths, sorted."""
        return tuple(sorted({claim.source for claim in self.claims}))


def bundles(view: View, node_id: str) -> list[Bundle]:
    """Return a node's claimed data, grouped into bundles.

    Data of stopped and removed services is included.
    """
    claims = [each for each in view.claims_at(node_id) if _belongs_in_bundle(view, each)]
    sources = {claim.source for claim in claims}
    leaders: dict[Hashable, Hashable] = {}

    def leader(key: Hashable) -> Hashable:
        while (above := leaders.get(key, key)) != key:
            key = above
        return key

    uses = list(_slots_with_sources(view, node_id, claims)) if claims else []
    for service, slot, used in uses:
        group, owner = affinity(service.spec.labels), group_name(view, service.spec)
        for key in (
            *sources.intersection(used),
            *_replicated_sources(view, service, slot),
            *([(stack_in(service.spec.labels), group)] if group else ()),
            *([(owner, slot)] if owner else ()),
        ):
            leaders[leader(key)] = leader((service.spec.name, slot))
    by_leader: dict[Hashable, Bundle] = {}
    for claim in sorted(claims, key=lambda claim: (claim.source, claim.id)):
        bundle = by_leader.setdefault(leader(claim.source), Bundle())
        bundle.claims.append(claim)
        bundle.services.update((each.spec.name, each) for each in _readers(view, claim))
    for service, slot, _ in uses:
        if (tied := by_leader.get(leader((service.spec.name, slot)))) is not None:
            tied.slots.add((service.spec.name, slot))
            tied.services[service.spec.name] = service
    return list(by_leader.values())


def _replicated_sources(view: View, service: Service, slot: int) -> list[str]:
    mounted = data_of_spec(service.id, service.spec, slot) if view.count(ReplicatedVolume) else ()
    return [each.source for each in mounted if is_replicated(view, each.source)]


def _belongs_in_bundle(view: View, claim: DataClaim) -> bool:
    service = view.by_name(Service, claim.service_name)
    guarded = service is None or _waits_for_data(service)
    return guarded and holds(view, claim) and not is_replicated(view, claim.source)


def _waits_for_data(service: Service) -> bool:
    return is_guarded(service.spec.labels) and AFTER.get(service.spec.labels) != 0


def _slots_with_sources(
    view: View, node_id: str, claims: list[DataClaim]
) -> Iterator[tuple[Service, int, list[str]]]:
    """Yield (service, slot, sources used) for the slots that have a claim, a task or data on the node."""
    for claim in claims:
        if (service := view.by_name(Service, claim.service_name)) is not None and is_used(view, claim):
            yield service, claim.slot, [claim.source]
    sources = {claim.source for claim in claims}
    users = {each.id: each for name in sources for each in view.services_using(mount_key(Mount(source=name)))}
    for service in users.values():  # a service has no claims on mounts that it has not run with
        if len(service.spec.task_template.mounts) > 1 and not any(
            task.running for task in view.tasks_of_service(service.id)
        ):
            here = [each.data.source for each in next_locations(view, service) if each.node_id == node_id]
            if len(here) > 1:
                yield service, 1, here
    for task in view.tasks_on_node(node_id):
        if writes(task) and is_bound(view, task) and (service := view.get(Service, task.service_id)):
            yield service, task.slot, [each.source for each in data_of(task)]


def _readers(view: View, claim: DataClaim) -> Iterator[Service]:
    """Yield the guarded services that mount a claim's volume read-only, and so must move with the volume.

    Such a service may not have run a task yet, and then has no claim of its own.
    """
    for service in view.services_using(mount_key(Mount(source=claim.source))):
        mounted = data_of_spec(service.id, service.spec)
        reads = any(each.source == claim.source and not each.written for each in mounted)
        mode = service.spec.mode
        own = {each.node_id for each in view.claims_of(service.spec.name) if each.source == claim.source}
        if claim.read_only and own - {""} and claim.node_id not in own:
            continue  # this reader has its own copy on another node
        if reads and _waits_for_data(service) and mode.global_ is None and mode.global_job is None:
            yield service


def wanted_tasks(view: View, service_name: str, slot: int) -> list[Task]:
    """Return the tasks of a slot that have neither ended nor been told to stop."""
    service = view.by_name(Service, service_name)
    tasks = view.tasks_of_service(service.id) if service is not None else ()
    return [
        task
        for task in tasks
        if task.slot == slot and not (task.desired_state.stops or task.status.state.terminal)
    ]


def cause(view: View, node: Node, bundle: Bundle) -> str:
    """Return why a bundle must leave its node, or "" if the bundle can stay.

    A bundle must leave if the node is drained, or can no longer run a service that uses the bundle.
    """
    if node.spec.availability is Availability.DRAIN:
        return f"node {node.display_name} is drained"
    for name, slot in sorted(bundle.slots):
        service = bundle.services[name]
        if (why := unfit(service.spec.task_template, node)) and not _task_stays(view, node, service, slot):
            return f"node {node.display_name} can no longer run service {name}: {why}"
    return ""


def _task_stays(view: View, node: Node, service: Service, slot: int) -> bool:
    """Return whether a slot's task stays on `node`, although the service's spec no longer allows that node.

    The orchestrator leaves the task there in two cases:

    - The task's own spec allows the node, and the update is paused or is a canary that has yet to reach the
      slot.
    - The node is paused, and the task already has the service's current spec.
    """
    state = service.update_status.state if service.update_status else None
    partial = service.last_good is not None or state in (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)
    return any(
        (partial and not unfit(task.spec, node))
        or (node.spec.availability is Availability.PAUSE and task.spec_version == service.spec_version)
        for task in wanted_tasks(view, service.spec.name, slot)
        if task.node_id == node.id
    )


def move_id(node_id: str, bundle: Bundle) -> str:
    """Return the id of the move that takes a bundle off its node."""
    return f"{node_id}:{bundle.sources[0]}"


def unable(node: Node) -> str:
    """Return why a node can neither send nor receive volumes in a move, or "" if the node can."""
    return "" if ("Volume", DRIVER) in node.description.engine.plugins else "rsync is missing"


def immovable(node: Node, bundle: Bundle) -> str:
    """Return why a bundle cannot be moved off its node, whatever the target; "" if the bundle can move."""
    name, sources = node.display_name, bundle.sources
    if folder := next((claim.source for claim in bundle.claims if claim.is_folder), ""):
        return f"{folder} is a bind-mounted folder, and Shoal moves only volumes"
    with_options = set(holdings(node).devices)
    for claim in bundle.claims:
        service = bundle.services.get(claim.service_name)
        for data in data_of_spec(service.id, service.spec, claim.slot) if service is not None else ():
            if data.driver_options:
                with_options.add(data.source)
    if mounted := with_options.intersection(sources):
        return f"volume {min(mounted)} has driver options"
    return f"{why} on node {name}" if (why := unable(node)) else ""
