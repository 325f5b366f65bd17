"""Managers send these records of the cluster's networks to the nodes, and netplane applies them.

They hold addresses, not tasks: the network plane knows nothing of scheduling. Each record has a key; the
dispatcher sends only those that changed.
"""

import ipaddress

from cluster.extensions.http import HttpRoute
from cluster.extensions.publish import Policy
from cluster.networks import encryption
from cluster.networks.drivers import OVERLAY
from cluster.networks.encryption import is_encrypted
from cluster.objects import Record, Subnet
from cluster.seams import SECOND
from cluster.values.ports import Protocol

VXLAN_OVERHEAD = 50
"""VXLAN adds this many bytes to a packet: outer Ethernet 14, IPv4 20, UDP 8, VXLAN 8."""
GAP_HELD_FOR = 60 * SECOND
"""New connections wait so long after a service that `holds` them has lost its last ready task."""


class NetworkRecord(Record, frozen=True):
    """A network record describes a network that the node takes part in. Its key is `id`."""

    id: str
    name: str
    driver: str  # overlay, bridge, macvlan
    subnets: tuple[Subnet, ...] = ()  # IPv4
    subnets6: tuple[Subnet, ...] = ()  # empty: the network has no IPv6
    vni: int = 0
    mtu: int = 0  # of an overlay's containers; 0: derived from the underlay
    internal: bool = False
    ingress: bool = False
    attachable: bool = False
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    config_from: str = ""  # whose settings each node takes: of its own network of that name
    key_epochs: tuple[int, ...] = ()  # of an encrypted network: the epochs in force, oldest first
    teams: tuple[str, ...] = ()  # the cluster's stacks that are a team's, the same in every network
    team_patterns: bool = False  # those of `teams` that end in * are patterns, and not names

    @property
    def encrypted(self) -> bool:
        """Return whether the network's traffic between nodes must be encrypted."""
        return self.driver == OVERLAY and is_encrypted(self.options)

    @property
    def overhead(self) -> int:
        """Return how many bytes this overlay network adds to a packet between nodes."""
        return overhead(encrypted=self.encrypted)


def overhead(*, encrypted: bool) -> int:
    """Return how many bytes the tunnel between nodes adds to a packet."""
    return encryption.OVERHEAD + encryption.VXLAN_OVERHEAD if encrypted else VXLAN_OVERHEAD


class PeerRecord(Record, frozen=True):
    """A peer record describes a node, which may be this one. Its key is `node_id`."""

    node_id: str
    address: str  # data-path address, the VXLAN tunnel's end
    addresses: dict[str, str] = {}  # network id → that node's own address in the network ("a.b.c.d/prefix")
    keys: dict[int, str] = {}  # epoch → public WireGuard key, where it has encrypted networks
    silent: bool = False  # not heard of lately: its tasks get new connections only if there are no others


class EndpointRecord(Record, frozen=True):
    """An endpoint record describes a task in a network. Its key is (`network_id`, `task_id`)."""

    network_id: str
    task_id: str
    task_name: str
    service_id: str
    node_id: str
    address: str  # "a.b.c.d/prefix"
    aliases: tuple[str, ...] = ()  # names that resolve to the service, from the task's attachment
    serving: bool = True  # False: reachable by address, but gets no new connection and no DNS answer
    without: tuple[str, ...] = ()  # host names with path, and `port_name`s, that its version does not ask for
    http_port: int = 0  # its version's, where a route of its service has another
    http_ports: tuple[tuple[str, int], ...] = ()  # the same for named routes, by their names
    early: bool = False  # its service has early discovery, and it is no one-off task
    unready: bool = False  # with early discovery: it runs and is to go on, but does not serve
    hostname: str = ""  # from its spec or its data; without early discovery, only while it runs and stays
    ipv4_only: tuple[str, ...] = ()  # the `port_name`s of its own ports that take no IPv6
    internal: bool = False  # only in the ingress network: its other networks are internal, so it only answers


class PublishedPort(Record, frozen=True):
    """A published port is one that the routing mesh serves on every node."""

    protocol: Protocol
    published: int
    target: int
    at: tuple[str, ...] = ()  # addresses, subnets, interfaces; empty: every address (cluster.publish_at)
    name: str = ""  # what its service calls it
    policy: Policy = Policy.ANY  # whom a node leads what comes to it
    proxy: str = ""  # the version of the PROXY protocol by which the task is told of its clients


class ServiceRecord(Record, frozen=True):
    """A service record describes a service in a network. Its key is (`network_id`, `service_id`)."""

    network_id: str
    service_id: str
    name: str
    aliases: tuple[str, ...] = ()
    vip: str = ""  # "a.b.c.d/prefix"; empty: dnsrr
    ports: tuple[PublishedPort, ...] = ()  # only in the ingress network's record
    awaited: bool = False  # its clients wait while it has no tasks (cluster.scaling)
    http: HttpRoute | None = None  # a leader of 0.5.0 sends a single route here; read `http_routes`
    stack: str = ""
    allow: str = ""  # its network policy (cluster.network_policy)
    routes: tuple[HttpRoute, ...] = ()  # only in the ingress network's record
    untried: tuple[str, ...] = ()  # host names with path that only the version on trial asks for
    standbys: bool = False  # its names lead to its primary or nowhere, never to an unready task
    holds: bool = False  # its clients wait during a gap (manager.dispatcher.gaps)
    single: bool = False  # it is a safe stack's and has one replica, so any failure begins a gap
    maintenance: str | None = None  # its routes answer 503 with this message, which may be empty

    @property
    def http_routes(self) -> tuple[HttpRoute, ...]:
        """The service has these HTTP routes."""
        return self.routes or ((self.http,) if self.http is not None else ())


AnyDataplaneRecord = NetworkRecord | PeerRecord | EndpointRecord | ServiceRecord


class DataplaneChanges(Record, frozen=True):
    """A node applies this batch of changes as one. `full` replaces all that the node knew.

    Removals are keys: network id, node id, (network id, task id), (network id, service id).

    `peer_sums`: those of all peers; the ones that the node said it knows are left out (peer_digests.py).
    """

    full: bool = False
    networks: tuple[NetworkRecord, ...] = ()
    peers: tuple[PeerRecord, ...] = ()
    endpoints: tuple[EndpointRecord, ...] = ()
    services: tuple[ServiceRecord, ...] = ()
    removed_networks: tuple[str, ...] = ()
    removed_peers: tuple[str, ...] = ()
    removed_endpoints: tuple[tuple[str, str], ...] = ()
    removed_services: tuple[tuple[str, str], ...] = ()
    peer_sums: bytes = b""

    @property
    def empty(self) -> bool:
        """Return true when there is nothing to apply."""
        return not self.full and not any(
            (
                self.networks,
                self.peers,
                self.endpoints,
                self.services,
                self.removed_networks,
                self.removed_peers,
                self.removed_endpoints,
                self.removed_services,
            )
        )


def port_name(protocol: str, published: int) -> str:
    """Return what an endpoint record calls a published port."""
    return f"{published}:{protocol}"


def mac_for(address: str) -> str:
    """Return the overlay MAC of an IPv4 address: 02:42 and its four bytes, so that no lookup is needed."""
    octets = address.partition("/")[0].split(".")
    return "02:42:" + ":".join(f"{int(octet):02x}" for octet in octets)


def address6_for(subnet6: str, address: str) -> str:
    """Return the IPv6 address ("x::y/prefix") for an IPv4 address of the same network: the subnet's prefix,
    then the IPv4 address as the last 32 bits, so that one allocation and one record serve both.

    Args: subnet6: a subnet of at most 96 bits of prefix; address: "a.b.c.d", with or without its prefix.
    """
    network = ipaddress.IPv6Network(subnet6)
    number = int(network.network_address) | int(ipaddress.IPv4Address(address.partition("/")[0]))
    return f"{ipaddress.IPv6Address(number)}/{network.prefixlen}"
