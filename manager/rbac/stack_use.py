"""A stack's use of the cluster is counted here, from what its specifications ask for. All is pure."""

import ipaddress
from collections import Counter
from collections.abc import Mapping
from functools import cache, partial, reduce
from operator import or_
from typing import Any, NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.autoscaling import replicas, scaling
from cluster.extensions.http import HTTP, is_routed
from cluster.networks.drivers import OVERLAY
from cluster.objects import (
    Cluster,
    Deployment,
    DeploymentStep,
    Network,
    Node,
    Quota,
    ReplicatedVolume,
    Service,
    StoreObject,
    Task,
    Volume,
    quota_of,
)
from cluster.objects.deployment import is_final_check
from cluster.quotas.measures import (
    ADDRESSES,
    CPUS,
    MEMORY,
    OBJECT_COUNTS,
    PORTS,
    RELEASE_SIZE,
    STACKS,
    STORED_SIZE,
    SUBNETS,
    TASKS,
    VOLUME_SIZE,
    Measure,
)
from cluster.quotas.stored import OLD_VERSIONS
from cluster.quotas.task_limits import limits_with
from cluster.rbac import SHARED, Stacks, stack_by_pattern
from cluster.spec import (
    CapacityRange,
    EndpointSpec,
    ReplicatedJobMode,
    ResourceRequirements,
    Resources,
    ServiceMode,
    ServiceSpec,
)
from cluster.values.booleans import yes_or_no
from cluster.values.stack_label import STACK
from manager.allocator.ports import ingress_ports
from manager.constraint import expression
from manager.failover.awaited import on_down_node
from manager.rbac.owners import Owners, held_specs
from manager.store import Transaction, View
from manager.store.persistent import ABSENT, PersistentMap
from manager.store.service_keys import GLOBAL, previous_key
from manager.store.tables import KINDS, OWNER, stack_of

Use = Counter[Measure]
_READ: tuple[type[StoreObject], ...] = (Service, Network, Node, Task)
_STORED = (*OBJECT_COUNTS, STORED_SIZE, OLD_VERSIONS)


def stack_use(view: View, quota: Quota) -> Use:
    """Count all that the quota's stack takes of the nodes."""
    volumes = (object_use(view, quota, each) for each in view.all(Volume))
    replicated = Use({VOLUME_SIZE: sum(map(volume_bytes, _replicated_volumes(view, quota)))})
    return sum(volumes, replicated + use_without_volumes(view, quota))


def use_without_volumes(view: View, quota: Quota) -> Use:
    """Count what the stack's services, networks and one-offs take, in a time that does not grow with it."""
    ledger = _ledger(view)
    if ledger.quotas.get(quota.stack) == quota:
        counted, uncounted = Use(ledger.totals.get(quota.stack, ())), []
    else:
        counted, uncounted = Use(), _members(view, quota)
    return sum((object_use(view, quota, each) for each in (*uncounted, *view.one_offs())), counted)


def stored_use(view: View, stack: str) -> Use:
    """Count what a stack keeps in the managers' memory, apart from its releases."""
    sums = [view.table(kind).sums for kind in KINDS]
    return Use({each: sum(one.get((stack, each)) or 0 for one in sums) for each in _STORED})


def stored_under(view: View, quota: Quota) -> Use:
    """Count what all stacks of a quota keep in the managers' memory, apart from their releases."""
    if not quota.pattern:
        return stored_use(view, quota.stack)
    counts, use = cache(partial(counts_in, view, quota)), Use()
    use[STACKS] = sum(map(counts, live_stacks(view)))
    for kind in KINDS:
        for (stack, measure), amount in view.table(kind).sums.items():
            if measure in _STORED and counts(stack):
                use[measure] += amount
    return use


def live_stacks(view: View) -> set[str]:
    """Return the stacks that have services, or are being deployed."""
    return {
        *view.stacks(),
        *(each.stack for each in view.active_deployments() if not is_final_check(each.stack)),
    }


def stacks_with_releases(view: View, quota: Quota) -> list[str]:
    """Return the stacks of a quota that have releases."""
    stacks = view.table(Deployment.kind).indexes[OWNER] if quota.pattern else (quota.stack,)
    return [each for each in stacks if counts_in(view, quota, each) and view.deployments_of(each)]


def counts_in(view: View, quota: Quota, stack: str) -> bool:
    """Tell whether a stack counts in a quota, which need not be stored: no narrower one has it."""
    if not quota.pattern or not quota.covers(stack):
        return quota.stack == stack
    return quota_of((quota, *(view.cluster() or Cluster(id="")).quotas), stack) is quota


def release_size(view: View, release: Deployment) -> int:
    """Return the bytes of a release's steps."""
    return view.table(DeploymentStep.kind).sums.get((release.id, RELEASE_SIZE)) or 0


class _Ledger(NamedTuple):
    """A ledger has the use of each service and network under a quota, and its sums, for one state."""

    quotas: Mapping[str, Quota] = {}
    state: Mapping[type[StoreObject], PersistentMap[str, Any]] = {}
    entries: PersistentMap[tuple[type[StoreObject], str], tuple[str, Use]] = PersistentMap()
    totals: Mapping[str, Use] = {}


def _ledger(view: View) -> _Ledger:
    """Return a state's ledger. Only what has changed since an earlier state's is counted again."""
    table = view.table(Service.kind)
    of_base = _ledger(view.base) if isinstance(view, Transaction) else _Ledger()
    last = table.memo if isinstance(table.memo, _Ledger) else of_base
    quotas = {each.stack: each for each in (view.cluster() or Cluster(id="")).quotas}
    changes: dict[tuple[type[StoreObject], str], Any] = {}
    totals, governing = dict(last.totals), cache(partial(quota_of, quotas.values()))
    for key in _outdated(view, last, quotas):
        obj, changes[key] = view.get(*key), ABSENT
        if (entry := last.entries.get(key)) is not None:
            totals[entry[0]] = totals[entry[0]] - entry[1]
        if obj is not None and (quota := governing(stack_of(obj))) is not None:
            changes[key] = quota.stack, (use := object_use(view, quota, obj))
            totals[quota.stack] = totals.get(quota.stack, Use()) + use
    state = {kind: view.by_id(kind) for kind in _READ}
    table.memo = ledger = _Ledger(quotas, state, last.entries.with_changes(changes), totals)
    return ledger


def _outdated(view: View, last: _Ledger, quotas: Mapping[str, Quota]) -> set[tuple[type[StoreObject], str]]:
    """Return the services and networks for which anything that `object_use` reads has changed."""
    names = [each for each in {*quotas, *last.quotas} if quotas.get(each) != last.quotas.get(each)]
    differing = filter(None, (side.get(name) for name in names for side in (quotas, last.quotas)))
    objects = [each for quota in differing for each in _members(view, quota)]
    if not last.state:
        return {(type(each), each.id) for each in objects}
    changed = {kind: view.by_id(kind).changed_since(last.state[kind]) for kind in _READ}
    for id in changed[Network]:
        old, new = last.state[Network].get(id), view.get(Network, id)
        if old is None or new is None or old.spec != new.spec:
            objects += (*view.services_using(id), *view.services_with(previous_key(id)))
    objects += view.services_with(GLOBAL) if changed[Node] else ()
    tasks = [view.get(Task, id) or last.state[Task].get(id) for id in changed[Task]]
    tasks += (task for id in changed[Node] for task in view.tasks_on_node(id))
    services = (view.get(Service, id) for id in {task.service_id for task in tasks if task is not None})
    objects += (each for each in services if each and each.previous_spec and not each.update_status)
    return {
        *((type(each), each.id) for each in objects),
        *((kind, id) for kind in (Service, Network) for id in changed[kind]),
    }


def _members(view: View, quota: Quota) -> list[StoreObject]:
    """Return the services and networks of the stacks that a quota names."""
    members: list[StoreObject] = []
    for kind in (Service, Network):
        stacks = view.table(kind.kind).indexes[OWNER] if quota.pattern else (quota.stack,)
        for stack in filter(quota.covers, stacks):
            members += view.of_stack(kind, stack)
    return members


def object_use(view: View, quota: Quota, obj: StoreObject | None) -> Use:
    """Count what one object takes of the quota: nothing if it belongs to another stack."""
    if obj is None or not is_under(view, obj, quota):
        return Use()
    if isinstance(obj, Service):
        return reduce(or_, (_spec_use(view, quota, spec) for spec in held_specs(view, obj)))
    if isinstance(obj, Task) and obj.one_off is not None:
        is_over = obj.status.state.terminal or (obj.desired_state.stops and on_down_node(view, obj))
        return Use() if is_over else _spec_use(view, quota, as_service(obj).spec)
    if isinstance(obj, Network):
        return Use({SUBNETS: _subnets(obj, (view.cluster() or Cluster(id="")).subnet_size)})
    if isinstance(obj, Volume):
        asked = obj.spec.cluster.capacity_range or CapacityRange()
        made = obj.info.capacity_bytes if obj.info is not None else 0
        return Use({VOLUME_SIZE: made or max(asked.required_bytes, asked.limit_bytes)})
    return Use()


def as_service(one_off: Task) -> Service:
    """Return a service that asks for what a one-off does: its one task, and no virtual IP."""
    spec = ServiceSpec(
        name=one_off.service_name,
        labels={
            key: value for key, value in one_off.service_labels.items() if not key.startswith(HTTP.prefix)
        },
        task_template=one_off.spec,
        mode=ServiceMode(replicated_job=ReplicatedJobMode()),
        endpoint_spec=EndpointSpec(mode="dnsrr"),
    )
    return Service(id=one_off.service_id, spec=spec)


def belongs(view: View, obj: StoreObject, stack: str) -> bool:
    """Tell whether an object is a stack's: by its label, or a cluster volume without one by its name."""
    if isinstance(obj, Volume) and not stack_of(obj):
        return _named_after(obj.spec.name, stack) and Owners(view, (stack,)).of_name(obj.spec.name) == stack
    return stack_of(obj) == stack


def is_under(view: View, obj: StoreObject, quota: Quota) -> bool:
    """Tell whether an object counts in a quota."""
    stack = stack_of(obj)
    if isinstance(obj, Volume) and not stack:
        stack = _stack_named_in(obj.spec.name, quota)
    return counts_in(view, quota, stack) and belongs(view, obj, stack)


def _stack_named_in(name: str, quota: Quota) -> str:
    """Return the only stack of a quota that a name can belong to."""
    return stack_by_pattern(quota.stack, name) if quota.pattern else quota.stack


def max_tasks(view: View, spec: ServiceSpec) -> int:
    """Count the tasks that a service can have at once without another write by a user."""
    mode, placement = spec.mode, spec.task_template.placement
    if mode.global_ is not None or mode.global_job is not None:
        try:
            wanted = expression.parse((placement.constraints if placement else None) or ())
        except InvalidArgument:  # no node meets a stored constraint that can't be read
            return 0
        return sum(expression.matches(wanted, node) for node in view.all(Node))
    if (job := mode.replicated_job) is not None:
        at_once = job.max_concurrent or 1
        return at_once if job.total_completions is None else min(at_once, job.total_completions)
    scaled = scaling(spec)
    return max(replicas(spec), scaled.most if scaled is not None else 0)


def task_use(quota: Quota, spec: ServiceSpec) -> Use:
    """Count the CPUs and memory of one task: its limit, or its reservation where that is more."""
    limits = limits_with(spec.task_template, quota.default_limits)
    reserved = (spec.task_template.resources or ResourceRequirements()).reservations or Resources()
    return Use(
        {
            CPUS: max(0, limits.nano_cpus, reserved.nano_cpus),
            MEMORY: max(0, limits.memory_bytes, reserved.memory_bytes),
        }
    )


def _spec_use(view: View, quota: Quota, spec: ServiceSpec) -> Use:
    tasks, endpoint = max_tasks(view, spec), spec.endpoint_spec or EndpointSpec()
    stack = (spec.labels or {}).get(STACK, "") if quota.pattern else quota.stack
    virtual_ips = 0 if endpoint.mode == "dnsrr" else 1
    return Use(
        {
            TASKS: tasks,
            ADDRESSES: (tasks + virtual_ips) * _common_networks(view, stack, spec),
            PORTS: len(endpoint.ports or ()),
            **{measure: tasks * amount for measure, amount in task_use(quota, spec).items()},
        }
    )


def _common_networks(view: View, stack: str, spec: ServiceSpec) -> int:
    """Count the service's networks whose addresses other stacks need, too."""
    count = int(bool(ingress_ports(spec.ports)) or is_routed(spec.labels))
    for attachment in spec.task_template.networks or spec.networks or ():
        network = view.get(Network, attachment.target)
        if network is not None and not network.predefined:
            shared = yes_or_no((network.spec.labels or {}).get(SHARED, ""))
            count += bool(shared) or stack_of(network) != stack
    return count


def _subnets(network: Network, prefix: int) -> int:
    """Count how many of the address pool's subnets, which have this prefix length, a network covers."""
    if network.driver != OVERLAY:
        return 0
    configs = (network.spec.ipam.config if network.spec.ipam else None) or ()
    named = (ipaddress.ip_network(each.subnet, strict=False) for each in configs if each.subnet)
    covered = sum(1 << max(0, prefix - each.prefixlen) for each in named if each.version == 4)
    return max(1, covered + sum(not each.subnet for each in configs))


def volume_bytes(volume: ReplicatedVolume) -> int:
    """Return what a replicated volume counts as. A sync volume takes its whole size at once."""
    return volume.size if volume.sync is None else volume.sync.size


def _replicated_volumes(view: View, quota: Quota) -> list[ReplicatedVolume]:
    """Return the volumes that a service of the stack used last, and those of its name without a service."""
    if not view.count(ReplicatedVolume):
        return []
    owners = Owners(view, Stacks((quota.stack,), (quota.stack,) if quota.pattern else ()))

    def is_its(volume: ReplicatedVolume) -> bool:
        if (service := view.by_name(Service, volume.service_name)) is not None:
            return counts_in(view, quota, stack_of(service))
        stack = _stack_named_in(volume.id, quota)
        is_named = counts_in(view, quota, stack) and _named_after(volume.id, stack)
        return is_named and owners.of_volume(volume.id) == stack

    return [each for each in view.all(ReplicatedVolume) if not each.removed and is_its(each)]


def _named_after(name: str, stack: str) -> bool:
    """Tell quickly whether a name can be the stack's at all."""
    return name.lower().startswith(f"{stack.lower()}_")
