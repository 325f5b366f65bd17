"""Refuses the task groups that Shoal cannot run (`manager.sidecars`). Pure."""

from collections.abc import Iterator

from cluster.errors import InvalidArgument
from cluster.extensions import autoscaling, live_migration, min_running, rebalance
from cluster.extensions.options import Modes
from cluster.extensions.sidecar import owner_of
from cluster.networks.drivers import HOST, NONE
from cluster.objects import Service
from cluster.spec import ServiceSpec
from manager.allocator.networks import resolve
from manager.sidecars.groups import followers, owner_service
from manager.store import View

_MOVE_ALONE = (autoscaling.MAX, live_migration.LABEL, min_running.LABEL, rebalance.LABEL)
"""These options add or move the tasks of one service, without regard to the rest of a group."""


def check_group(view: View, old: Service | None, new: Service) -> None:
    """Raise InvalidArgument if a service does not fit its owner or its followers.

    An update is not refused for a fault that the stored service has already, such as a removed owner.
    """
    known = set(group_faults(view, old.spec)) if old is not None else set()
    for fault in group_faults(view, new.spec):
        if fault not in known:
            raise InvalidArgument(fault)


def group_faults(view: View, spec: ServiceSpec) -> Iterator[str]:
    """Yield the reasons why a service with this spec does not fit its owner or its followers."""
    if (named := owner_of(spec.labels)) is not None:
        if (owner := owner_service(view, spec.labels)) is None:
            yield f"service {spec.name} uses the network of {named.name}, but its stack has no such service"
        else:
            yield from _pair_faults(view, owner.spec, spec)
    for follower in followers(view, spec.name):
        yield from _pair_faults(view, spec, follower.spec)


def _pair_faults(view: View, owner: ServiceSpec, follower: ServiceSpec) -> Iterator[str]:
    pair = f"service {follower.name} uses the network of {owner.name}"
    if (further := owner_of(owner.labels)) is not None:
        yield f"{pair}, which has no network of its own: name {further.name} instead"
    if HOST in _drivers(view, owner):
        yield f"{pair}, which is the host's: put {follower.name} on the network host instead"
    if _drivers(view, follower) - {NONE}:
        yield f"{pair}, so it cannot join networks itself: attach {owner.name} to those networks"
    if not Modes.REPLICATED.include(owner):
        yield f"{pair}, which must be a replicated service for that"
    if follower.mode.global_ is not None or follower.mode.global_job is not None:
        yield f"{pair}, so it cannot be global"
    for spec in (owner, follower):
        if label := next((each for each in _MOVE_ALONE if each in (spec.labels or ())), ""):
            yield f"{pair}, and their tasks are placed together: remove {label} from {spec.name}"
    counts = autoscaling.replicas(owner), autoscaling.replicas(follower)
    if Modes.REPLICATED.include(follower) and counts[0] != counts[1] and all(counts):
        yield (
            f"{pair}, so both need the same number of replicas, not {counts[1]} and {counts[0]}. To scale "
            "them, set `deploy.replicas` of both services in the Compose file, and deploy it. If "
            f"{follower.name} should run only once, give it `deploy: {{mode: replicated-job}}` instead"
        )


def _drivers(view: View, spec: ServiceSpec) -> set[str]:
    networks = (resolve(view, each.target) for each in spec.task_template.networks or spec.networks or ())
    return {network.driver for network in networks if network is not None}
