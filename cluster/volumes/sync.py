"""Nodes report on their copies of sync volumes by POST /following/{node_id}/sync, and get orders in return.

docs/concepts/guarantees.md has the argument why no acknowledged write is lost.
"""

from typing import Annotated, Literal

import msgspec

from cluster.rbac import SHOAL, Caller

Disk = Literal["missing", "failed", "inconsistent", "outdated", "consistent", "uptodate", "unknown"]
"""A copy is in one of DRBD's disk states. `missing`: the node has no files; `unknown`: it can't be seen."""
Role = Literal["primary", "secondary", "keep", "none"]
"""With `keep`, a node stops its device and keeps its files. With `none`, it deletes them."""
FORMER_COPY = "former-copy"
"""A copy from before a conversion is set aside for this reason, until the volume has its new copies."""
NEARLY_FULL_PERCENT = 80
"""The file system's own structures take part of a device, so it is full well before 100%."""
# Managers may adopt these numbers from a report, and pass them on to another node.
_Count = Annotated[int, msgspec.Meta(ge=0, lt=1 << 50)]
_Minor = Annotated[int, msgspec.Meta(ge=0, lt=1 << 20)]


def nearly_full(used: int, total: int) -> bool:
    """Tell whether so many of a volume's bytes, or of its inodes, are a problem."""
    return used > 0 and used * 100 >= total * NEARLY_FULL_PERCENT


class Report(msgspec.Struct, frozen=True):
    """A node reports what it sees of a volume, after it has obeyed the order of `epoch`."""

    volume: str
    epoch: _Count = 0
    """This is the highest epoch that the node has obeyed, which it stores."""
    was_primary: bool = False
    """That order made the node the primary."""
    twin: str = ""
    """That order named this node as the twin."""
    paired_in: _Count = 0
    """That order had this `Twin.paired_in`."""
    minor: _Minor = 0
    """That order named this device number."""
    cluster: str = ""
    """The node's files belong to the cluster with this id."""
    key: str = ""
    """The node's tunnel has this public key."""
    disk: Disk = "missing"
    peer_disk: Disk = "unknown"
    connected: bool = False
    promoted: bool = False
    """The device is in DRBD's role Primary."""
    wants_alone: bool = False
    """The primary is suspended, or can't be promoted, until it may write without the secondary."""
    ready: bool = False
    """The node has carried out `take_over` or `release`."""
    mounted: bool = False
    formatted: bool = False
    room: _Count = 0
    """The node's files are large enough for this size."""
    grown: int = 0
    used: int = -1
    """The file system holds this many bytes; -1: that is not known."""
    few_inodes: bool = False
    """The file system is `nearly_full` of files."""
    in_use: bool = False
    """A standalone container uses the volume."""
    to_copy: int = 0
    verified: int = 0
    """The node has finished the verification that was asked for at this time."""
    different: int = 0
    error: str = ""
    unfinished: str = ""
    """The node has begun to fill the volume from the set-aside data with this id, and has not ended."""
    has_folder: bool = False
    """Even without a copy, the node has a folder or set-aside data that a removal must reach."""


class Twin(msgspec.Struct, frozen=True):
    """The twin is the other node of a mirror. `key` is empty until it has reported."""

    node_id: str
    address: str = ""
    key: str = ""
    paired_in: int = 0
    """The two nodes have been a pair since this epoch."""


class Order(msgspec.Struct, frozen=True):
    """The managers answer a report with the state that the node is to bring its copy into."""

    volume: str
    role: Role
    epoch: int = 0
    generation: int = 0
    minor: int = 0
    size: int = 0
    twin: Twin | None = None
    in_sync: bool = False
    formatted: bool = False
    alone: bool = False
    """The primary may resume or be promoted without the secondary. This holds for this answer only."""
    take_over: bool = False
    """The secondary is to cut its connection, and to report `ready` if its copy is consistent."""
    release: bool = False
    """The primary is to unmount the volume, to demote the device, and to report `ready`."""
    set_aside: bool = False
    """The node's files may have writes that the volume lacks, so it keeps them apart and begins anew."""
    repair: bool = False
    """With `set_aside`: that is because the two copies differed."""
    grow_to: int = 0
    """Both nodes have room for this size, so the primary may grow the device."""
    verify: int = 0
    """The primary is to run the verification that was asked for at this time."""
    labels: tuple[tuple[str, str], ...] = ()
    converted: bool = False
    """The volume has become an async one: the node ends its device, and keeps the folder."""
    removed: bool = False
    """A user has removed the volume, so what the node has set aside goes, too."""
    redundant: bool = False
    """Two nodes have all of the data."""
    converted_from: str = ""
    """The data is that of this conversion, so with `redundant` the copies from before it may go."""
    check: bool = False
    """With `keep`: the node is to attach its files without a connection, so that it reports their state."""
    cluster: str = ""
    """The node's files belong to the cluster with this id from now on; empty: to the same as before."""


class Refill(msgspec.Struct, frozen=True):
    """A node asks at …/refill to fill a volume from its set-aside data `source`, for a user.

    `check` changes nothing. From `begin` to `end` nobody may use the volume. `options` are those of a new
    volume, or with `convert` those that the volume gets.
    """

    volume: str
    ticket: str
    step: Literal["check", "begin", "end"] = "check"
    source: str = ""
    convert: bool = False
    force: bool = False
    user: Caller = SHOAL
    options: dict[str, str] = {}
    labels: dict[str, str] = {}


class Refilling(msgspec.Struct, frozen=True):
    """The managers answer a `Refill` with the volume as it is after `begin`, and the next step's ticket."""

    ticket: str = ""
    generation: int = 0
    size: int = 0
    """A sync volume has this many bytes; 0: the volume is async."""
    was_sync: bool = False
    """It was a sync volume before this step."""
    unfinished: str = ""
    """It was being filled from this set-aside data before this step."""
