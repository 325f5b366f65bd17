"""A stack's use of the cluster is counted here, from what its specifications ask for. All is pure."""

import ipaddress
from collections import Counter
from functools import reduce
from itertools import chain
from operator import or_

from cluster.errors import InvalidArgument
from cluster.extensions.autoscaling import replicas, scaling
from cluster.extensions.http import HTTP, is_routed
from cluster.networks.drivers import OVERLAY
from cluster.objects import (
    Cluster,
    Network,
    Node,
    Quota,
    ReplicatedVolume,
    Service,
    StoreObject,
    Task,
    Volume,
)
from cluster.quotas.measures import ADDRESSES, CPUS, MEMORY, PORTS, SUBNETS, TASKS, VOLUME_SIZE, Measure
from cluster.quotas.task_limits import limits_with
from cluster.rbac import SHARED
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
from manager.allocator.ports import ingress_ports
from manager.constraint import expression
from manager.failover.awaited import on_down_node
from manager.rbac.owners import Owners, held_specs
from manager.store import View
from manager.store.tables import stack_of

Use = Counter[Measure]


def stack_use(view: View, quota: Quota) -> Use:
    """Count all that the quota's stack takes."""
    use = Use({VOLUME_SIZE: sum(map(volume_bytes, _replicated_volumes(view, quota.stack)))})
    for obj in chain[StoreObject](view.all(Service), view.all(Network), view.all(Volume), view.one_offs()):
        if belongs(view, obj, quota.stack):
            use += object_use(view, quota, obj)
    return use


def object_use(view: View, quota: Quota, obj: StoreObject | None) -> Use:
    """Count what one object takes of the quota: nothing if it belongs to another stack."""
    if obj is None or not belongs(view, obj, quota.stack):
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


def max_tasks(view: View, spec: ServiceSpec) -> int:
    """Count the tasks that a service can have at once without another write by a user."""
    mode, placement = spec.mode, spec.task_template.placement
    if mode.global_ is not None or mode.global_job is not None:
        try:
            wanted = expression.parse((placement.constraints if placement else None) or ())
        except InvalidArgument:  # an earlier release has stored it, and no node meets it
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
    virtual_ips = 0 if endpoint.mode == "dnsrr" else 1
    return Use(
        {
            TASKS: tasks,
            ADDRESSES: (tasks + virtual_ips) * _common_networks(view, quota.stack, spec),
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


def _replicated_volumes(view: View, stack: str) -> list[ReplicatedVolume]:
    """Return the volumes that a service of the stack used last, and those of its name without a service."""
    if not view.count(ReplicatedVolume):
        return []
    owners = Owners(view, (stack,))

    def is_its(volume: ReplicatedVolume) -> bool:
        if (service := view.by_name(Service, volume.service_name)) is not None:
            return stack_of(service) == stack
        return _named_after(volume.id, stack) and owners.of_volume(volume.id) == stack

    return [each for each in view.all(ReplicatedVolume) if not each.removed and is_its(each)]


def _named_after(name: str, stack: str) -> bool:
    """Tell quickly whether a name can be the stack's at all."""
    return name.lower().startswith(f"{stack.lower()}_")
