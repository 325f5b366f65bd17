"""Defines a trace's result, and the state that a trace reads."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

import msgspec

from cluster.defaults import DATA_PATH_PORT
from cluster.errors import InvalidArgument
from cluster.objects import TakenPort
from cluster.protocol.dataplane import EndpointRecord, PublishedPort, ServiceRecord, address6_for
from cluster.values.addresses import ip_or_none
from cluster.values.ports import host_and_port
from netplane.errors import InvalidNetwork
from netplane.firewalls.ruleset import Table
from netplane.kernel.links import Link
from netplane.model import Interface, LocalNetwork, SandboxRecord, Segment
from netplane.names.dns.zone import Tiers, Zone
from netplane.networks.records import ClusterRecords, bare


class Step(msgspec.Struct, frozen=True, rename="pascal"):
    """A step is one stage of a packet's path. `good` False: the packet stops here, and `advice` says what to
    do. `checked` False: no problem is known, but this node could not check."""

    stage: str  # source, name, balance, way, arrival, probe
    good: bool
    text: str
    advice: str = ""
    checked: bool = True


class Trace(msgspec.Struct, frozen=True, rename="pascal"):
    """A trace holds all steps of a packet's path, and a summary."""

    source: str
    destination: str
    steps: tuple[Step, ...]
    arrives: bool
    summary: str
    advice: str = ""


class Target(msgspec.Struct, frozen=True):
    """A target is a trace's destination. `port` 0 means any."""

    host: str
    port: int = 0

    @property
    def address(self) -> str:
        """Return the host in canonical form if it is an IP address, else ""."""
        return str(ip_or_none(self.host) or "")

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host and self.port else self.host
        return f"{host}:{self.port}" if self.port else host


def parse_target(text: str) -> Target:
    """Parse `NAME`, `NAME:PORT`, `ADDRESS` or `[IPv6]:PORT`. Raises InvalidNetwork."""
    forms = "write NAME, NAME:PORT, ADDRESS, ADDRESS:PORT or [IPv6]:PORT"
    try:
        host, port = host_and_port(text)
    except InvalidArgument as error:
        raise InvalidNetwork(f"{error}; {forms}") from error
    target = Target(host, port)
    needs_address = ":" in host or "[" in text or "]" in text
    if not host or (needs_address and not target.address):
        raise InvalidNetwork(f"invalid destination {text!r}: {forms}")
    return target


def listens(sockets: Collection[str], address: str) -> bool:
    """Return whether one of these listeners accepts connections to an address."""
    return address in sockets or ("::" if ":" in address else "0.0.0.0") in sockets


class Kernel(Protocol):
    """This interface reads the kernel's state for a trace."""

    async def links(self) -> Mapping[str, Link]:
        """Return the host's links by name."""

    async def addresses(self) -> Collection[str]:
        """Return the host's own addresses."""

    async def mtu_of(self, address: str) -> int:
        """Return the MTU of the host's link that holds an address."""

    async def backends(self, netns: Path, address: str) -> Sequence[str] | None:
        """Return a virtual IP's backends in a sandbox's rules, or None if they lack it."""

    async def at_connect(self, network_id: str, address: str) -> Sequence[str] | None:
        """Return a virtual IP's TCP backends in the eBPF maps for connect(), or None if they lack it."""

    async def published(self, protocol: str, port: int, *, ipv6: bool = False) -> Sequence[str] | None:
        """Return a published port's backends in the host's rules, or None if they lack it."""

    async def tunnels(self, index: int) -> Mapping[str, str]:
        """Return a VXLAN device's forwarding entries: address in the network → its node's address."""

    async def listening(self, netns: Path | None, protocol: str, port: int) -> Collection[str] | None:
        """Return the addresses that listen on a port, with 0.0.0.0 if a socket at :: accepts IPv4 too; None
        if that is unknown. `netns` None means the host's namespace."""

    async def connect(self, netns: Path | None, address: str, port: int) -> str:
        """Open and close a TCP connection; return "" on success, else the error."""


@dataclass(frozen=True)
class Scene:
    """A scene is the node's state that a trace reads."""

    node: str
    node_id: str
    tunnel_address: str
    records: ClusterRecords
    sandboxes: Mapping[str, SandboxRecord]
    segments: Mapping[str, Segment]  # by network id
    local: Mapping[str, LocalNetwork]
    zone_of: Callable[[str], Zone]
    withdrawn: Collection[str] = ()
    closed: Collection[str] = ()  # sandboxes whose host ports are
    tunnel_port: int = DATA_PATH_PORT
    firewalls: Sequence[Table] = ()  # other people's, of this host
    flaws: Mapping[str, str] = field(default_factory=dict)  # what others changed, by part (networks.devices)
    host_servers: Sequence[str] = ()  # the name servers that the host asks
    device_names: Callable[[str], tuple[str, str]] = field(default=lambda network_id: ("", ""))
    fast_path: Callable[[str, str], str] = field(default=lambda network_id, address: "")  # FastPath.leads
    taken_ports: Sequence[TakenPort] = ()  # the mesh's ports that somebody else has on this host
    metrics_ports: Collection[int] = ()
    preferred: Callable[[Sequence[str], str], Tiers] = field(default=lambda networks, stack: ())  # Names
    own: Callable[[Sequence[str], str], Tiers] = field(default=lambda networks, task_id: ())  # Names

    def holder(self, port: PublishedPort, address: str) -> str:
        """Return who uses a routing mesh port at an address of this host; "" if the mesh has it."""
        key = port.protocol, port.published
        taken = (each for each in self.taken_ports if (each.protocol, each.port) == key)
        return next((each.holder for each in taken if each.address in ("", address)), "")

    def network_name(self, network_id: str) -> str:
        """Return a network's name, or its id if it is unknown."""
        record = self.records.networks.get(network_id) or self.local.get(network_id)
        return record.name if record is not None else network_id

    def names(self, network_ids: Sequence[str]) -> str:
        """Return networks' names, joined for a message."""
        return ", ".join(self.network_name(each) for each in network_ids) or "none"

    def endpoint(self, network_id: str, address: str) -> EndpointRecord | None:
        """Return the endpoint of the cluster's task or container that has an address."""
        return next(
            (
                each
                for each in self.records.endpoints(network_id)
                if self.like(address, network_id, each.address) == address
            ),
            None,
        )

    def resident(self, network_id: str, address: str) -> tuple[SandboxRecord, Interface] | None:
        """Return the sandbox of this node that has an address, with its interface."""
        return next(
            (
                (each, end)
                for each in self.sandboxes.values()
                for end in each.interfaces
                if end.network_id == network_id and address in (end.address, end.address6)
            ),
            None,
        )

    def service_at(self, network_id: str, address: str) -> ServiceRecord | None:
        """Return the service that has a virtual IP."""
        return next(
            (
                each
                for each in self.records.services(network_id)
                if each.vip and self.like(address, network_id, each.vip) == address
            ),
            None,
        )

    def like(self, example: str, network_id: str, address: str) -> str:
        """Return a network's IPv4 address, or its IPv6 counterpart if `example` is IPv6; "" if none."""
        if ":" not in example:
            return bare(address)
        record = self.records.networks.get(network_id)
        subnets = record.subnets6 if record is not None else ()
        return bare(address6_for(subnets[0].subnet, address)) if subnets else ""

    def services(self, name: str) -> list[tuple[str, ServiceRecord]]:
        """Return the services with this name or id, each with the id of a network that it is in."""
        return [
            (network_id, service)
            for network_id in self.records.networks
            for service in self.records.services(network_id)
            if name in (service.name, service.service_id, *service.aliases)
        ]

    def title(self, record: SandboxRecord) -> str:
        """Return a sandbox's display name: its task's or container's name, else its id."""
        for network_id in record.networks:
            for endpoint in self.records.endpoints(network_id):
                if record.spec.task_id and endpoint.task_id == record.spec.task_id:
                    return endpoint.task_name
        named = (name for each in record.spec.attachments for name in each.names)
        return next(named, record.spec.hostname or record.sandbox.id[:12])
