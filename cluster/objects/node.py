"""A node object holds a machine's spec, its status, and the description that it reports."""

import ipaddress
from collections.abc import Mapping
from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.objects.data_claim import DatabaseRun, DataMark, ForgottenRun
from cluster.objects.ingress import NodeIngress
from cluster.objects.outdated import OutdatedProcess
from cluster.objects.replicated_volume import ReplicatedData
from cluster.spec import NodeSpec, Platform, Resources
from cluster.states import NodeState, Role
from cluster.values.addresses import ip_or_none


class EngineDescription(Record, frozen=True):
    """An engine description has the node daemon's version and labels (`engine.labels.*` in constraints)."""

    version: str = ""
    labels: dict[str, str] = {}
    plugins: tuple[tuple[str, str], ...] = ()  # (type, name), for example ("Network", "overlay")
    knows: tuple[str, ...] = ()  # its format (formats.py), and what only some machines can do


class NodeEncryption(Record, frozen=True):
    """A node reports how it can encrypt overlay traffic, and its progress in a key rotation.

    `keys`: its public WireGuard key of each epoch that it receives on. `behind`: the nodes to which it still
    sends with an older epoch than its newest.
    """

    method: str = ""  # kernel, userspace; empty: it can't
    trouble: str = ""  # why it can't, or does not at present
    keys: dict[int, str] = {}
    behind: tuple[str, ...] = ()

    @property
    def works(self) -> bool:
        """Return whether the node can run encrypted networks."""
        return bool(self.method) and not self.trouble


class ClosedPorts(Record, frozen=True):
    """A chain of the node's firewall closes these published ports. A range has its first and last port."""

    protocol: str
    ranges: tuple[tuple[int, int], ...]
    cause: str
    remedy: str


class TakenPort(Record, frozen=True):
    """A taken port is published by the routing mesh, but in use by something else on this node.

    `address` is the one of the node's at which it is so; empty: at all of them. `holder` is a program of the
    node or a container, in words.
    """

    protocol: str
    port: int
    holder: str
    address: str = ""


class NodeSubnet(Record, frozen=True):
    """A node subnet is on one of the node's links or, without a `link`, reached by a route.

    A node refuses networks of the cluster that overlap the former.
    """

    subnet: str
    link: str = ""
    use: str = ""
    """This is what the node has there, if no link or route says so (`cluster.objects.claims.Use`)."""
    network: bool = False
    """The link is the bridge of one of the node's local networks."""


class NodeNAT(Record, frozen=True):
    """The managers have seen that a node is behind NAT: its sessions come from the address `public`."""

    advertised: str
    public: str
    followed: bool = False
    """The node is reached at `public`, also when that is no longer the advertised address."""


class CSIDriver(Record, frozen=True):
    """A node reports each of its CSI drivers, with the node's id and topology as the driver sees them.

    `node_id` is its own name of the node; "": it mounts nothing here. `controls`: it makes volumes and hands
    them to nodes, also to others. `most`: volumes that it can have on the node at a time; 0: any number.
    """

    name: str
    node_id: str = ""
    controls: bool = False
    most: int = 0
    topology: dict[str, str] = {}

    def within(self, place: Mapping[str, str]) -> bool:
        """Return whether the node's topology has all of these segments."""
        return place.items() <= self.topology.items()


class FilelessVolume(Record, frozen=True):
    """A node has found no file in a volume of an image. Its last task was created at `used_at`."""

    used_at: int = 0
    settled: bool = False
    """That task has had the time to write its first files."""
    idle: bool = False
    """No container ran on the volume, so the finding holds until the next task starts."""


CRASH_ADVICE = (
    "On that node, `journalctl -u shoald` says why, and `journalctl -k` shows kills for lack of memory. "
    "To report a bug, run `sudo shoal support-bundle` there."
)


class ProcessCrashes(Record, frozen=True):
    """One of Shoal's processes keeps crashing on a node. `ending` is its last signal or exit code, or ""."""

    process: str
    count: int
    ending: str = ""

    @property
    def text(self) -> str:
        """Return this as a clause."""
        last = f", last with {self.ending}" if self.ending else ""
        return f"{self.process} has ended unexpectedly at least {self.count} times within an hour{last}"


class MissingAddress(Record, frozen=True):
    """A node waits for an address that its machine has lost. It was on `interface`, if that is known.
    `data_path`: it is not the advertised address, but a separate one for overlay traffic."""

    address: str
    interface: str = ""
    data_path: bool = False

    @property
    def text(self) -> str:
        """Return this as a predicate, whose subject is the node."""
        what = f"{'data-path ' * self.data_path}address {self.address}"
        where = f" on {self.interface}" if self.interface else ""
        return f"has lost its {what}{where} and waits for it, so other nodes cannot reach its tasks"

    @property
    def advice(self) -> str:
        """Return both ways out, in whole sentences."""
        setting = "data-path-addr" if self.data_path else "advertise-addr"
        return (
            f"Give its machine {self.address} again, and the node continues by itself. To move the node "
            f'instead, set "{setting}" in its /etc/shoal/daemon.json to the new address, and run '
            "`systemctl restart shoald` there."
        )

    @property
    def on_this_node(self) -> str:
        """Return what the node itself says."""
        return f"This node {self.text}. {self.advice}"


class AddressChange(Record, frozen=True):
    """The leader saw a node's address, or its separate one for the `data_path`, change `at` a time (ns)."""

    old: str
    new: str
    at: int
    data_path: bool = False


class NodeDescription(Record, frozen=True):
    """A node reports this description of itself to the managers."""

    hostname: str = ""
    platform: Platform = Platform()
    resources: Resources = Resources()
    engine: EngineDescription = EngineDescription()
    csi_drivers: tuple[CSIDriver, ...] = ()
    encryption: NodeEncryption = NodeEncryption()
    shoal_ports: tuple[tuple[str, int], ...] = ()
    """Shoal listens on these (protocol, port) pairs of the node, so nothing may be published on them."""
    taken_ports: tuple[TakenPort, ...] = ()
    subnets: tuple[NodeSubnet, ...] = ()
    foreign_address: bool = False  # the advertised address is not the machine's, as behind 1:1 NAT
    http_port: int = 0  # where it takes HTTP requests for services; 0: nowhere
    https_port: int = 0
    volume_port: int = 0  # where other nodes reach its volumes and cluster images; 0: it is not open
    http_trouble: str = ""  # why it takes none at present
    http_refused: tuple[tuple[str, int], ...] = ()  # its proxy gets no connection to these services and ports
    ingress: NodeIngress = NodeIngress()
    """The node has carried out these of the cluster's settings, or has `http_trouble` with them."""
    own_http_ports: tuple[str, ...] = ()
    """The node's daemon has these of the settings `http-port` and `https-port`, which win."""
    devices: tuple[str, ...] | None = None
    """The node has these CDI devices (vendor.com/class=name); None: its version of Shoal reports none."""
    local_volumes: dict[str, int] = {}
    """The node has these non-empty named volumes of the driver `local`: name → creation time (ns)."""
    empty_volumes: dict[str, int] = {}
    """These are the empty ones, likewise."""
    used_volumes: dict[str, int] = {}
    """Tasks could write to these of `local_volumes`: name → when the managers created the last one (ns)."""
    host_volumes: tuple[str, ...] = ()
    """These volumes of the node mount a host folder or device, and are not labelled as shared."""
    volume_stacks: dict[str, str] = {}
    """This maps the node's volumes to their stack labels, where a name could belong to two stacks."""
    disk_full: str = ""
    """If the node's disk is too full for new tasks, this says what fills it."""
    http_blocked: tuple[tuple[str, str], ...] = ()
    """The node's firewall closes ports of its ingress: each has a sentence, and the command that opens it."""
    stopping: bool = False
    """The node's machine stops: the node stops its containers, and starts none."""
    volumes_closed: bool = False
    """The node is stopping, and nothing writes to its replicated volumes any more."""
    data_marks: dict[str, DataMark] | None = None
    """The marks on the node's data, by volume name or bound path; None: its version of Shoal keeps none."""
    fileless_volumes: dict[str, FilelessVolume] = {}
    """These volumes of images have nothing but empty folders and mount points."""
    replicated_data: dict[str, ReplicatedData] = {}
    """The node has data of these async volumes. Recovered managers find forgotten volumes by it."""
    database_runs: tuple[DatabaseRun, ...] = ()
    """These are the last runs of guarded database servers on data that the node has, or has a copy of."""
    crashes: tuple[ProcessCrashes, ...] = ()
    data_hours: dict[str, int] = {}
    """Tasks could write to the most recently used of `data_marks` for about so many hours."""
    restarting: bool = False
    """The node has announced a restart of shoald, during which its containers keep running."""
    missing_addresses: tuple[MissingAddress, ...] = ()
    outdated: tuple[OutdatedProcess, ...] = ()
    ports_blocked: tuple[ClosedPorts, ...] = ()

    def csi_driver(self, name: str) -> CSIDriver | None:
        """Return the node's CSI driver of that name, or None."""
        return next((each for each in self.csi_drivers if each.name == name), None)


class NodeStatus(Record, frozen=True):
    """A node status is the managers' view of a node. `address` is where the node is reached."""

    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    address: str = ""
    down_at: int = 0
    """The node was last marked down at this time (ns, the leader's clock), which identifies the outage."""
    reported: bool = True
    """False: the node has not connected since the managers were recovered, so its description may be old."""
    presumed_lost: bool = False
    """The node was a manager, and that recovery has left it behind."""
    stranded: bool = False
    """The node has not connected since the only manager's address changed."""
    presumed_running: bool = False
    """It was up until that change, so its tasks are waited for."""
    address_changes: tuple[AddressChange, ...] = ()
    """These are the last few, the oldest first."""
    grace: int = 0
    """It was marked down this many ns before a pause was ruled out (manager.failover.pauses)."""


class ManagerStatus(Record, frozen=True):
    """A manager status has the Raft address. Leadership and reachability are read from Raft, not stored."""

    address: str = ""  # "ip:port"


class NodeTLSInfo(Record, frozen=True):
    """TLS info has the issuer of the node's certificate (DER) and its trusted roots (PEM, current first)."""

    trust_root: str = ""
    issuer_subject: bytes = b""
    issuer_public_key: bytes = b""


class ContainerAttachment(Record, frozen=True):
    """An attachment connects a standalone container on this node to an attachable network.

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


class Rewind(Record, frozen=True):
    """A node has come back with older data in these `copies`: volume name or path → generation."""

    noticed_at: int
    copies: dict[str, int]


class Node(StoreObject, frozen=True):
    """A node is a machine in the cluster. `role` is its certificate's role; `spec.role` the desired one."""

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
    nat: NodeNAT | None = None
    forgotten_runs: tuple[ForgottenRun, ...] = ()
    """Recovered managers did not know these of the node's `database_runs`."""
    rewind: Rewind | None = None

    @property
    def display_name(self) -> str:
        """Return the node's hostname, or its id until it has reported one."""
        return self.description.hostname or self.id

    @property
    def public_address(self) -> str:
        """Return the address of the NAT that the node is behind, or ""."""
        return self.nat.public if self.nat is not None else ""

    def same_machine(self, other: "Node") -> bool:
        """Return whether two nodes are one machine, as after a leave and a join. The address tells, except
        behind NAT, where machines at different places may have the same one."""
        if not self.status.address or self.status.address != other.status.address:
            return False
        if self.nat is None and other.nat is None:
            return True
        seen = {each.public_address for each in (self, other)} - {""}
        return len(seen) == 1 and self.description.hostname == other.description.hostname

    def has_rejoined_as(self, other: "Node") -> bool:
        """Return whether this node is down only because its machine is now the `other` node."""
        states = (self.status.state, other.status.state) == (NodeState.DOWN, NodeState.READY)
        return states and self.display_name == other.display_name and self.same_machine(other)

    @property
    def addresses(self) -> tuple[str, ...]:
        """Return the node's IP addresses that the managers know: the advertised one and the data path's."""
        return tuple(sorted(filter(ip_or_none, {self.status.address, self.data_path_address})))

    @property
    def subnets(self) -> tuple[NodeSubnet, ...]:
        """Return the valid subnets among those that the node reports."""
        return tuple(each for each in self.description.subnets if _is_subnet(each.subnet))


def _is_subnet(text: str) -> bool:
    try:
        ipaddress.ip_network(text)
    except ValueError:
        return False
    return True
