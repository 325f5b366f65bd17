"""The usual shapes of test clusters, all with quick timers: `playground(**TWO_HOSTS)`.

A manager is the costliest part of a host. Take three only where Raft, a lost leader or forwarding through a
follower is the subject. `shared_clusters.borrow()` takes the same shapes, for modules that leave no trace.
"""

from tests.support.quick_timers import CALM_DAEMON, QUICK_DAEMON


def shape(*, hosts: int, managers: int, calm: bool = False) -> dict[str, object]:
    """Return a playground's settings. The first hosts are the managers; without any, there is no cluster.

    `calm` managers send fewer heartbeats, so they suit no test whose subject is a failover.
    """
    return {"hosts": hosts, "managers": managers, "daemon": CALM_DAEMON if calm else QUICK_DAEMON}


ENGINE = shape(hosts=1, managers=0)
ONE_HOST = shape(hosts=1, managers=1)
TWO_HOSTS = shape(hosts=2, managers=1)
THREE_HOSTS = shape(hosts=3, managers=1)
THREE_MANAGERS = shape(hosts=3, managers=3)
