"""The API shows and takes the heartbeat period through these pure functions.

Clients change the cluster's settings by sending all of them back. So the API shows the period that is in
force, and takes the same period for no change: managers that chose it go on choosing.
"""

from msgspec.structs import replace

from cluster.defaults import HEARTBEAT_PERIOD
from cluster.objects import Cluster
from cluster.spec import DispatcherConfig
from manager.dispatcher.liveness import heartbeat_period


def with_shown_period(cluster: Cluster, nodes: int) -> Cluster:
    """Return the cluster with the period that is in force among so many nodes."""
    return _with_period(cluster, heartbeat_period(cluster, nodes))


def with_asked_period(
    changed: Cluster, before: Cluster, asked: DispatcherConfig | None, nodes: int
) -> Cluster:
    """Return the changed cluster with the period that a request asks for; 0 lets the managers choose."""
    if asked is None or asked.heartbeat_period == heartbeat_period(before, nodes):
        stored = before.spec.dispatcher
        return _with_period(changed, (stored.heartbeat_period if stored else 0) or HEARTBEAT_PERIOD)
    fixed = replace(changed, heartbeat_fixed=bool(asked.heartbeat_period))
    return _with_period(fixed, asked.heartbeat_period or HEARTBEAT_PERIOD)


def _with_period(cluster: Cluster, period: int) -> Cluster:
    dispatcher = replace(cluster.spec.dispatcher or DispatcherConfig(), heartbeat_period=period)
    return replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher))
