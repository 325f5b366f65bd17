"""These are the bodies of the routes under /shoal/backup/restore. They refuse blank values."""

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

    def __post_init__(self) -> None:
        # A script's unset variable must not choose the default, which may replace a volume.
        given = {each.encode_name: getattr(self, each.name) for each in msgspec.structs.fields(self)}
        given["Store.Repository"] = self.store.repository if self.store else None
        for name, value in given.items():
            if isinstance(value, str) and not value.strip():
                raise ValueError(f"{name} is empty: give it a value, or leave it out")
        if any(old.isspace() or not new.strip() for old, new in self.nodes.items()):
            raise ValueError("Nodes has an empty hostname")


class StackRequest(ResumeRequest, frozen=True):
    """`backup` is a backup's id; without it, the newest is read."""

    backup: str | None = None


class VolumeRequest(StackRequest, frozen=True):
    """With a `target`, the volume gets that name. `from_node` chooses among local volumes of one name."""

    target: str | None = None
    from_node: str | None = None


class ClusterRequest(StackRequest, frozen=True):
    """The addresses are those of POST /swarm/init. With `state_only`, the nodes stay and keep their data."""

    listen_addr: str | None = None
    advertise_addr: str | None = None
    data_path_addr: str | None = None
    state_only: bool = False
