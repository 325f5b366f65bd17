"""What a stack keeps in the managers' memory is weighed here. These measures have a bound without a quota,
too."""

import msgspec

from cluster.extensions.autoscaling import replicas, scaling
from cluster.objects import (
    AuditRecord,
    ClusterImage,
    Config,
    DataClaim,
    DeploymentStep,
    Network,
    Quota,
    Secret,
    Service,
    Stack,
    StackExpiry,
    StackRemoval,
    StoreObject,
    Task,
    Variables,
    Volume,
)
from cluster.quotas.measures import (
    CONFIGS,
    NETWORKS,
    RELEASE_SIZE,
    RELEASES,
    SECRETS,
    SERVICES,
    STACKS,
    STORED_SIZE,
    Measure,
    size_text,
)
from cluster.spec import ServiceSpec

MAX_SERVICES = MAX_PAYLOADS = 5000
MAX_NETWORKS = 1000
MAX_RELEASES = 50
MAX_STACKS = 50
MAX_SIZE = 64 << 20
DEFAULTS = {
    SERVICES: MAX_SERVICES,
    SECRETS: MAX_PAYLOADS,
    CONFIGS: MAX_PAYLOADS,
    NETWORKS: MAX_NETWORKS,
    STORED_SIZE: MAX_SIZE,
    RELEASES: MAX_RELEASES,
    RELEASE_SIZE: MAX_SIZE,
    STACKS: MAX_STACKS,
}
MAX_TEAM_SIZE = 256 << 20
"""A user's stacks whose quotas name no stored size have so many bytes together."""
RESERVE = 16 << 20
"""Updates and rotations go on for so many bytes beyond a bound."""
BLOCK = 1 << 10
"""An object's size is rounded up to this, as the smallest one takes as much in memory."""
OLD_VERSIONS = Measure("", "", "old versions", size_text)
"""This part of the stored size goes when nothing uses it any more."""
VERSION_OF = "shoal.version.of"
"""An old version of a secret or config has this label."""
WEIGHTLESS = frozenset({AuditRecord.kind})
"""Objects of these kinds need not be weighed."""
_COUNTED = {Secret: SECRETS, Config: CONFIGS, Network: NETWORKS}
_encode = msgspec.msgpack.Encoder().encode


def stored_bound(quota: Quota | None, measure: Measure) -> int:
    """Return the bound in force: the quota's, or else the default."""
    named = measure.bound(quota) if quota is not None else None
    return DEFAULTS[measure] if named is None else named


def weight(obj: StoreObject | None) -> dict[Measure, int]:
    """Return what an object counts as. That depends on nothing else, so the store keeps the sums."""
    if isinstance(obj, Task):
        return {STORED_SIZE: _size(obj.spec)} if obj.one_off is not None else {}
    if isinstance(obj, Service):
        specs = (*obj.served_specs, obj.previous_spec)
        size = max(map(_size, specs)) + _copies(obj.spec) * _size(obj.spec.task_template)
        return {SERVICES: 1, STORED_SIZE: size}
    if isinstance(obj, Secret | Config) and VERSION_OF in (obj.spec.labels or ()):
        return dict.fromkeys((STORED_SIZE, OLD_VERSIONS), _size(obj.spec))
    if isinstance(obj, Secret | Config | Network):
        return {_COUNTED[type(obj)]: 1, STORED_SIZE: _size(obj.spec)}
    if isinstance(obj, Volume | Variables | ClusterImage | DataClaim | Stack | StackExpiry | StackRemoval):
        return {STORED_SIZE: _size(obj)}
    return {RELEASE_SIZE: _size(obj)} if isinstance(obj, DeploymentStep) else {}


def same_weight(old: StoreObject, new: StoreObject) -> bool:
    """Return True if an update certainly changes neither what an object counts as, nor for which stack."""
    if isinstance(old, Service) and isinstance(new, Service):
        return old.served_specs == new.served_specs and old.previous_spec == new.previous_spec
    return isinstance(old, Task) and isinstance(new, Task) and old.one_off is None and new.one_off is None


def _size(value: object) -> int:
    return -(-len(_encode(value)) // BLOCK) * BLOCK


def _copies(spec: ServiceSpec) -> int:
    """Count the tasks, each of which has a copy of the template. A global service counts as one."""
    if (job := spec.mode.replicated_job) is not None:
        return min(job.max_concurrent or 1, job.total_completions or job.max_concurrent or 1)
    scaled = scaling(spec)
    return max(replicas(spec), scaled.most if scaled is not None else 0)
