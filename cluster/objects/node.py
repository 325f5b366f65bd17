"""A machine in the cluster, and what it says of itself."""

import ipaddress
from collections.abc import Mapping
from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.spec import NodeSpec, Platform, Resources
from cluster.states import NodeState, Role


class EngineDescription(Record, frozen=True):
    """The node daemon: its version and labels (`engine.labels.*` in constraints)."""

    version: str = ""
    labels: dict[str, str] = {}
    plugins: tuple[tuple[str, str], ...] = ()  # (type, name), for example ("Network", "overlay")
    knows: tuple[str, ...] = ()  # kinds of stored objects that came after the first release


class NodeEncryption(Record, frozen=True):
    """How a node can encrypt the traffic of networks, and how far it is with it.

    `keys`: its public WireGuard key of each epoch that it receives on. `behind`: the nodes to which it still
    sends with an older epoch than its newest.
    """

    method: str = ""  # kernel, userspace; empty: it can't (also: an older version)
    trouble: str = ""  # why it can't, or does not at present
    keys: dict[int, str] = {}
    behind: tuple[str, ...] = ()

    @property
    def works(self) -> bool:
        """Whether encrypted networks can be on the node."""
        return bool(self.method) and not self.trouble


class TakenPort(Record, frozen=True):
    """A port that a service publishes on every node, and that somebody else has on this one.

    `address` is the one of the node's at which it is so; empty: at all of them. `holder` is a program of the
    node or a container, in words.
    """

    protocol: str
    port: int
    holder: str
    address: str = ""


class NodeSubnet(Record, frozen=True):
    """A subnet that a node lives in: on one of its links; or, without a `link`, one that it has a way to.

    A node refuses networks of the cluster that overlap the former.
    """

    subnet: str
    link: str = ""


class CSIDriver(Record, frozen=True):
    """A driver of the cluster's volumes on a node, and where the node is in its eyes.

    `node_id` is its own name of the node; "": it mounts nothing here. `controls`: it makes volumes and hands
    them to nodes, also to others. `most`: volumes that it can have on the node at a time; 0: any number.
    """

    name: str
    node_id: str = ""
    controls: bool = False
    most: int = 0
    topology: dict[str, str] = {}

    def within(self, place: Mapping[str, str]) -> bool:
        """Whether the node lies in a place."""
        return place.items() <= self.topology.items()


class NodeDescription(Record, frozen=True):
    """What a node says of itself."""

    hostname: str = ""
    platform: Platform = Platform()
    resources: Resources = Resources()
    engine: EngineDescription = EngineDescription()
    csi_drivers: tuple[CSIDriver, ...] = ()
    encryption: NodeEncryption = NodeEncryption()
    shoal_ports: tuple[tuple[str, int], ...] = ()
    """(protocol, port) of what Shoal itself serves there: nothing else may be published on them."""
    taken_ports: tuple[TakenPort, ...] = ()
    subnets: tuple[NodeSubnet, ...] = ()
    http_port: int = 0  # where it takes HTTP requests for services; 0: nowhere
    https_port: int = 0
    volume_port: int = 0  # where other nodes reach its replicated volumes; 0: only through the leader
    http_trouble: str = ""  # why it takes none at present
    devices: tuple[str, ...] | None = None
    """Those that are described by CDI (vendor.com/class=name); None: its version of Shoal tells none."""
    local_volumes: dict[str, int] = {}
    """Its named volumes of the driver `local` that have content: name → when it was made (ns)."""
    host_volumes: tuple[str, ...] = ()
    """Its volumes that mount one of its folders or devices, and are not labelled as shared."""
    volume_stacks: dict[str, str] = {}
    """The stacks that its volumes are labelled with, where a name could be that of two stacks."""

    def csi_driver(self, name: str) -> CSIDriver | None:
        """The driver of that name."""
        return next((each for each in self.csi_drivers if each.name == name), None)


class NodeStatus(Record, frozen=True):
    """What the managers believe of a node. `address` is the one it is reached at."""

    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    address: str = ""
    down_at: int = 0
    """When it was last marked down (ns, the leader's clock). It tells one outage from the next."""


class ManagerStatus(Record, frozen=True):
    """A manager's Raft address. Leadership and reachability are read from Raft, not stored."""

    address: str = ""  # "ip:port"


class NodeTLSInfo(Record, frozen=True):
    """Whose certificate the node holds, in DER, and what it trusts: PEM, the root in force first."""

    trust_root: str = ""
    issuer_subject: bytes = b""
    issuer_public_key: bytes = b""


class ContainerAttachment(Record, frozen=True):
    """The place of a container that belongs to no service in an attachable network, on the node that runs it.

    `address` ("a.b.c.d/prefix") is empty until it is allocated; `error` says why it can't be. `wanted` is the
    address that the user asked for.
    """

    container_id: str
    network_id: str
    name: str = ""
    aliases: tuple[str, ...] = ()
    wanted: str = ""
    address: str = ""
    error: str = ""


class Node(StoreObject, frozen=True):
    """A machine in the cluster. `role` is what its certificate says; `spec.role` what it should be."""

    kind: ClassVar[str] = "node"
    spec: NodeSpec = NodeSpec()
    description: NodeDescription = NodeDescription()
    status: NodeStatus = NodeStatus()
    role: Role = Role.WORKER
    manager_status: ManagerStatus | None = None
    data_path_address: str = ""  # where VXLAN frames for this node go
    attachments: dict[str, str] = {}  # network id → this node's own address in it (the ingress address)
    tls: NodeTLSInfo = NodeTLSInfo()
    containers: tuple[ContainerAttachment, ...] = ()

    @property
    def addresses(self) -> tuple[str, ...]:
        """Its IP addresses as far as the managers know them: where others reach it, and VXLAN frames go."""
        return tuple(sorted(filter(_is_ip, {self.status.address, self.data_path_address})))

    @property
    def subnets(self) -> tuple[NodeSubnet, ...]:
        """Those that it says it lives in."""
        return tuple(each for each in self.description.subnets if _is_subnet(each.subnet))

    def stops_at(self, kind: str) -> bool:
        """Whether it is a manager that may not know objects of this kind. One whose join broke off is none:
        it has no state, and will never tell its version."""
        there = self.manager_status is not None or self.description != NodeDescription()
        return self.role is Role.MANAGER and there and kind not in self.description.engine.knows


def _is_ip(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def _is_subnet(text: str) -> bool:
    try:
        ipaddress.ip_network(text)
    except ValueError:
        return False
    return True
