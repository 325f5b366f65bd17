"""Nodes report on themselves and their connectivity with these structs (`shoal doctor --cluster`)."""

from collections.abc import Awaitable, Callable
from enum import StrEnum
from typing import Any, Literal

import msgspec

from cluster.objects.node import MissingAddress
from cluster.protocol.registries import RegistryAnswer

Answer = Literal["full", "part", "silent", "away", "old"]
"""A node sent its report (full), only its clock (part), or nothing in an open session (silent); or it has no
session (away), or a version without diagnosis (old)."""
Meet = Callable[[], Awaitable[None]]
"""A node calls this after a step of a diagnosis. It returns when the other nodes have taken that step."""
HUNG_SECONDS = 100
"""A whole diagnosis waits for events, however busy the nodes are. It gives up what hangs after this time."""


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="pascal"):
    """Record is the base of the structs in a diagnosis."""


class NodeFinding(Record, frozen=True):
    """A finding names something that a node lacks; see `shoal.tools.doctor.findings`."""

    area: str
    subject: str
    level: str
    detail: str = ""
    cost: str = ""
    remedy: str = ""
    port: str = ""


class TraceQuery(Record, frozen=True):
    """A trace query describes the packet that `shoal network trace` follows."""

    source: str
    destination: str
    protocol: str = "tcp"
    probe: bool = False


class ProbeTimes(Record, frozen=True):
    """These times say when a node listened for probes and when it sent its own, in ns since it was asked."""

    opened: int
    closed: int
    sent: tuple[int, ...]


class DataPath(Record, frozen=True):
    """This relative `path` lies in a node's volume or bound folder `source`; "." is all of that."""

    node_id: str
    source: str
    path: str = "."


class PathReport(Record, frozen=True):
    """A node describes an absolute path of its host."""

    nearest: str = "/"
    """This is the path itself if it exists, or else its deepest parent that exists."""
    lost: str = ""
    """The path is missing, and so is this folder or disk at, in or around it, which the node has had."""


class PostgresTrait(StrEnum):
    """The names in a data folder of PostgreSQL tell this of its server."""

    IN_USE = "in use"
    """The server runs, or has not shut down cleanly."""
    STANDBY = "standby"
    PATRONI = "patroni"
    SLOTS = "slots"
    """The server has replication slots."""
    ELSEWHERE = "elsewhere"
    """Tablespaces or the WAL lie outside the folder."""


class PostgresFiles(Record, frozen=True):
    """This `folder` of a volume or bound folder has PostgreSQL's files of a major `version`."""

    source: str
    folder: str
    version: str
    size: int = 0
    """The tables and indexes take so many bytes."""
    free: int = 0
    """The node has so many bytes for a second copy."""
    traits: tuple[PostgresTrait, ...] = ()


class NodeReport(Record, frozen=True):
    """A report has a node's results, by node id. Sizes are bytes of IP packets that carried VXLAN."""

    mtu: int = 0
    """This is the MTU of the node's link towards the other nodes."""
    heard: dict[str, int] = {}
    """This is the size of the largest packet that arrived from each node."""
    deaf: str = ""
    """This is why the node could not listen for probes."""
    unsent: dict[str, str] = {}
    """No probe could be sent to these nodes, each with the kernel's reason."""
    heard_encrypted: dict[str, int] = {}
    """This is the size of the largest packet that arrived from each node through WireGuard."""
    tunnels: tuple[str, ...] = ()
    """The node sends to these nodes through a WireGuard tunnel."""
    times: ProbeTimes | None = None
    times_encrypted: ProbeTimes | None = None
    managers: dict[str, str] = {}
    """This maps each manager to why its port could not be connected to, or to ""."""
    findings: tuple[NodeFinding, ...] = ()
    trace: dict[str, Any] = {}
    """This is the requested packet trace, as GET /shoal/network/trace returns it."""
    refused: str = ""
    """This is why the node could not trace the packet, or read its access log."""
    access_log: tuple[str, ...] = ()
    """These are the requested lines of the HTTP ingress's access log, oldest first."""
    vacant: tuple[DataPath, ...] = ()
    """These of the requested paths hold no data."""
    registries: tuple[RegistryAnswer, ...] = ()
    """These are the registries' answers, in the order of the questions."""
    absent_images: tuple[str, ...] = ()
    """The node lacks these of the requested images."""
    host_paths: dict[str, PathReport] = {}
    """The node has this at each of the requested paths of its host."""
    postgres_files: tuple[PostgresFiles, ...] | None = None
    """The requested data has these. None: the node could not look."""
    image_env: dict[str, tuple[str, ...]] = {}
    """The requested images that the node has set PG_MAJOR and PGDATA like this."""


class NodeDiagnosis(Record, frozen=True):
    """A node diagnosis names a node, and has its report if it sent one."""

    id: str = msgspec.field(name="ID")
    hostname: str = ""
    address: str = ""
    """The node receives VXLAN at this address."""
    manager: str = ""
    """This is the address of the node's cluster port, if it is a manager."""
    answer: Answer = "away"
    clock: int | None = None
    """The node's clock is this many ns ahead of the asking manager's, to within the round trip."""
    asked: tuple[str, ...] = ()
    """The node was asked to send probes to these nodes."""
    report: NodeReport | None = None
    delay: int = 0
    """The request took at most this many ns to get to the node."""
    public_address: str = ""
    """The node is behind NAT, and its connections come from this address."""
    plain_networks: tuple[str, ...] | None = None
    """The node has these unencrypted overlays, by id; None: every node needs plain VXLAN."""
    missing_addresses: tuple[MissingAddress, ...] = ()
    """The node waits for these addresses, so its paths were not probed."""


class ClusterDiagnosis(Record, frozen=True):
    """GET /shoal/cluster/diagnosis returns this diagnosis of all nodes."""

    nodes: tuple[NodeDiagnosis, ...]
    data_port: int
    only: str = ""
    """Only this node's connections were probed, because it is a worker and made the request itself."""
