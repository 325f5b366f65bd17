"""`shoal volume` asks nodes and managers about local volumes with these messages."""

from enum import StrEnum

import msgspec

from cluster.objects.data_claim import DataMark


class NodeVolume(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node describes one of its local volumes.

    `size` is in bytes, and `partial` if the time to count them ran out. `containers` are the plain containers
    that mount the volume, and `writers` those of them that run and may write. `running` has the ids of all
    containers that run on it: no spec names a task's anonymous volume.
    """

    name: str
    stack: str = ""
    created_at: int = 0
    size: int | None = None
    partial: bool = False
    containers: tuple[str, ...] = ()
    writers: tuple[str, ...] = ()
    running: tuple[str, ...] = ()


class Listing(msgspec.Struct, frozen=True):
    """A node lists its local volumes."""

    volumes: tuple[NodeVolume, ...] = ()
    detailed: bool = True
    """Only 0.5.0 reads this."""


class Listings(msgspec.Struct, frozen=True):
    """shoald gives its manager the nodes' listings, and why others gave none, by node id.

    With a `name`, only that volume or folder is wanted.
    """

    answers: dict[str, Listing]
    problems: dict[str, str]
    name: str = ""


class Standing(StrEnum):
    """A local volume or claimed folder stands so with the cluster."""

    USED = "ok"
    UNUSED = "unused"
    GIVEN_UP = "given up"
    SET_ASIDE = "set aside"
    MISSING = "missing"
    NEWEST = "newest"
    DIVERGED = "diverged"


class SetAsideBy(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A restore or an upgrade has replaced some data. If it has an `ID`, its undo needs that data."""

    id: str = msgspec.field(name="ID")
    title: str
    time: str


class LocalVolume(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """One node has this local volume, or claimed folder (`Kind` is `local` or `folder`).

    `Size` is in bytes; null if it is not known, and a lower bound with `SizeIsPartial`. `Stack` owns the
    volume; one that is external or lacks a stack's label has none. `Services` use it, or would. `MountedBy`
    are the services that mount a volume of its name, on any node. `Writers` are tasks and plain containers.
    `Node` is the hostname, or the id if the hostname would be ambiguous.
    `Unreached` says why the node was not heard: the rest is then what the managers last knew.
    """

    name: str
    kind: str
    node: str
    node_id: str = msgspec.field(name="NodeID")
    status: Standing
    created_at: str | None = None
    size: int | None = None
    size_is_partial: bool = False
    stack: str = ""
    services: tuple[str, ...] = ()
    containers: tuple[str, ...] = ()
    writers: tuple[str, ...] = ()
    last_backup: str | None = None
    set_aside_from: str = ""
    unreached: str = ""
    mounted_by: tuple[str, ...] = ()
    set_aside_by: SetAsideBy | None = None


class Catalog(msgspec.Struct, frozen=True, rename="pascal"):
    """`Warnings` name the nodes whose volumes may not all be listed, and data that prevents a failover."""

    volumes: tuple[LocalVolume, ...] = ()
    warnings: tuple[str, ...] = ()


class LocalChange(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A user removes a node's local volume, or else imports it. `used_at` and `mark` are the `Permit`'s."""

    name: str
    node_id: str
    remove: bool = False
    force: bool = False
    used_at: int = 0
    mark: DataMark | None = None


class Removed(msgspec.Struct, frozen=True):
    """A node has removed these local volumes for a user of Docker's API."""

    names: tuple[str, ...] = ()


class Leftovers(msgspec.Struct, frozen=True):
    """A node has these volumes with the label of a removed stack, and none of its tasks or logs any more.

    `used_at` says when each was last used. `errors` has the reasons of the deletions that have failed.
    """

    stack: str
    volumes: tuple[NodeVolume, ...] = ()
    used_at: dict[str, int] = {}
    errors: dict[str, str] = {}


class Doomed(msgspec.Struct, frozen=True):
    """The node is to delete these volumes, and then to report its leftovers again."""

    names: tuple[str, ...] = ()


class Claimed(msgspec.Struct, frozen=True):
    """`services` has a guarded service for each volume of a node that one has claimed."""

    services: dict[str, str] = {}
    hostname: str = ""
    given_up: tuple[str, ...] = ()
    """Services went on without what the node has under these names, so it exists nowhere else."""
    prunable: tuple[str, ...] | None = None
    """Of the node's copies of guarded data, a prune may delete only these. None: outside of a cluster."""
    mounted: tuple[str, ...] | None = None
    """Guarded services mount these volumes. That decides for data without a claim, as a global service's."""


class Permit(msgspec.Struct, frozen=True):
    """A new volume gets these labels. An import counts as a use at `used_at`, after all that are known."""

    labels: dict[str, str] = {}
    used_at: int = 0
    mark: DataMark | None = None
    """The imported copy of guarded data gets this mark."""
    options: dict[str, str] = {}
    """A new volume gets the device that its services' mounts name."""
