"""Reads what `drbdsetup` of DRBD 8.4 prints about its resources."""

import re
from collections import defaultdict
from typing import Literal

import msgspec

from cluster.volumes.sync import Disk

Connection = Literal["standalone", "connecting", "connected"]
"""A `standalone` device does not try to connect: it was never told to, or has refused its peer."""
Endpoint = tuple[str, int]
"""An endpoint is an IP address and a TCP port."""

_DISKS: dict[str, Disk] = {
    "Diskless": "failed",
    "Failed": "failed",
    "Inconsistent": "inconsistent",
    "Outdated": "outdated",
    "Consistent": "consistent",
    "UpToDate": "uptodate",
}
_VERIFYING = ("VerifyS", "VerifyT")
_ADDRESS = re.compile(r"_(this|remote)_host \{\s*address\s+ipv[46] \[?([0-9a-fA-F.:]+?)\]?:(\d{1,5});")
_KIB = 1024


class Observed(msgspec.Struct, frozen=True):
    """A node observes this of its copy of a volume. Sizes are in bytes."""

    disk: Disk = "missing"
    """It is `missing` without files, `unknown` while the device is down, and `failed` once it is detached."""
    up: bool = False
    """The kernel has the resource."""
    promoted: bool = False
    suspended: bool = False
    """DRBD holds all I/O."""
    connection: Connection = "standalone"
    peer_disk: Disk = "unknown"
    """Without a connection it is `unknown`, whatever DRBD remembers."""
    peer_promoted: bool = False
    resyncing: bool = False
    """One copy is being brought up to date, or is about to be."""
    verifying: bool = False
    out_of_sync: int = 0
    """So much is left to copy, or was found different by a verification."""
    size: int = 0
    """The device has this size."""
    room: int = 0
    """The files are large enough for this size."""
    mounted: bool = False
    used: int = -1
    """The file system holds this much; -1: it is not mounted."""
    few_inodes: bool = False
    damaged: bool = False
    """The mounted file system has met errors, or has become read-only."""
    deleted: bool = False
    """The device is up on files that have no names any more."""
    disk_busy: bool = False
    """The node's own disk has not answered all requests."""

    @property
    def connected(self) -> bool:
        """Tell whether the two nodes have agreed on a connection."""
        return self.connection == "connected"

    @property
    def in_sync(self) -> bool:
        """Tell whether both copies are up to date, and each write goes to both."""
        return self.connected and not self.resyncing and self.disk == self.peer_disk == "uptodate"

    @property
    def stalled(self) -> bool:
        """Tell whether this copy has missed a write, which DRBD sends again only on a new connection."""
        behind = self.disk == "inconsistent" and self.peer_disk == "uptodate"
        return behind and self.connected and not self.resyncing


def resource_of(line: str) -> str | None:
    """Return the resource that a line of `drbdsetup events2` is about; None if it names none."""
    return next((word.removeprefix("name:") for word in line.split() if word.startswith("name:")), None)


def by_resource(events: str) -> dict[str, str]:
    """Return the lines of `drbdsetup events2` for each resource."""
    lines = defaultdict(list)
    for line in events.splitlines():
        if resource := resource_of(line):
            lines[resource].append(line)
    return {resource: "\n".join(own) for resource, own in lines.items()}


def parse(events: str) -> Observed:
    """Read one resource's lines of `drbdsetup events2 --now --statistics`. Unknown words promise nothing."""
    objects: dict[str, dict[str, str]] = {}
    for tokens in map(str.split, events.splitlines()):
        if len(tokens) > 2 and tokens[0] == "exists":
            objects[tokens[1]] = {
                key: value for key, _, value in (word.partition(":") for word in tokens[2:])
            }
    if "resource" not in objects:
        return Observed(disk="unknown")
    resource, link, device, peer = (
        objects.get(kind, {}) for kind in ("resource", "connection", "device", "peer-device")
    )
    state, replication = link.get("connection", "StandAlone"), peer.get("replication", "Off")
    connected = state == "Connected" and replication != "Off"
    return Observed(
        disk=_DISKS.get(device.get("disk", "Diskless"), "unknown"),
        up=True,
        promoted=resource.get("role") == "Primary",
        suspended=resource.get("suspended", "no") != "no",
        connection="connected" if connected else "standalone" if state == "StandAlone" else "connecting",
        peer_disk=_DISKS.get(peer.get("peer-disk", ""), "unknown") if connected else "unknown",
        peer_promoted=connected and link.get("role") == "Primary",
        resyncing=connected and replication not in ("Established", *_VERIFYING),
        verifying=connected and replication in _VERIFYING,
        out_of_sync=_bytes(peer.get("out-of-sync", "")),
        size=_bytes(device.get("size", "")),
        disk_busy=device.get("lower-pending", "0") != "0",
    )


def parse_ends(shown: str) -> tuple[Endpoint, Endpoint] | None:
    """Read this node's and its peer's endpoints from the output of `drbdsetup show RESOURCE`."""
    by_side = {side: (address, int(port)) for side, address, port in _ADDRESS.findall(shown)}
    return (by_side["this"], by_side["remote"]) if len(by_side) == 2 else None


def parse_loops(shown: str) -> list[str]:
    """Read the loop devices under a device from the output of `drbdsetup show RESOURCE`."""
    return re.findall(r'disk\s+"(/dev/loop[0-9]+)"', shown)


def spell(endpoint: Endpoint) -> str:
    """Return an endpoint as `drbdsetup` takes it."""
    address, port = endpoint
    return f"ipv6:[{address}]:{port}" if ":" in address else f"ipv4:{address}:{port}"


def _bytes(kibibytes: str) -> int:
    return int(kibibytes) * _KIB if re.fullmatch(r"[0-9]{1,20}", kibibytes) else 0
