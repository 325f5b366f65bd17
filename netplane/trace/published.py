"""Traces connections to this node's published ports, of the routing mesh or of a container."""

import ipaddress
from collections.abc import Iterator

from msgspec.structs import replace

from cluster.extensions.publish import is_interface
from cluster.protocol.dataplane import PublishedPort, ServiceRecord
from netplane.model import HostPort, SandboxRecord
from netplane.networks.devices import SYSCTLS
from netplane.relays.ipv4_relay import LIMITED_UPSTREAM
from netplane.rules.ports import RELAYED_PROTOCOLS
from netplane.trace import changed, firewalls
from netplane.trace.model import Target, listens
from netplane.trace.path import PathTracer
from netplane.trace.progress import Walk
from netplane.trace.source import Source

_MAX_BACKENDS = 8


async def to_this_node(walk: Walk, sender: Source, address: str) -> Target | None:
    """Trace the path to a published port of this node, and return the target for a probe. `address` is one of
    the node's, or "" if the target names a service by its published port or the container's."""
    scene, port = walk.scene, walk.target.port
    host, here = walk.target.host, address or "127.0.0.1"
    addresses = await walk.kernel.addresses()
    if here not in addresses:
        _elsewhere(walk, here)
        return None
    # A name stands for every address of the node, but another machine can't call a loopback address.
    meant = [
        each
        for each in ([address] if address else sorted(addresses))
        if not (sender.outside and ipaddress.ip_address(each).is_loopback)
    ]
    if not meant:
        walk.bad("way", f"{here} can't be reached from outside", "connect to another address of the node")
        return None
    called = address or ("an address that other machines can call" if sender.outside else "this node")
    if not sender.is_host and not changed.as_made(walk, SYSCTLS):
        return None
    for service_network, service, published in _mesh_ports(walk):
        own = walk.target.address or host in (service.name, service.service_id)
        if own and published.protocol == walk.protocol and port in _numbers(walk, published):
            if not any(_is_open(walk, published, each) for each in meant):
                _closed(walk, service, published, called)
                return None
            by_ipv4 = here == "::1" or not scene.records.networks[service_network].subnets6
            reached = published
            if ":" in here and by_ipv4 and published.protocol in RELAYED_PROTOCOLS:
                here = _passed_on(walk, LIMITED_UPSTREAM) if published.at else _passed_on(walk)
                reached = replace(published, at=())
            await _mesh(walk, sender, service_network, service, reached, here)
            return Target(here, published.published)
    elsewhere: dict[str, str] = {}
    services = {service.service_id for _, service in scene.services(host)}
    for record, mapped in _host_ports(walk):
        named = host in (scene.title(record), record.sandbox.id[:12], record.spec.hostname)
        named = named or record.spec.service_id in services
        if (walk.target.address or named) and mapped.protocol == walk.protocol and port == mapped.published:
            if record.sandbox.id in scene.closed:
                walk.bad(
                    "balance",
                    f"port {port}/{mapped.protocol} is closed: {scene.title(record)} is not ready",
                    "see what its readiness check says (labels shoal.ready.*)",
                )
                return None
            if any(mapped.host_ip in ("", "::" if ":" in each else "0.0.0.0", each) for each in meant):
                walk.good(
                    "balance",
                    f"port {port}/{mapped.protocol} of {mapped.host_ip or 'all addresses'} is forwarded to "
                    f"{scene.title(record)}, port {mapped.target}",
                )
                relayed = mapped.relayed or mapped.via
                if ":" in here and relayed and (here == "::1" or not _target_address(record, here)):
                    here = _passed_on(walk)
                address = _target_address(record, here)
                if not address:
                    walk.bad(
                        "balance",
                        f"{scene.title(record)} has no {'IPv6' if ':' in here else 'IPv4'} address, and its "
                        f"port is not open at {here}",
                        "connect by the other kind of address, or put it into a network that has both",
                    )
                    return None
                if not sender.is_host and not firewalls.lets_through(walk, "way", address, mapped.target):
                    return None
                await PathTracer(walk, Source("this node")).to(address, mapped.target)
                return Target(here, mapped.published)
            elsewhere[mapped.host_ip] = scene.title(record)  # the same port may be another's here
    own_programs = await walk.kernel.listening(None, walk.protocol, port) if port else ()
    if walk.target.address and own_programs and listens(own_programs, here):
        if not sender.is_host and not firewalls.lets_in(walk, here, port):
            return None
        walk.good("arrival", f"no port of Shoal's: a program of this node itself listens on port {port}")
        return Target(here, port)
    if elsewhere:
        places = ", ".join(elsewhere)
        walk.bad(
            "balance",
            f"port {port} is published for {', '.join(dict.fromkeys(elsewhere.values()))} at {places} only, "
            f"not at {called}",
            f"connect to {places}, or publish it at all addresses",
        )
        return None
    known = sorted({f"{each.published}/{each.protocol}" for _, _, each in _mesh_ports(walk)})
    known += sorted({f"{each.published}/{each.protocol} (this node only)" for _, each in _host_ports(walk)})
    walk.bad(
        "balance",
        f"{walk.target} is no published port of this node"
        + (f"; there are {', '.join(known)}" if known else "; there are none"),
        "trace a port with `mode: host` on its task's node; or publish the port: "
        "`docker service update --publish-add PUBLISHED:TARGET SERVICE`",
    )
    return None


def _closed(walk: Walk, service: ServiceRecord, port: PublishedPort, called: str) -> None:
    has_range = any("/" in each for each in port.at)
    walk.bad(
        "balance",
        f"port {port.published}/{port.protocol} routes to service {service.name}, but only at "
        f"{', '.join(port.at)} (label shoal.publish), and not at {called}"
        + ("; a range leaves out the gateways of container networks" if has_range else ""),
        "connect to a node at one of those addresses, or change the label",
    )


def _passed_on(walk: Walk, upstream: str = "127.0.0.1") -> str:
    """Where a connection by IPv6 goes on that can't be forwarded."""
    walk.good("balance", f"a process of this node (netplane.relays.ipv4_relay) passes it on, to {upstream}")
    return upstream


def _target_address(record: SandboxRecord, here: str) -> str:
    """The address of a sandbox that connections to one of the host's are led to; "" if none."""
    six = ":" in here
    return next(
        (address for each in record.interfaces if (address := each.address6 if six else each.address)), ""
    )


def _numbers(walk: Walk, published: PublishedPort) -> tuple[int, ...]:
    """By a service's name both its numbers are understood; by an address the published one counts."""
    if walk.target.address:
        return (published.published,)
    return (published.published, published.target, 0)


def _elsewhere(walk: Walk, address: str) -> None:
    peer = next((each for each in walk.scene.records.peers.values() if each.address == address), None)
    if peer is not None:
        walk.bad(
            "balance",
            f"{address} is node {peer.node_id}, not this one",
            "run `shoal network trace` on that node: every node has its own rules for published ports",
        )
    else:
        walk.bad(
            "way",
            f"{address} is no address of this node, and containers' addresses can't be reached from outside",
            "connect to a published port of a node",
        )


def _mesh_ports(walk: Walk) -> Iterator[tuple[str, ServiceRecord, PublishedPort]]:
    records = walk.scene.records
    for network in records.networks.values():
        if network.ingress:
            for service in records.services(network.id):
                for port in service.ports:
                    yield network.id, service, port


def _host_ports(walk: Walk) -> Iterator[tuple[SandboxRecord, HostPort]]:
    for record in walk.scene.sandboxes.values():
        for port in record.sandbox.ports:
            if record.interfaces:
                yield record, port


async def _mesh(
    walk: Walk, sender: Source, network_id: str, service: ServiceRecord, port: PublishedPort, here: str
) -> None:
    scene = walk.scene
    title = f"port {port.published}/{port.protocol} of every node routes to service {service.name}"
    if holder := scene.holder(port, here):
        walk.bad(
            "balance",
            f"{title}, but of this one: {holder} has it here",
            "connect to another node, or stop what has it: the node opens the port within a minute",
        )
        return
    wanted = scene.records.serving(network_id, service.service_id, scene.withdrawn)
    if not wanted:
        waits = scene.records.clients_wait((network_id, service.service_id))
        become = "wait for the first one" if waits else "are refused"
        walk.bad(
            "balance",
            f"{title}, of which no task takes connections: they {become}",
            f"see why with `shoal service explain {service.name}`",
        )
        return
    wanted = tuple(filter(None, (scene.like(here, network_id, each) for each in wanted)))
    if not wanted:
        walk.bad(
            "balance",
            f"{title}, but by IPv4 only: network {scene.network_name(network_id)} has no IPv6",
            "connect to an IPv4 address of the node, or make the ingress network anew with --ipv6",
        )
        return
    family = "ip6" if ":" in here else "ip"
    held = await walk.kernel.published(port.protocol, port.published, ipv6=":" in here)
    if held is None:
        walk.bad(
            "balance",
            f"{title}, but this node's rules don't know it",
            f"somebody flushed them (see `nft list table {family} shoal`): shoald writes them again when it "
            "notices",
        )
        return
    if not held:
        walk.bad(
            "balance",
            f"{title}, but this node routes to none of its tasks, as they are elsewhere: refused",
            "connect to a node that has one, or change the label shoal.publish.policy to local-first",
        )
        return
    if extra := sorted(set(held) - set(wanted)):
        walk.bad(
            "balance",
            f"{title}; the kernel still sends connections to {', '.join(extra)}, which serve no more",
            "the next change corrects it; if it stays, see the log of shoald on this node",
        )
    if not sender.is_host and not firewalls.lets_through(walk, "balance", here, port.target):
        return
    walk.good("balance", f"{title}, here to {', '.join(held)}, port {port.target} (so the kernel has it)")
    way = PathTracer(walk, Source("this node"))
    for each in held[:_MAX_BACKENDS]:
        await way.to(each, port.target)


def _is_open(walk: Walk, port: PublishedPort, address: str) -> bool:
    """Return whether a port is open at an address of this node. A range leaves out networks' gateways."""
    segments = (each for each in walk.scene.segments.values() if each.resolves_names)
    is_gateway = any(address in (each.gateway, each.gateway6) for each in segments)
    return not port.at or any(_at(each, address) for each in port.at if not (is_gateway and "/" in each))


def _at(place: str, address: str) -> bool:
    if is_interface(place):
        return True  # which interface a client comes by can't be told from here
    return ipaddress.ip_address(address) in ipaddress.ip_network(place, strict=False)
