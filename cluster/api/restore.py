"""These are the bodies of the routes under /shoal/backup/restore."""

import msgspec

from cluster.api.backup import StoreRequest


class ResumeRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Without a `store`, the cluster's own repository is read.

    `nodes` maps hostnames in the backup to those of the nodes that get their data; "" stands for all that
    are not up.
    """

    store: StoreRequest | None = None
    nodes: dict[str, str] = {}
    force: bool = False
    """This replaces replicated volumes whose node is down. For a cluster, the node leaves its present one."""


class StackRequest(ResumeRequest, frozen=True):
    """`backup` is a backup's id; empty: the newest."""

    backup: str = ""


class VolumeRequest(StackRequest, frozen=True):
    """With a `target`, the volume gets that name. `from_node` chooses among local volumes of one name."""

    target: str = ""
    from_node: str = ""


class ClusterRequest(StackRequest, frozen=True):
    """The addresses are those of POST /swarm/init. With `state_only`, the nodes stay and keep their data."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    state_only: bool = False
