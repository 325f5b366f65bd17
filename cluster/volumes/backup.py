"""Managers and nodes describe the volumes of a backup with these messages."""

import msgspec

from cluster.objects.data_claim import DataMark

NODE_DOWN = "its node is down"
DATA_MISSING = (
    "its data is missing from the node. Put the data back, restore it from a backup, or abandon it with "
    "`shoal volume abandon`"
)


class VolumeSource(msgspec.Struct, frozen=True, kw_only=True):
    """A backup reads this volume on the node `node_id`, unless `left_out` or `problem` says why not.

    A volume is left out by design; a problem is a failure. `driver` is `local` or `shoal`.
    `slots`, as "SERVICE.SLOT", use this node's volume; it is `claimed` if they have the data guard.
    A copy that was `left_behind` is no service's. One that is `expected` is a failure if its node lacks it.
    The `redis_tasks` must save before it is read.
    """

    name: str
    driver: str = "local"
    node_id: str = ""
    hostname: str = ""
    stack: str = ""
    services: tuple[str, ...] = ()
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    left_out: str = ""
    problem: str = ""
    slots: tuple[str, ...] = ()
    claimed: bool = False
    left_behind: bool = False
    expected: bool = False
    redis_tasks: tuple[str, ...] = ()
    seeded: str | None = None
    """The node has this record of the project files in a local volume (`worker.volumes.seed_records`)."""


class VolumeTarget(msgspec.Struct, frozen=True, kw_only=True):
    """A restore writes this volume. A local one needs its node's `hostname`; a new one gets the options and
    labels. `force` replaces a replicated volume whose node is down."""

    name: str
    driver: str = "local"
    hostname: str = ""
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    force: bool = False
    origin: str = ""
    """The backup read a local volume on the node with this hostname."""
    original_device: str | None = None
    """For a local volume under another name, this is the `device` of the original, or ""."""
    seeded: str | None = None
    """A local volume gets this record of its project files."""
    node_id: str = ""
    """A local volume goes to this node, whatever `hostname` says."""
    stamp: str = ""
    """The displaced data gets this stamp (`cluster.volumes.set_aside`), and the write is safe to repeat."""


class Room(msgspec.Struct, frozen=True):
    """A volume's place has so many `free` bytes, unless an `obstacle` keeps it from being written.

    A node's volumes with the same `disk` share that room.
    """

    free: int = 0
    disk: int = 0
    obstacle: str = ""
    reserved: int = 0
    """So many further bytes are free in a replicated volume's own disk image."""
    hostname: str = ""
    """The managers have chosen this node for a replicated volume."""
    vacant_mount_point: str = ""
    """The volume's disk was mounted there, and none is now."""
    path: str = ""
    """A volume on its own disk has this device or folder."""


class RestoredCopy(msgspec.Struct, frozen=True):
    """A restore writes this volume on the node `node_id`. The backup read it on the host `origin`."""

    name: str
    node_id: str
    origin: str = ""


class CopyMarks(msgspec.Struct, frozen=True):
    """A restored copy gets the `new` mark, if it is guarded data. Its node has last `reported` the other."""

    new: DataMark | None = None
    reported: DataMark | None = None
    options: dict[str, str] = {}
    """By these options, the services' mounts put the volume on a device."""
    refused: bool = False
    """The data guard had refused the files that are put back."""


class Host(msgspec.Struct, frozen=True):
    """A backup reaches this node, unless `problem` says why not. Nodes that share a `hostname` have their ids
    there, as in `VolumeSource`."""

    node_id: str
    hostname: str
    problem: str = ""


class ClaimedData(msgspec.Struct, frozen=True):
    """A slot starts only with this volume or folder. Its node is `lost` if it is down or removed."""

    service: str
    slot: int
    source: str
    node_id: str
    hostname: str
    lost: bool


class Survey(msgspec.Struct, frozen=True):
    """The managers answer at …/survey with the nodes, and with the volumes that they know of."""

    hosts: tuple[Host, ...] = ()
    volumes: tuple[VolumeSource, ...] = ()
    claimed: tuple[ClaimedData, ...] = ()
    allows_layers: bool = False
    """The managers always set it, as a node of 0.5.0 stores no layers without it."""


class OtherData(msgspec.Struct, frozen=True):
    """Containers keep this data outside of named volumes: in a bound `source`, or else an anonymous volume.

    It is mounted at `target` by a `service` or a plain `container`; by neither, it is `count` such volumes.
    """

    target: str = ""
    source: str = ""
    volume: str = ""
    service: str = ""
    container: str = ""
    stack: str = ""
    count: int = 1


class Held(msgspec.Struct, frozen=True):
    """A node lists its named local volumes; `used` names those that a task or a container could write to.

    `others` is all other data of its containers. A plain container may write to those `of_containers`.
    """

    volumes: tuple[VolumeSource, ...] = ()
    used: frozenset[str] = frozenset()
    others: tuple[OtherData, ...] = ()
    of_containers: frozenset[str] = frozenset()
    devices: dict[str, dict[str, str]] = {}
    """Guarded tasks keep data in these volumes, whose options mount a folder or a disk of the node."""
