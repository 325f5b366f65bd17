"""Defines the agent's requests to the network plane, and their results."""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

import msgspec

from cluster.extensions.http import HttpRoute
from cluster.spec import NetworkSpec
from cluster.values.ports import Protocol


class Mode(StrEnum):
    """The mode says which network namespace a sandbox uses."""

    NONE = "none"  # its own, with nothing but loopback
    HOST = "host"  # the host's
    PRIVATE = "private"  # its own, attached to networks


class HostPort(msgspec.Struct, frozen=True):
    """A host port is forwarded to a sandbox. `published` 0: any free port; with `direct`, none, as the port
    is open at the sandbox's own address. Empty `host_ip`: all addresses, or this node's first that matches a
    place in `at` (cluster.publish_at). `relayed`: the port is also open on IPv6 where only the node's relay
    can pass a connection on (netplane.relays.ipv4_relay)."""

    protocol: Protocol
    published: int
    target: int
    host_ip: str = ""
    at: tuple[str, ...] = ()
    direct: bool = False
    relayed: bool = False
    via: int = 0
    """If `host_ip` is an IPv6 address, the relay passes its clients on to this other port of 127.0.0.1."""
    ipv4_only: bool = False
    """The program does not listen by IPv6, so such clients are relayed even if the sandbox has IPv6."""


class LinkedPort(msgspec.Struct, frozen=True):
    """A sandbox reaches this port of another on the default bridge even with `icc` off (`--link`)."""

    sandbox_id: str
    protocol: Protocol
    port: int


class Attachment(msgspec.Struct, frozen=True):
    """An attachment connects a sandbox to a network.

    `network_id` is a cluster network's id, a local network's id, or "bridge". `address` is "a.b.c.d/prefix";
    if it is empty on a local network, the node allocates one. `aliases` and `names` resolve to this sandbox
    alone. `links` are "container:alias": inside this sandbox, the alias means that container. `mac` is "" for
    the default. The highest `priority` provides the default route (`default_interface`).
    """

    network_id: str
    address: str = ""
    aliases: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    address6: str = ""
    link_local: tuple[str, ...] = ()  # more IPv4 addresses of this end
    mac: str = ""
    links: tuple[str, ...] = ()
    priority: int = 0
    device: str = ""  # the interface's name inside; "" for the usual one
    sysctls: tuple[tuple[str, str], ...] = ()  # of the interface, IFNAME for its name: net.ipv4.conf.IFNAME.…


class DNS(msgspec.Struct, frozen=True):
    """These are a container's own resolver settings; empty ones come from the host."""

    servers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


class SandboxSpec(msgspec.Struct, frozen=True):
    """This is a sandbox's desired state. `extra_hosts` are "name:address" or "name:host-gateway"."""

    id: str
    hostname: str = ""
    mode: Mode = Mode.PRIVATE
    attachments: tuple[Attachment, ...] = ()
    host_ports: tuple[HostPort, ...] = ()
    dns: DNS = DNS()
    task_id: str = ""
    service_id: str = ""
    extra_hosts: tuple[str, ...] = ()
    user_namespace: Path | None = None
    """This user namespace owns the network namespace; None means the host's."""
    silent: bool = False
    """If set, the sandbox sends nothing until `NetPlane.speak`, because another still has its addresses."""
    stack: str = ""
    allow: str = ""
    """`stack` and `allow` (the network policy) apply to a task until its service's record says otherwise."""
    linked: tuple[LinkedPort, ...] = ()
    one_name_address: bool = False
    """The host name has one network's address, to which the others lead (netplane.sandbox.name_address)."""
    steady_retries: bool = False
    """Its attempts to connect are repeated every second, so that they go on soon after a service's gap."""
    own_routes: bool = False
    """Its program may change its routes, as a VPN does. So its DNS queries are forwarded from inside it."""
    without_ingress_route6: bool = False
    """Its own IPv6 connections may not leave by the ingress network, of which its tunnel knows nothing."""


class Sandbox(msgspec.Struct, frozen=True):
    """This is a sandbox's actual state. `resolv_conf` and `hosts` are the contents of the files to mount."""

    id: str
    netns: Path | None  # None: the host's
    addresses: dict[str, str] = {}  # network id → "a.b.c.d/prefix"
    addresses6: dict[str, str] = {}  # network id → IPv6 address with prefix, where it has one
    macs: dict[str, str] = {}  # network id → MAC
    gateways: dict[str, str] = {}  # network id → the address that leads out, "" if none does
    gateways6: dict[str, str] = {}
    resolv_conf: str = ""
    hosts: str = ""
    ports: tuple[HostPort, ...] = ()  # as bound
    name_address: str = ""  # a listener at this address is reached in all networks, as one at 0.0.0.0 is


class LocalNetwork(msgspec.Struct, frozen=True):
    """A local network exists on this node only: it is predefined (bridge, host, none), created by a user, or
    the node's instance of a swarm-scoped network with node-local IPAM (`spec.scope` is "swarm")."""

    id: str
    name: str
    driver: str  # a name of netplane.networks.drivers; null also for what only holds settings for others
    created_at: int
    spec: NetworkSpec  # as asked for, completed from the network that its settings are taken from
    subnet: str = ""
    gateway: str = ""
    subnet6: str = ""  # "" without IPv6
    gateway6: str = ""
    bridge: str = ""  # the Linux device
    mtu: int = 1500
    predefined: bool = False
    parent: str = ""  # the device under macvlan and ipvlan links

    @property
    def internal(self) -> bool:
        """Return whether the network has no external connectivity."""
        return self.spec.internal


@dataclass(frozen=True)
class Child:
    """This describes the macvlan or ipvlan link that a sandbox gets on a parent, in place of a bridge port.

    `kind`, `mode` and `flags` are the kernel's. `routed`: the parent's node routes to the sandboxes, so that
    they need no gateway. `mac` is the parent's if the kind shares it, else "".
    """

    kind: str
    mode: int
    flags: int = 0
    routed: bool = False
    mac: str = ""


@dataclass(frozen=True)
class Segment:
    """A segment is the device to which a network's sandboxes attach on this node: the bridge of a local or
    overlay network, or with `child` a parent device."""

    network_id: str
    bridge: str
    index: int
    mtu: int
    subnet: ipaddress.IPv4Network | None  # None: no IPv4
    gateway: str  # the bridge's own address in the network, or the router's; "" if there is none
    internal: bool = False
    ingress: bool = False
    resolves_names: bool = True  # False on the default bridge, which uses the host's resolvers
    subnet6: ipaddress.IPv6Network | None = None
    gateway6: str = ""
    masquerade: bool = True  # containers are seen outside by the host's address
    isolated: bool = False  # containers don't reach each other
    host_address: str = ""  # where ports are published that name no address
    interface_prefix: str = "eth"
    more: tuple[tuple[ipaddress.IPv4Network, str], ...] = ()  # further subnets, with their gateways
    child: Child | None = None
    gateway_mode: str = "nat"  # netplane.networks.gateway_modes
    gateway_mode6: str = "nat"
    trusted: tuple[str, ...] = ()  # links of the host from which published ports are reached directly
    without_ipv6: str = ""  # why this node can't have the network's IPv6; a sentence
    mac: str = ""  # the bridge's
    routers: tuple[str, str] = ("", "")  # through which containers leave in place of the bridge: IPv4, IPv6

    @property
    def subnets(self) -> tuple[tuple[ipaddress.IPv4Network, str], ...]:
        """Return all IPv4 subnets, each with the bridge's own address in it."""
        return ((self.subnet, self.gateway), *self.more) if self.subnet is not None else self.more


class Interface(msgspec.Struct, frozen=True):
    """An interface is one link of a sandbox: `device` inside and, for a veth, `port` on the bridge. A macvlan
    or ipvlan link (model.Child) has a `kind` and no port. Without IPv4, `address` is "" and `prefix` 0."""

    network_id: str
    device: str
    index: int
    port: str
    mtu: int
    address: str
    prefix: int
    mac: str
    gateway: str = ""  # leads out of the network; "" if nothing does
    ingress: bool = False
    address6: str = ""
    prefix6: int = 0
    gateway6: str = ""
    routers: tuple[str, str] = ("", "")  # Segment.routers
    link_local: tuple[str, ...] = ()
    priority: int = 0
    sysctls: tuple[tuple[str, str], ...] = ()  # below /proc/sys
    neighbours: tuple[str, ...] = ()  # further subnets that are on this link
    kind: str = ""
    routed: bool = False  # everything is reached by the link itself, without a gateway
    direct: bool = False  # published ports are reached at `address` itself (gateway mode routed)
    direct6: bool = False  # and at `address6`
    trusted: bool = False  # they are from some links of the host (Segment.trusted)
    gives_way: bool = False
    """It is an overlay's, and leaves the default route to a macvlan or ipvlan link."""

    @property
    def cidr(self) -> str:
        """Return the IPv4 address with its prefix length, or "" if there is none."""
        return f"{self.address}/{self.prefix}" if self.address else ""

    @property
    def cidr6(self) -> str:
        """Return the IPv6 address with its prefix length, or "" if there is none."""
        return f"{self.address6}/{self.prefix6}" if self.address6 else ""


def default_interface(interfaces: Sequence[Interface]) -> Interface | None:
    """Return the interface of the default route. Of those that can route and have the highest priority, it
    is the ingress network's or else the first. As in Swarm, an overlay gives way to a LAN."""
    return _preferred([each for each in interfaces if each.gateway or (each.routed and each.address)])


def default_interface6(interfaces: Sequence[Interface]) -> Interface | None:
    """Return the interface of the IPv6 default route."""
    return _preferred([each for each in interfaces if each.gateway6 or (each.routed and each.address6)])


def _preferred(ways: Sequence[Interface]) -> Interface | None:
    first = min(ways, key=lambda each: (-each.priority, not each.ingress), default=None)
    if first is None or not first.gives_way:
        return first
    return next((each for each in ways if each.kind and each.priority == first.priority), first)


def is_internal(interfaces: Sequence[Interface]) -> bool:
    """Return whether a sandbox may open no connection to the outside, because none of its networks leads
    there. The ingress network counts only for a task that has no other."""
    chosen = [each for each in interfaces if not each.ingress] or interfaces
    return default_interface(chosen) is None and default_interface6(chosen) is None


def behind_host(interfaces: Sequence[Interface]) -> list[Interface]:
    """Return the interfaces by which a sandbox and its node reach each other, as host ports need it."""
    return [each for each in interfaces if not each.kind]


class SandboxRecord(msgspec.Struct, frozen=True):
    """This record keeps a sandbox's state across restarts of the daemon."""

    spec: SandboxSpec
    sandbox: Sandbox
    interfaces: tuple[Interface, ...] = ()
    dns_port: int = 0  # where its name server listens; 0 if it has none

    @property
    def networks(self) -> tuple[str, ...]:
        """Return the ids of the sandbox's networks, in the order of its interfaces."""
        return tuple(interface.network_id for interface in self.interfaces)


@dataclass(frozen=True)
class Published:
    """This is a port of the routing mesh with its backends in order. Without any, clients are refused."""

    protocol: Protocol
    port: int
    target: int
    backends: tuple[str, ...]
    at: tuple[str, ...] = ()
    """The port is open only on these addresses, subnets and interfaces; if empty, on all."""
    subnet6: str = ""
    """This is the IPv6 subnet of the backends' network; if empty, IPv6 clients can only be relayed."""
    proxy: str = ""
    """This PROXY protocol version tells the container its clients' addresses; if empty, none is used."""
    awaited: bool = False
    """If set, clients wait and are not refused: there is no task, and one will start."""
    span: str = ""
    """This key is common to all ports of a contiguous range that keep their numbers, and so share their
    rules. It is empty for a single port."""


@dataclass(frozen=True)
class Routed:
    """This is a service of the HTTP ingress, with its route and its tasks' addresses in order."""

    service_id: str
    route: HttpRoute
    backends: tuple[str, ...]
    name: str = ""
    sleeps: bool = False
    """If set, the service scales to zero, and a request waits for the first task."""
    on_trial: tuple[str, ...] = ()
    """These backends have the new version of an update that is judged by its errors."""
    ports: tuple[tuple[str, int], ...] = ()
    """These backends, by address, listen on another port than the route's."""
    more: tuple["Routed", ...] = ()
    """These are its further routes: the named ones, and those with names that only one version asks for."""
    untried: bool = False
    """If set, only the version on trial asks for the route's names."""
    waits: bool = False
    """If set, the service has no ready task, and requests wait for the next."""
    single: bool = False
    """If set, a request that the only task does not take must be able to wait for its successor."""
    maintenance: str | None = None
    """If not None, the route answers 503 with this message."""

    @property
    def is_held(self) -> bool:
        """Return whether requests wait now, for a service that is scaled to zero or in a gap."""
        return not self.backends and (self.sleeps or self.waits)

    @property
    def parts(self) -> tuple["Routed", ...]:
        """Return this route and the further ones."""
        return self, *self.more

    @property
    def more_by_port(self) -> dict[int, "Routed"]:
        """Return the further routes by the virtual IP's port that stands for each."""
        return dict(enumerate(self.more, 5 if self.route.port > 6 else 7))


BEGUN, ABANDONED = "begun", "abandoned"
"""In place of a status class, these count the requests that have arrived, and those whose client has left."""


class Requested(NamedTuple):
    """This key counts HTTP requests by service and status class."""

    service_id: str
    service: str
    code: str  # 2xx, 5xx and so on

    @property
    def is_status(self) -> bool:
        """Return whether `code` is a status class."""
        return self.code not in (BEGUN, ABANDONED)


PortKey = tuple[Protocol, int]
