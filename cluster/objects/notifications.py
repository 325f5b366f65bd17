"""The cluster stores where notifications go, and which problems each channel has been told of."""

from cluster.objects.base import Record


class Told(Record, frozen=True):
    """A channel was told of this problem. `ended_at` is Unix time in ns, and 0 while the problem lasts.
    `severity` and `causes` are what the problem has lately been told with. The rest is as in a `Problem`."""

    key: str
    text: str
    flaps: bool = False
    ended_at: int = 0
    severity: int = 0
    kind: str = ""
    subject: str = ""
    subject_id: str = ""
    stack: str = ""
    since: int = 0
    causes: tuple[str, ...] = ()  # its kind is one of them
    effects: tuple[str, ...] = ()  # "KIND KEY" of the problems that were part of it
    returns: int = 0  # it has come back or got worse again so often, each time within ten minutes


class Channel(Record, frozen=True):
    """A channel receives notifications. Its `url` is a secret."""

    name: str
    type: str
    url: str
    told: tuple[Told, ...] = ()
    error: str = ""  # why deliveries keep failing
    include_output: bool = False  # its messages may quote what tasks and dumps printed
    paused: bool = False  # the cluster was restored, and may be a trial beside the original
    proxy_only: bool = False  # only a leader of 0.5.0 reads it: without it, that one goes around a proxy
